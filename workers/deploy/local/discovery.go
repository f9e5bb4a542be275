package local

import (
	"cmp"
	"os"

	"github.com/penstock-cd/penstock/events"
)

// Instances returns the addresses of an environment's running instances. ok is false if
// the environment is not on this host or its state is unreadable.
func (d *Driver) Instances(environment string) (list []events.InstanceAddress, ok bool) {
	dir, err := canonicalDir(d.Dir(environment))
	if err != nil || ownerOf(dir) != d.owner() {
		return nil, false
	}
	st, err := Status(dir)
	if err != nil || st.Live == nil && st.Beside == nil && len(st.Deploying) == 0 { // the environment may have moved to another target
		return nil, false
	}
	if st.URL == "" { // the program has no port
		return nil, true
	}
	host, _ := os.Hostname() // the label is omitted if the name is unknown
	for _, g := range st.Groups {
		for _, in := range g.Instances {
			if in.Running && in.Worker == "" && in.Port != 0 {
				list = append(list, events.InstanceAddress{Address: loopback(in.Port), Host: host, Artifact: g.Artifact, Run: cmp.Or(g.Run, st.inferRun(g.Artifact))})
			}
		}
	}
	return list, true
}

// inferRun returns the run that deployed an artifact, for supervisors of earlier
// releases, which do not report it. It returns "" if the run is ambiguous.
func (st State) inferRun(artifact string) string {
	isLive, isCanary := st.Live != nil && st.Live.Artifact == artifact, st.Beside != nil && st.Beside.Artifact == artifact
	switch {
	case isLive && !isCanary:
		return st.Live.Run
	case isCanary && !isLive:
		return st.Beside.Run
	}
	return ""
}
