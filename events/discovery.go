package events

// VerbEnvInstances lists the instances that Prometheus can scrape.
const VerbEnvInstances = "environment.instances" // ListInstances → []ScrapeTarget

// TopicInstances is the topic on which workers report the instances of an environment.
// The request is a ListInstances, and the response is a list of InstanceAddress.
const TopicInstances = "instances"

// ListInstances lists the running instances of the local and docker targets.
type ListInstances struct {
	Environment string `json:"environment,omitempty" validate:"max=200"` // only the instances of this environment
}

// InstanceAddress is an instance that listens on a port, as observed by a worker.
type InstanceAddress struct {
	Address  string `json:"address"`       // IP address and port, reachable from the instance's host
	Host     string `json:"host"`          // name of that host
	Artifact string `json:"artifact"`      // the artifact that it runs
	Run      string `json:"run,omitempty"` // ID of the run that deployed it
}

// ScrapeTarget is an instance in the format of Prometheus HTTP service discovery.
type ScrapeTarget struct {
	Targets []string          `json:"targets"` // the instance's IP address and port, reachable from its host
	Labels  map[string]string `json:"labels"`  // environment, host, digest, and if known, commit and run
}
