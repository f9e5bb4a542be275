package service

import (
	"context"
	"slices"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// Now returns the time that the engine uses for decisions.
func (s *Service) Now() time.Time { return time.UnixMilli(s.o.Owner.Now()).UTC() }

func (s *Service) getServerInfo(ctx context.Context, who Principal, _ emptyRequest) (*events.ServerInfo, error) {
	info, r := s.collectServerInfo(ctx), s.readAccess(who)
	info.Untold = slices.DeleteFunc(info.Untold, func(id string) bool {
		line, _ := s.o.Index.Run(id)
		return !r.Event("", line.Workflow)
	})
	info.EndingCredentials = slices.DeleteFunc(s.o.Broker.Ending(), func(c events.EndingCredential) bool {
		return who.Kind != bus.KindAdmin && (c.Kind != who.Kind || c.Name != who.Name)
	})
	info.FlagDebts, info.CoOwners = s.staleFlagNames(ctx), s.o.Definitions.CoOwners()
	if who.Kind == bus.KindAdmin {
		info.WithoutPermission = s.usersWithoutPermission()
	}
	return &info, nil
}

// usersWithoutPermission returns the sorted names of the user credentials that cannot
// read anything.
func (s *Service) usersWithoutPermission() (names []string) {
	for _, p := range s.o.Broker.ListPrincipals() {
		if p.Kind == bus.KindUser && !s.readAccess(Principal{Kind: p.Kind, Name: p.Name}).Anything() {
			names = append(names, p.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// undeliveredReportAge is the maximum age of runs whose undelivered notifications
// appear in the server's status. Older ones are no longer useful.
const undeliveredReportAge = 7 * 24 * time.Hour

func (s *Service) collectServerInfo(ctx context.Context) events.ServerInfo {
	info := s.o.Info(ctx)
	for _, e := range info.Engines {
		for i, p := range e.Stopped {
			e.Stopped[i].Reason = p.Cause()
		}
	}
	info.Runs, info.Waiting = s.o.Index.Counts()
	info.Untold = s.o.Index.Untold(time.UnixMilli(s.o.Owner.Now()).Add(-undeliveredReportAge))
	info.Workers, info.Installation = s.workers.liveWorkers(), s.o.Definitions.Installation()
	info.Owner, info.Wide = s.o.Definitions.Owner(), len(s.o.Definitions.Wide())
	return info
}

// acceptClock resumes the timers that engines paused because they could not trust
// their clocks.
func (s *Service) acceptClock(ctx context.Context, who Principal, req events.AcceptClock) (*events.ClockAccepted, error) {
	engines, err := s.o.AcceptClock(ctx)
	if err != nil {
		return nil, requestErrorf(events.CodeInternal, "could not confirm the time on every engine; try again: %v", err)
	}
	s.o.Log.Info("the clocks were accepted", "by", who.Name, "reason", req.Reason)
	return &events.ClockAccepted{Engines: engines}, nil
}
