package workers

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

// Options configures a Worker.
type Options struct {
	Conn  Bus                // the connection to the bus; required
	Kinds map[string]Handler // the handler for each task kind that the worker serves; required

	Pool        string // the pool to take tasks from; events.DefaultPool when empty
	Concurrency int    // maximum concurrent tasks across all kinds; the number of CPUs when 0
	Dir         string // parent of the task directories; the system's temporary directory when empty
	// Name is the display name of the process; the default is based on the host
	// name. The engine identifies the process as "<name>-<pid>-<random>", so
	// processes with the same name stay distinct.
	Name    string
	Version string // the worker's version, reported to the engine
	// MaxOutput is how many bytes of an attempt's output are kept; 4 MiB when 0.
	MaxOutput int64
	// DrainTimeout is how long running tasks may continue after Run's context ends.
	// Zero means 5 minutes, and a negative value stops them immediately.
	DrainTimeout time.Duration
	Log          *slog.Logger // slog.Default() when nil
	// Targets returns what is running alongside the worker in each environment. The
	// worker includes that in the periodic hello message that announces it to the
	// engine. Greeted receives the engine's response to that message. Both may be nil.
	Targets func() []events.TargetInfo
	Greeted func(events.ServerInfo)
	// TargetKinds lists the target kinds that this worker's deploy handler
	// supports. Empty means all.
	TargetKinds []string
}

// Worker runs tasks. Create one with New.
type Worker struct {
	Options
	times  timing
	id     string // unique to this process; attempts are granted to this ID
	host   string
	dir    string        // this process's directory, which holds the task directories
	slots  chan struct{} // one token per running task
	served []string      // the task kinds that this worker serves, sorted

	handlers sync.WaitGroup // running tasks
	reports  sync.WaitGroup // tasks whose results have not been reported yet

	mu            sync.Mutex
	active        map[string]*attempt // attempts in progress, by task ID
	completed     map[string]bool     // recently completed task IDs
	completedRing [1024]string        // ring buffer of the IDs in completed; next is the write position
	next          int
}

// timing holds the intervals set by the protocol or by tests. All of them use
// the monotonic clock.
type timing struct {
	fetch       time.Duration // maximum wait for a fetch
	slotWait    time.Duration // how long a fetched task waits for a free slot
	request     time.Duration // timeout of a single request
	start       time.Duration // how long a start request is retried; well below the 30 s acknowledgment deadline
	finish      time.Duration // how long a result is retried
	hello       time.Duration // interval between the hello messages that announce the worker to the engine
	handlerExit time.Duration // how long handlers may take to return after cancellation
	finalReport time.Duration // how long results are retried after the last handler returns
}

var defaultTiming = timing{fetch: time.Second, slotWait: time.Second, request: 5 * time.Second, start: 20 * time.Second,
	finish: 24 * time.Hour, hello: 10 * time.Second, handlerExit: time.Minute, finalReport: time.Minute}

// New validates the options and returns a Worker. Call Run to start it.
func New(o Options) (*Worker, error) {
	if o.Conn == nil {
		return nil, errors.New("worker: a bus connection is required")
	}
	if len(o.Kinds) == 0 {
		return nil, errors.New("worker: at least one task kind is required")
	}
	for kind, h := range o.Kinds {
		if kind == "" || h == nil {
			return nil, fmt.Errorf("worker: kind %q has no name or no handler", kind)
		}
	}
	if o.Concurrency < 0 {
		return nil, fmt.Errorf("worker: concurrency must be at least 1, got %d", o.Concurrency)
	}
	host, err := os.Hostname()
	if err != nil {
		host = "unknown-host"
	}
	if o.Pool == "" {
		o.Pool = events.DefaultPool
	}
	if o.Concurrency == 0 {
		o.Concurrency = runtime.NumCPU()
	}
	id := newWorkerID(cmp.Or(o.Name, host))
	o.Name = cmp.Or(o.Name, id)
	if o.MaxOutput == 0 {
		o.MaxOutput = 4 << 20
	}
	if o.DrainTimeout == 0 {
		o.DrainTimeout = 5 * time.Minute
	}
	if o.Log == nil {
		o.Log = slog.Default()
	}
	o.Log = o.Log.With("worker", id)
	return &Worker{Options: o, times: defaultTiming, id: id, host: host, slots: make(chan struct{}, o.Concurrency),
		served: slices.Sorted(maps.Keys(o.Kinds)), active: map[string]*attempt{}, completed: map[string]bool{}}, nil
}

// newWorkerID returns an ID that is unique to this process, even among
// processes with the same name and across restarts.
func newWorkerID(name string) string {
	const maxLen = 150 // bytes; the engine accepts IDs of up to 200
	return fmt.Sprintf("%s-%d-%08x", render.TruncateBytes(name, maxLen), os.Getpid(), rand.Uint32())
}
