package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	osexec "os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/engine"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/build"
	"github.com/penstock-cd/penstock/workers/command"
	"github.com/penstock-cd/penstock/workers/deploy"
	tools "github.com/penstock-cd/penstock/workers/deploy/command"
	"github.com/penstock-cd/penstock/workers/deploy/docker"
	gitops "github.com/penstock-cd/penstock/workers/deploy/git"
	"github.com/penstock-cd/penstock/workers/deploy/kubernetes"
	"github.com/penstock-cd/penstock/workers/deploy/local"
	"github.com/penstock-cd/penstock/workers/exec"
	"github.com/penstock-cd/penstock/workers/image"
	"github.com/penstock-cd/penstock/workers/notify"
	"github.com/penstock-cd/penstock/workers/sample"
	"github.com/penstock-cd/penstock/workers/scan"
	"github.com/penstock-cd/penstock/workers/test"
	"github.com/penstock-cd/penstock/workflows/parse"
)

// workerOptions are the flags of both worker commands.
type workerOptions struct {
	planImplied bool // the kind plan comes with deploy, and was not requested by name

	dir, targets, name string
	slots              int
	drain              time.Duration
	debug              bool
	deployTargets      *targetDrivers // nil if the worker does not deploy
}

func (o *workerOptions) addFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&o.dir, "work-dir", "", "parent `DIR` of the tasks' directories (default: the system's temporary directory)")
	f.StringVar(&o.name, "name", "", "display `NAME` of this worker process")
	f.IntVar(&o.slots, "slots", 0, "maximum number of concurrent tasks (default: the number of processors)")
	f.DurationVar(&o.drain, "drain", 5*time.Minute, "how long running tasks may continue after SIGTERM")
	f.BoolVar(&o.debug, "debug", false, "enable debug logging")
}

func (a *app) workerCommand() *cobra.Command {
	var o workerOptions
	var kinds, signingKey string
	cmd := &cobra.Command{
		Use:   "worker",
		Short: "Run tasks: build, image, test, scan, plan, deploy, run, sample, notify, command",
		Long: `Receives tasks and runs each in its own directory. A worker can run on any host
that can reach the server, with its own credential (penstock auth worker add).
After SIGTERM, running tasks finish; a second SIGTERM stops it immediately.`,
		Example: `  penstock worker                                   all kinds, for a server on this host
  penstock worker --kinds build,test --credential worker.json
  penstock worker exec --kind migrate -- ./migrate.sh`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			dir, before, err := a.targetsDir(o.targets)
			if err != nil {
				return err
			}
			to := newTargetDrivers(dir, before, kinds != "" && !slices.Contains(splitList(kinds), "command"))
			served, err := builtinHandlers(splitList(kinds), to)
			if err != nil {
				return err
			}
			if signingKey != "" {
				if served["build"] == nil {
					return usagef("--signing-key applies only to a worker that builds; add build to --kinds")
				}
				if served["build"], err = signingBuilder(signingKey); err != nil {
					return err
				}
			}
			o.planImplied = !slices.Contains(splitList(kinds), "plan") && served["deploy"] != nil
			if served["deploy"] != nil || served["run"] != nil {
				go a.monitorTargets(cmd.Context(), to)
				o.deployTargets = to
			}
			return a.runWorker(cmd.Context(), o, served)
		},
	}
	o.addFlags(cmd)
	cmd.Flags().StringVar(&kinds, "kinds", "", "`KINDS` of tasks, separated by commas (default: all built-in kinds)")
	cmd.Flags().StringVar(&o.targets, "targets", "", "`DIR` for the environments of the local deploy target (default: in the data directory in use)")
	cmd.Flags().StringVar(&signingKey, "signing-key", "", "`FILE` with a private key that signs the provenance of builds; its password is in $COSIGN_PASSWORD")
	cmd.AddCommand(a.workerExecCommand())
	return cmd
}

// signingBuilder returns a build handler that signs with the private key in a file.
func signingBuilder(file string) (workers.Handler, error) {
	content, err := os.ReadFile(file)
	if err != nil {
		return nil, usagef("--signing-key: %v", err)
	}
	if content, err = events.Text(content); err != nil {
		return nil, usagef("--signing-key: %s: %v", file, err)
	}
	key, err := build.LoadSigningKey(content, os.Getenv("COSIGN_PASSWORD"))
	if err != nil {
		return nil, usagef("--signing-key: cannot load %s: %v", file, err).withHint("use the cosign.key of cosign generate-key-pair, and set COSIGN_PASSWORD")
	}
	return build.New(build.Options{SigningKey: key}), nil
}

func (a *app) workerExecCommand() *cobra.Command {
	var o workerOptions
	var kind string
	cmd := &cobra.Command{
		Use:   "exec --kind NAME -- COMMAND [ARG…]",
		Short: "Use any program as a worker",
		Long: `Runs COMMAND for every task of the kind. The command receives the task as JSON
on stdin and writes its log to stderr and its result as JSON to stdout;
docs/workers.md describes both formats. Declare the kind with a TaskKind
definition. COMMAND is resolved from the current directory but runs in a new
one, so use absolute paths in its arguments.`,
		Example: `  penstock worker exec --kind migrate -- ./migrate.sh --verbose`,
		Args:    cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, command []string) error {
			if kind == "" {
				return usagef("worker exec: --kind is required")
			}
			program, err := findProgram(command[0])
			if err != nil {
				return err
			}
			args := append([]string{program}, command[1:]...)
			return a.runWorker(cmd.Context(), o, map[string]workers.Handler{kind: exec.Handler{Args: args}})
		},
	}
	o.addFlags(cmd)
	cmd.Flags().StringVar(&kind, "kind", "", "`KIND` of tasks to run")
	return cmd
}

// findProgram resolves name to an absolute path, so that a missing program is
// reported at startup rather than by every task.
func findProgram(name string) (string, error) {
	found, err := osexec.LookPath(name)
	if err != nil {
		f := usagef("worker exec: %v", err)
		if _, err := os.Stat(name); err == nil && filepath.Base(name) == name {
			return "", f.withHint("to run the file in this directory, use ./%s", name)
		}
		return "", f
	}
	return filepath.Abs(found)
}

// targetsFolder is the subdirectory of a data directory that holds the local deploy
// target.
const targetsFolder = "targets"

// targetsDir returns the directory for the local deploy target's environments:
// flagValue, or a subdirectory of the data directory in use. legacyDir is where
// earlier versions, which ignored the data directory in use, stored them.
func (a *app) targetsDir(flagValue string) (dir, legacyDir string, err error) {
	if flagValue != "" {
		dir, err = filepath.Abs(flagValue)
		return dir, "", err
	}
	defaultDataDir, err := (&app{}).serverDataDir()
	if err != nil {
		return "", "", err
	}
	file, given, err := a.workerCredentialFile()
	if err != nil {
		return "", "", err
	}
	data, err := filepath.Abs(filepath.Dir(file))
	if _, missing := os.Stat(filepath.Join(data, "jetstream")); given && missing != nil { // the credential is not in a server's data directory
		data = defaultDataDir
	}
	if data != defaultDataDir {
		legacyDir = filepath.Join(defaultDataDir, targetsFolder)
	}
	return filepath.Join(data, targetsFolder), legacyDir, err
}

// builtinHandlers returns the handlers for the given built-in task kinds, or for all
// of them if kinds is empty.
func builtinHandlers(kinds []string, to *targetDrivers) (map[string]workers.Handler, error) {
	all := map[string]workers.Handler{
		"build":   build.New(build.Options{}),
		"image":   image.Handler{},
		"test":    test.New(test.Options{}),
		"scan":    scan.New(scan.Options{}),
		"deploy":  deploy.New(to.byName()),
		"plan":    deploy.NewPlan(to.byName()),
		"run":     deploy.NewRun(to.byName()),
		"notify":  notify.New(notify.Options{}),
		"command": command.Handler{},
		"sample":  sample.New(sample.Options{Commands: !to.commandsDisabled, Targets: to.byName()}),
	}
	if len(kinds) == 0 {
		return all, nil
	}
	served := map[string]workers.Handler{}
	for _, k := range kinds {
		if all[k] == nil {
			return nil, usagef("worker: unknown built-in kind %q; valid kinds are %s", k, strings.Join(slices.Sorted(maps.Keys(all)), ", ")).
				withHint("for a custom kind: penstock worker exec --kind %s -- COMMAND", k)
		}
		served[k] = all[k]
	}
	if served["deploy"] != nil { // a plan needs the same access to the target
		served["plan"] = all["plan"]
	}
	return served, nil
}

// runWorker runs a worker until ctx is canceled.
func (a *app) runWorker(ctx context.Context, o workerOptions, kinds map[string]workers.Handler) error {
	cred, err := a.loadWorkerCredential()
	if err != nil {
		return err
	}
	if o.dir != "" { // task commands run in other working directories
		if o.dir, err = filepath.Abs(o.dir); err != nil {
			return err
		}
	}
	log := newLogger(a.stderr, o.debug)
	conn, err := bus.Connect(ctx, cred, bus.WithRole("worker"), bus.WithLogger(log), bus.Wait(), bus.ReadAgain(a.loadWorkerCredential))
	if err != nil {
		return err
	}
	defer conn.Close()
	if o.planImplied && conn.Tasks(cmp.Or(cred.Pool, events.DefaultPool), "plan").Denied(ctx) {
		a.noteOrLog(log, "worker is not serving plan, because its credential does not allow that kind")
		delete(kinds, "plan")
	}
	options := workers.Options{Conn: workers.OnBus(conn), Kinds: kinds, Pool: cred.Pool, Concurrency: o.slots,
		Dir: o.dir, Name: o.name, Version: engine.Version(), DrainTimeout: o.drain, Log: log}
	if to := o.deployTargets; to != nil {
		options.Targets, options.TargetKinds = to.runningTargets, slices.Sorted(maps.Keys(to.byName()))
		go a.serveApplicationLogs(ctx, conn, to)
		go a.serveInstances(ctx, conn, to)
		options.Greeted = func(info events.ServerInfo) {
			if err := to.setServerInfo(info); err != nil {
				log.Error("cannot take over existing deployments on this host", "error", err)
			}
		}
	}
	w, err := workers.New(options)
	if err != nil {
		return err
	}
	a.noteOrLog(log, fmt.Sprintf("worker is serving %s on %s", strings.Join(slices.Sorted(maps.Keys(kinds)), ", "), cred.URL))
	go exitOnSecondSignal(ctx, a.stderr)
	return ignoreCanceled(ctx, w.Run(ctx))
}

// workerCredentialFile returns the path of the worker's credential: the one that the
// user specified, or else the one in the local server's data directory.
func (a *app) workerCredentialFile() (path string, explicit bool, err error) {
	if path = cmp.Or(a.credentialFlag, os.Getenv("PENSTOCK_CREDENTIAL")); path != "" {
		return path, true, nil
	}
	dir, err := a.findDataDir()
	return filepath.Join(dir, engine.WorkerFile), false, err
}

func (a *app) loadWorkerCredential() (*bus.Credential, error) {
	path, _, err := a.workerCredentialFile()
	if err != nil {
		return nil, err
	}
	cred, err := bus.ReadCredential(path)
	if err != nil {
		return nil, err
	}
	cred = bus.FromEnvironment(cred)
	if cred.Kind != bus.KindWorker {
		return nil, usagef("worker: %s is a credential of kind %s, not worker", path, cred.Kind).withHint("penstock auth worker add NAME --out worker.json")
	}
	return cred, nil
}

// findDataDir returns the best guess for the local server's data directory.
func (a *app) findDataDir() (string, error) {
	if a.dataFlag != "" || os.Getenv("PENSTOCK_DATA") != "" {
		return a.serverDataDir()
	}
	if _, err := os.Stat(filepath.Join(".penstock", engine.WorkerFile)); err == nil {
		return ".penstock", nil
	}
	if p, ok := a.findLocalServer(); ok {
		return filepath.Dir(p.path), nil
	}
	return a.serverDataDir()
}

// superviseCommand is the hidden command that a deploy target runs to supervise an
// environment.
func (a *app) superviseCommand() *cobra.Command {
	return &cobra.Command{
		Use:                "supervise --dir DIR",
		Hidden:             true,
		DisableFlagParsing: true,
		Args:               cobra.ArbitraryArgs,
		RunE: func(_ *cobra.Command, args []string) error {
			main := local.Main
			if len(args) > 0 && args[0] == "docker" {
				main, args = docker.Main, args[1:]
			}
			if code := main(args); code != 0 {
				return &failure{exitCode: code, message: fmt.Sprintf("supervise exited with code %d", code)}
			}
			return nil
		},
	}
}

// targetDrivers holds the drivers of the targets that a worker can deploy to.
type targetDrivers struct {
	local   *local.Driver
	docker  *docker.Driver
	command *tools.Driver
	git     *gitops.Driver
	kube    *kubernetes.Driver
	// commandsDisabled is set if the worker must not run commands from definitions.
	commandsDisabled bool
}

// newTargetDrivers returns drivers that store their state in dir. legacyDir is where
// an earlier version stored it.
func newTargetDrivers(dir, legacyDir string, commandsDisabled bool) *targetDrivers {
	return &targetDrivers{
		commandsDisabled: commandsDisabled,
		local:            local.New(local.Options{Dir: dir, Before: legacyDir, Greeted: true}),
		docker:           docker.New(docker.Options{Dir: filepath.Join(dir, ".docker")}), // the leading dot avoids a clash with environment names
		command:          tools.New(tools.Options{Dir: filepath.Join(dir, ".command")}),
		git:              gitops.New(gitops.Options{Dir: filepath.Join(dir, ".gitops"), Edit: parse.Replace, AddKey: parse.AddKey, RemoveKey: parse.RemoveKey, Commands: !commandsDisabled}),
		kube:             kubernetes.New(kubernetes.Options{Dir: filepath.Join(dir, ".kubernetes")}),
	}
}

// byName returns the enabled drivers by their key in an environment definition.
func (t *targetDrivers) byName() map[string]deploy.Driver {
	all := map[string]deploy.Driver{"local": t.local, "docker": t.docker, "git": t.git, "kubernetes": t.kube}
	if !t.commandsDisabled {
		all["command"] = t.command
	}
	return all
}

func (t *targetDrivers) runningTargets() []events.TargetInfo {
	return slices.Concat(t.local.Targets(), t.docker.Targets(), t.command.Targets(), t.git.Targets(), t.kube.Targets())
}

func (t *targetDrivers) setServerInfo(info events.ServerInfo) error {
	t.docker.Greet(info)
	t.command.Greet(info)
	t.git.Greet(info)
	t.kube.Greet(info)
	return t.local.Greet(info)
}

// monitorTargets keeps live deployments running by starting any missing supervisors.
func (a *app) monitorTargets(ctx context.Context, t *targetDrivers) {
	go t.docker.Guard(ctx)
	if !t.commandsDisabled {
		go t.command.Guard(ctx)
	}
	go t.git.Guard(ctx)
	go t.kube.Guard(ctx)
	if err := t.local.Guard(ctx); err != nil && ctx.Err() == nil {
		a.noteOrLog(newLogger(a.stderr, false), "cannot monitor the local deploy target: "+err.Error())
	}
}

// serveApplicationLogs responds to the engine's requests for the output of
// applications that this worker deployed.
func (a *app) serveApplicationLogs(ctx context.Context, conn *bus.Conn, t *targetDrivers) {
	err := conn.Answer(ctx, events.TopicDeployed, func(request []byte) []byte {
		var q events.ReadDeployed
		if json.Unmarshal(request, &q) != nil {
			return nil
		}
		out, here := t.local.Output(q)
		if !here {
			out, here = t.docker.Output(ctx, q)
		}
		if !here {
			return nil
		}
		p, _ := json.Marshal(out) // strings always encode
		return p
	})
	if err != nil && ctx.Err() == nil {
		a.printNote("cannot serve the output of applications on this host: %v", err)
	}
}
