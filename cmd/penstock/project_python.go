package main

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
)

var (
	mainGuard      = regexp.MustCompile(`(?m)^if\s+__name__\s*==\s*['"]__main__['"]`)
	dependency     = regexp.MustCompile(`(?m)^\s*dependencies\s*=\s*\[`)
	webProcess     = regexp.MustCompile(`(?m)^web:[ \t]*(\S.*?)\s*$`)
	webApplication = regexp.MustCompile(`(?m)^(\w+)\s*(?::[^=\n]+)?=\s*(?:\w+\.)?(Flask|FastAPI)\(`)
	flaskFactory   = regexp.MustCompile(`(?ms)^(?:from|import) flask\b.*^def create_app\(`)
	readsPort      = regexp.MustCompile(`(?:environ|getenv)\b.*['"]PORT['"]`)
)

// python finds out how a Python program is installed, tested and started.
func (p *project) python(in folder) bool {
	settings := in.text("pyproject.toml")
	needs := strings.ToLower(in.text("requirements.txt") + settings)
	about, start := in.pythonProgram(needs)
	if web := webProcess.FindStringSubmatch(in.text("Procfile")); web != nil && (start != "" || needs != "") {
		about, start = "a Python program with a Procfile", "sh -c "+shellWord(web[1])
	}
	if start == "" {
		return false
	}
	p.Sort, p.About, p.Start, p.Tests = "python", about, start, "command"
	if in.has("requirements.txt") {
		p.Install = []string{"-r", "requirements.txt"}
	} else if dependency.MatchString(settings) {
		p.Install = []string{"."}
	}
	p.Testing = p.Install
	if more := in.first("requirements-dev.txt", "requirements-test.txt", "dev-requirements.txt", "test-requirements.txt"); more != "" {
		p.Testing, needs = slices.Concat(p.Install, []string{"-r", more}), needs+in.text(more)
	}
	switch tests := in.first("tests", "test"); {
	case strings.Contains(needs+in.text("setup.cfg")+in.text("tox.ini"), "pytest"), in.first("pytest.ini", "conftest.py", "tests/conftest.py") != "":
		p.Tests, p.Report = "junit", "report.xml"
	case in.django():
		p.Runner = "manage.py test"
	case tests != "" && !in.has(tests+"/__init__.py"):
		p.Runner = "-m unittest discover -s " + tests
	default:
		p.Runner = "-m unittest discover"
	}
	return true
}

// pythonProgram gives a command that makes the program listen on $PORT, or
// nothing. Programs of web frameworks seldom read it, so their server is told.
// The text needs names the packages that are installed.
func (f folder) pythonProgram(needs string) (about, start string) {
	const (
		gunicorn = `python3 -m gunicorn --bind "127.0.0.1:$PORT" `
		address  = ` --host 127.0.0.1 --port "$PORT"`
	)
	hasGunicorn := strings.Contains(needs, "gunicorn")
	if f.django() {
		if wsgi := f.matches("*/wsgi.py"); hasGunicorn && len(wsgi) == 1 {
			return "a Django project", gunicorn + shellWord(pythonModule(wsgi[0]))
		}
		return "a Django project", `python3 manage.py runserver --noreload "127.0.0.1:$PORT"`
	}
	main := f.pythonMain()
	if main == "" {
		return "", ""
	}
	text, module := f.text(main), pythonModule(main)
	var framework, application string
	if m := webApplication.FindStringSubmatch(text); m != nil {
		framework, application = m[2], shellWord(module+":"+m[1])
	} else if flaskFactory.MatchString(text) {
		framework, application = "Flask", shellWord(module+":create_app()")
	}
	about = "the " + cmp.Or(framework, "Python") + " program " + main
	startsItself := framework == "" || readsPort.MatchString(text) && mainGuard.MatchString(text)
	switch {
	case startsItself && strings.Contains(main, "/"):
		return about, "python3 -m " + module
	case startsItself:
		return about, "python3 " + shellWord(main)
	case framework == "Flask" && hasGunicorn:
		return about, gunicorn + application
	case framework == "Flask":
		return about, "python3 -m flask --app " + application + " run" + address
	}
	return about, "python3 -m uvicorn " + application + address
}

// pythonMain knows a program by its usual name, or as the only file that can be
// started.
func (f folder) pythonMain() string {
	if main := f.first("app.py", "main.py", "server.py", "__main__.py", "app/main.py"); main != "" {
		return main
	}
	programs := slices.DeleteFunc(f.matches("*.py"), func(name string) bool {
		return strings.HasPrefix(name, "test") || !mainGuard.MatchString(f.text(name))
	})
	if len(programs) != 1 {
		return ""
	}
	return programs[0]
}

func (f folder) django() bool { return strings.Contains(f.text("manage.py"), "django") }

func pythonModule(file string) string {
	return strings.ReplaceAll(strings.TrimSuffix(file, ".py"), "/", ".")
}
