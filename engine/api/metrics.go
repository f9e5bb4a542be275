package api

import (
	"log/slog"
	"net/http"
	"runtime"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/penstock-cd/penstock/events/bus"
)

// metrics holds the Prometheus metrics in their own registry. No label contains a
// run, commit or user, because their cardinality is unbounded.
type metrics struct {
	registry    *prometheus.Registry
	requests    *prometheus.HistogramVec
	openStreams prometheus.Gauge
	log         *slog.Logger
}

// longPollRoutes are the routes that block on purpose, so that their durations are
// meaningless.
var longPollRoutes = map[string]bool{"GET /v1/events": true, "GET /v1/runs/{run}/output": true}

func newMetrics(o Options) *metrics {
	m := &metrics{
		registry: prometheus.NewRegistry(),
		requests: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "penstock_http_request_duration_seconds", Help: "Duration of HTTP requests; 0 for streaming and long-polling requests.",
			Buckets: []float64{.001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 30},
		}, []string{"route", "code"}),
		openStreams: prometheus.NewGauge(prometheus.GaugeOpts{Name: "penstock_event_streams", Help: "Number of clients that stream events over HTTP."}),
		log:         o.Log,
	}
	build := prometheus.NewGauge(prometheus.GaugeOpts{Name: "penstock_build_info", Help: "Always 1; the labels contain the versions.",
		ConstLabels: prometheus.Labels{"version": o.Version, "goversion": runtime.Version()}})
	build.Set(1)
	m.registry.MustRegister(m.requests, m.openStreams, build, engineCollector{o.Stats},
		collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return m
}

func (m *metrics) observeRequest(route string, status int, took time.Duration) {
	if longPollRoutes[route] {
		took = 0
	}
	m.requests.WithLabelValues(route, strconv.Itoa(status)).Observe(took.Seconds())
}

func (m *metrics) handler() http.Handler {
	return promhttp.HandlerFor(m.registry, promhttp.HandlerOpts{Registry: m.registry, EnableOpenMetrics: true, MaxRequestsInFlight: 4,
		ErrorLog: slog.NewLogLogger(m.log.Handler(), slog.LevelError)})
}

// engineCollector is a prometheus.Collector that reads the engine's Stats on each
// scrape.
type engineCollector struct{ stats func() Stats }

var (
	descReady             = prometheus.NewDesc("penstock_ready", "1 if the engine can accept work.", nil, nil)
	descRecords           = prometheus.NewDesc("penstock_records_total", "Records stored by this process.", nil, nil)
	descRuns              = prometheus.NewDesc("penstock_runs", "Runs that the engine knows, including finished ones.", nil, nil)
	descWaiting           = prometheus.NewDesc("penstock_runs_waiting", "Runs that are waiting for users.", nil, nil)
	descSourceOK          = prometheus.NewDesc("penstock_definition_source_reachable", "1 if the source of definitions can be read.", []string{"source"}, nil)
	descSourceProblems    = prometheus.NewDesc("penstock_definition_source_problems", "Problems that prevent definitions from being applied.", []string{"source"}, nil)
	descSourceDiffers     = prometheus.NewDesc("penstock_definition_source_differs", "1 if the directory on this host differs from the active definitions.", []string{"source"}, nil)
	descFrozen            = prometheus.NewDesc("penstock_stream_frozen", "1 for a stream that is not accepting writes. Other streams have no series.", []string{"stream"}, nil)
	descEngines           = prometheus.NewDesc("penstock_engines", "Live engines, as seen by this engine.", nil, nil)
	descPartitions        = prometheus.NewDesc("penstock_partitions", "Partitions that this engine owns.", nil, nil)
	descPartitionsStopped = prometheus.NewDesc("penstock_partitions_stopped", "Stopped partitions of this engine.", nil, nil)
	descReplayMismatches  = prometheus.NewDesc("penstock_partitions_differ", "Partitions of this engine with a decision that replays to a different result.", nil, nil)
	descClockHeld         = prometheus.NewDesc("penstock_clock_held", "1 while timers are paused because a clock jumped.", nil, nil)
	descWorkers           = prometheus.NewDesc("penstock_workers", "Live workers by task kind. Kinds without workers have no series.", []string{"kind"}, nil)
)

// Metrics for alerts. See deployments/prometheus-rules.yml.
var (
	descDegraded            = prometheus.NewDesc("penstock_degraded", "1 for each failing component of a ready engine: partitions, record, timers, store, definitions, environments, connections.", []string{"what"}, nil)
	descStore               = prometheus.NewDesc("penstock_store_bytes", "Bytes stored in all streams.", nil, nil)
	descStoreMax            = prometheus.NewDesc("penstock_store_max_bytes", "Storage limit in bytes.", nil, nil)
	descStream              = prometheus.NewDesc("penstock_stream_bytes", "Bytes stored in a stream; artifacts are in OBJ_PENSTOCK_ARTIFACTS.", []string{"stream"}, nil)
	descStreamMax           = prometheus.NewDesc("penstock_stream_max_bytes", "Size in bytes at which a stream rejects writes. Streams that drop their oldest data have no series.", []string{"stream"}, nil)
	descDisk                = prometheus.NewDesc("penstock_disk_free_bytes", "Free bytes on the embedded server's disk.", nil, nil)
	descStuckEnvironments   = prometheus.NewDesc("penstock_environments_stuck", "Environments locked by a finished run.", nil, nil)
	descKindWorkers         = prometheus.NewDesc("penstock_kind_workers", "Live workers for each task kind that the active workflows use; 0 if there are none.", []string{"kind"}, nil)
	descRunsEnded           = prometheus.NewDesc("penstock_runs_ended_total", "Runs finished by this process.", []string{"outcome"}, nil)
	descUndelivered         = prometheus.NewDesc("penstock_notifications_failed_total", "Notifications that this process could not deliver.", nil, nil)
	descExpiringCredentials = prometheus.NewDesc("penstock_credentials_ending", "Credentials that expire soon.", []string{"kind"}, nil)
	descLateReviews         = prometheus.NewDesc("penstock_reviews_late", "Runs with an emergency override that was not reviewed within reviewWithin.", nil, nil)
	descOldestWaitingRun    = prometheus.NewDesc("penstock_runs_waiting_oldest_seconds", "Age of the oldest run that is waiting for users, or 0.", nil, nil)
	descQueued              = prometheus.NewDesc("penstock_tasks_queued", "Queued tasks in this engine's partitions. The workers label is none, busy or free.", []string{"kind", "workers"}, nil)
	descOldestQueuedTask    = prometheus.NewDesc("penstock_tasks_queued_oldest_seconds", "Age of the oldest queued task.", []string{"kind", "workers"}, nil)
	descOldestApproval      = prometheus.NewDesc("penstock_approvals_oldest_seconds", "Age of the oldest open approval in this engine's partitions, or 0.", nil, nil)
	descBlocked             = prometheus.NewDesc("penstock_runs_held", "Runs in this engine's partitions that are blocked by a condition that cannot be evaluated, until a user intervenes.", nil, nil)
	descStoreFull           = prometheus.NewDesc("penstock_store_full", "1 if the store is full and rejects new data.", nil, nil)
)

// collectWaitMetrics reports what runs are waiting for.
func collectWaitMetrics(st Stats, gauge func(d *prometheus.Desc, v int, labels ...string)) {
	since := func(t time.Time) int {
		if t.IsZero() {
			return 0
		}
		return max(0, int(time.Since(t).Seconds()))
	}
	gauge(descOldestWaitingRun, since(st.OldestWaiting))
	gauge(descOldestApproval, since(st.Asked))
	gauge(descBlocked, st.Held)
	for _, q := range st.Queues {
		gauge(descQueued, q.Tasks, q.Kind, q.Workers)
		gauge(descOldestQueuedTask, since(q.Since), q.Kind, q.Workers)
	}
	full := 0
	if st.Full {
		full = 1
	}
	gauge(descStoreFull, full)
}

// collectAlertMetrics reports the metrics that alerts are based on.
func collectAlertMetrics(st Stats, gauge func(d *prometheus.Desc, v int, labels ...string), ch chan<- prometheus.Metric) {
	for _, what := range Degradations {
		bad := 0
		if st.Degraded[what] != "" {
			bad = 1
		}
		gauge(descDegraded, bad, what)
	}
	gauge(descStuckEnvironments, st.Stuck)
	for kind, n := range st.Needed {
		gauge(descKindWorkers, n, kind)
	}
	for outcome, n := range st.Ended {
		ch <- prometheus.MustNewConstMetric(descRunsEnded, prometheus.CounterValue, float64(n), outcome)
	}
	ch <- prometheus.MustNewConstMetric(descUndelivered, prometheus.CounterValue, float64(st.Undelivered))
	collectWaitMetrics(st, gauge)
	for _, kind := range []string{bus.KindUser, bus.KindWorker, bus.KindPublisher, bus.KindClient} {
		n := 0
		for _, c := range st.Ending {
			if c.Kind == kind {
				n++
			}
		}
		gauge(descExpiringCredentials, n, kind)
	}
	gauge(descLateReviews, st.LateReviews)
	if st.Store.Streams != nil { // nil until usage has been measured
		gauge(descStore, int(st.Store.Used))
	}
	if st.Store.Limit > 0 {
		gauge(descStoreMax, int(st.Store.Limit))
	}
	if st.Store.DiskFree >= 0 {
		gauge(descDisk, int(st.Store.DiskFree))
	}
	for _, f := range st.Store.Streams {
		gauge(descStream, int(f.Used), f.Stream)
		if f.Limit > 0 && !f.Drops {
			gauge(descStreamMax, int(f.Limit), f.Stream)
		}
	}
}

// Describe implements prometheus.Collector.
func (engineCollector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{descDegraded, descStore, descStoreMax, descStream, descStreamMax, descDisk, descStuckEnvironments, descKindWorkers, descRunsEnded, descUndelivered, descOldestWaitingRun, descExpiringCredentials, descLateReviews, descQueued, descOldestQueuedTask, descOldestApproval, descBlocked, descStoreFull,
		descReady, descRecords, descRuns, descWaiting, descWorkers, descFrozen, descEngines, descPartitions, descPartitionsStopped, descReplayMismatches, descClockHeld, descSourceOK, descSourceProblems, descSourceDiffers} {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (n engineCollector) Collect(ch chan<- prometheus.Metric) {
	st := n.stats()
	gauge := func(d *prometheus.Desc, v int, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, float64(v), labels...)
	}
	ready := 1
	if st.Ready != nil {
		ready = 0
	}
	gauge(descReady, ready)
	gauge(descRuns, st.Runs)
	gauge(descWaiting, st.Waiting)
	ch <- prometheus.MustNewConstMetric(descRecords, prometheus.CounterValue, float64(st.Applied))
	gauge(descEngines, len(st.Engines))
	if len(st.Engines) > 0 {
		me, held := st.Engines[0], 0
		if me.Clock != "" {
			held = 1
		}
		gauge(descPartitions, me.Partitions)
		gauge(descPartitionsStopped, len(me.Stopped))
		gauge(descReplayMismatches, len(me.Differ))
		gauge(descClockHeld, held)
	}
	for _, name := range st.Differ {
		gauge(descSourceDiffers, 1, name)
	}
	for stream := range st.Frozen {
		gauge(descFrozen, 1, stream)
	}
	for _, src := range st.Sources {
		reachable := 1
		if src.Error != "" {
			reachable = 0
		}
		gauge(descSourceOK, reachable, src.Source)
		gauge(descSourceProblems, src.Problems, src.Source)
	}
	collectAlertMetrics(st, gauge, ch)
	workers := map[string]int{}
	for _, w := range st.Workers {
		kinds := map[string]bool{} // count a worker once even if it lists a kind twice
		for _, k := range w.Kinds {
			kinds[k] = true
		}
		for k := range kinds {
			workers[k]++
		}
	}
	for kind, count := range workers {
		gauge(descWorkers, count, kind)
	}
}
