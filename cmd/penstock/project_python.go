package main

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
)

var (
	mainGuard             = regexp.MustCompile(`(?m)^if\s+__name__\s*==\s*['"]__main__['"]`)
	pyprojectDependencies = regexp.MustCompile(`(?m)^\s*dependencies\s*=\s*\[`)
	procfileProcess       = regexp.MustCompile(`(?m)^([\w-]+):`)
	procfileWebProcess    = regexp.MustCompile(`(?m)^web:[ \t]*(\S.*?)\s*$`)
	webApplication        = regexp.MustCompile(`(?m)^(\w+)\s*(?::[^=\n]+)?=\s*(?:\w+\.)?(Flask|FastAPI)\(`)
	flaskFactory          = regexp.MustCompile(`(?ms)^(?:from|import) flask\b.*^def create_app\(`)
	readsPort             = regexp.MustCompile(`(?:environ|getenv)\b.*['"]PORT['"]`)
)

// detectPython determines how to install, test and start a Python program. It
// reports whether it found one.
func (p *project) detectPython(in dirReader) bool {
	settings := in.readText("pyproject.toml")
	requirements := strings.ToLower(in.readText("requirements.txt") + settings)
	about, start := in.pythonStartCommand(requirements)
	if web := procfileWebProcess.FindStringSubmatch(in.readText("Procfile")); web != nil && (start != "" || requirements != "") {
		about, start = "a Python program with a Procfile", "sh -c "+shellQuote(web[1])
		for _, process := range procfileProcess.FindAllStringSubmatch(in.readText("Procfile"), -1) {
			if process[1] != "web" {
				p.OtherProcesses = append(p.OtherProcesses, process[1])
			}
		}
	}
	if start == "" {
		return false
	}
	p.Sort, p.About, p.Start, p.Tests = "python", about, start, "command"
	if in.exists("requirements.txt") {
		p.Install = []string{"-r", "requirements.txt"}
	} else if pyprojectDependencies.MatchString(settings) {
		p.Install = []string{"."}
	}
	p.Testing = p.Install
	if more := in.firstExisting("requirements-dev.txt", "requirements-test.txt", "dev-requirements.txt", "test-requirements.txt"); more != "" {
		p.Testing, requirements = slices.Concat(p.Install, []string{"-r", more}), requirements+in.readText(more)
	}
	switch tests := in.firstExisting("tests", "test"); {
	case strings.Contains(requirements+in.readText("setup.cfg")+in.readText("tox.ini"), "pytest"), in.firstExisting("pytest.ini", "conftest.py", "tests/conftest.py") != "":
		p.Tests, p.Report = "junit", "report.xml"
	case in.isDjangoProject():
		p.Runner = "manage.py test"
	case tests != "" && !in.exists(tests+"/__init__.py"):
		p.Runner = "-m unittest discover -s " + tests
	default:
		p.Runner = "-m unittest discover"
	}
	return true
}

// pythonStartCommand returns a description of the Python program and a command that
// starts it on $PORT, or empty strings. Web framework apps rarely read $PORT, so the
// port is passed to their server. requirements is the text of the dependency files.
func (f dirReader) pythonStartCommand(requirements string) (about, start string) {
	const (
		gunicorn = `python3 -m gunicorn --bind "127.0.0.1:$PORT" `
		address  = ` --host 127.0.0.1 --port "$PORT"`
	)
	hasGunicorn := strings.Contains(requirements, "gunicorn")
	if f.isDjangoProject() {
		if wsgi := f.glob("*/wsgi.py"); hasGunicorn && len(wsgi) == 1 {
			return "a Django project", gunicorn + shellQuote(pythonModule(wsgi[0]))
		}
		return "a Django project", `python3 manage.py runserver --noreload "127.0.0.1:$PORT"`
	}
	main := f.findPythonEntryPoint()
	if main == "" {
		return "", ""
	}
	text, module := f.readText(main), pythonModule(main)
	var framework, application string
	if m := webApplication.FindStringSubmatch(text); m != nil {
		framework, application = m[2], shellQuote(module+":"+m[1])
	} else if flaskFactory.MatchString(text) {
		framework, application = "Flask", shellQuote(module+":create_app()")
	}
	about = "the " + cmp.Or(framework, "Python") + " program " + main
	startsItself := framework == "" || readsPort.MatchString(text) && mainGuard.MatchString(text)
	switch {
	case startsItself && strings.Contains(main, "/"):
		return about, "python3 -m " + module
	case startsItself:
		return about, "python3 " + shellQuote(main)
	case framework == "Flask" && hasGunicorn:
		return about, gunicorn + application
	case framework == "Flask":
		return about, "python3 -m flask --app " + application + " run" + address
	}
	return about, "python3 -m uvicorn " + application + address
}

// findPythonEntryPoint returns the file with a conventional entry point name, or
// else the only file with a __main__ guard.
func (f dirReader) findPythonEntryPoint() string {
	if main := f.firstExisting("app.py", "main.py", "server.py", "__main__.py", "app/main.py"); main != "" {
		return main
	}
	programs := slices.DeleteFunc(f.glob("*.py"), func(name string) bool {
		return strings.HasPrefix(name, "test") || !mainGuard.MatchString(f.readText(name))
	})
	if len(programs) != 1 {
		return ""
	}
	return programs[0]
}

func (f dirReader) isDjangoProject() bool { return strings.Contains(f.readText("manage.py"), "django") }

func pythonModule(file string) string {
	return strings.ReplaceAll(strings.TrimSuffix(file, ".py"), "/", ".")
}
