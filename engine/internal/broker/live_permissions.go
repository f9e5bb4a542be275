package broker

import (
	"maps"
	"slices"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// Hearing is the access policy for live events. Given a user and the groups verified
// at login, it returns a function that reports whether the user may read the live
// events about an environment and a workflow's runs. Either name is "" if the event
// has none.
type Hearing func(user string, groups []string) func(environment, workflow string) bool

// Hear sets the policy for live events and registers the existing workflows. Users
// whose access changes are disconnected and reconnect automatically. On an external
// server it does nothing, because the server's configuration decides.
func (b *Broker) Hear(may Hearing, workflows []string) error {
	if b.auth == nil {
		return nil
	}
	return b.auth.updateLivePermissions(func() {
		b.auth.livePolicy = may
		for _, name := range workflows {
			b.auth.workflows[name] = true
		}
	})
}

// Tell registers an event's workflow before the event is published. This is needed
// because runs continue after their workflow is no longer active.
func (b *Broker) Tell(workflow string) {
	if b.auth == nil || workflow == "" {
		return
	}
	b.auth.liveMu.RLock()
	known := b.auth.workflows[workflow]
	b.auth.liveMu.RUnlock()
	if known {
		return
	}
	if err := b.auth.updateLivePermissions(func() { b.auth.workflows[workflow] = true }); err != nil {
		b.log.Error("a client that is not allowed to read a workflow's runs is still connected; restart the server", "workflow", workflow, "error", err)
	}
}

// updateLivePermissions applies change and disconnects the users whose access it
// affects.
func (a *authenticator) updateLivePermissions(change func()) error {
	a.liveMu.Lock()
	change()
	a.liveMu.Unlock()
	return a.disconnect(func(c client) bool {
		p := a.principals.find(c.user)
		if p == nil || p.Kind != bus.KindUser {
			return false
		}
		a.liveMu.RLock()
		defer a.liveMu.RUnlock()
		return !slices.Equal(c.deniedLive, a.deniedLiveSubjects(p))
	})
}

// deniedLiveSubjects returns the live subjects that a principal may not read. The
// server filters them out of wildcard subscriptions. The caller must hold liveMu.
func (a *authenticator) deniedLiveSubjects(p *principal) (subjects []string) {
	if p.Kind != bus.KindUser || a.livePolicy == nil {
		return nil
	}
	may := a.livePolicy(p.Name, a.principals.groups(p))
	subjectFor := func(environment, workflow string) string {
		return events.LiveSubject("penstock.out.*." + environment + "." + workflow + ".>")
	}
	for _, name := range slices.Sorted(maps.Keys(a.workflows)) {
		if !may("", name) {
			subjects = append(subjects, subjectFor("*", events.Token(name)))
		}
	}
	none := events.Token("")
	switch {
	case !may("any", ""):
		subjects = append(subjects, subjectFor("*", none))
	case !may("", ""):
		subjects = append(subjects, subjectFor(none, none))
	}
	return subjects
}
