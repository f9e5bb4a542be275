package service

import (
	"context"
	"encoding/json"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/workflows"
)

// identifyAuthor states who an author is. That affects every workflow, so it requires a
// permission without limits.
func (s *Service) identifyAuthor(ctx context.Context, who Principal, req events.IdentifyAuthor) (events.Answer, error) {
	cat := s.o.Definitions.Current()
	if !cat.Permits(s.principalRoles(who, cat), workflows.ActRunAuthors, workflows.Resource{}) {
		return events.Answer{}, requestErrorf(events.CodeDenied, "%s is not allowed to identify authors for all runs: that needs the permission %s without limits; for one run, use penstock authors", who.Name, workflows.ActRunAuthors)
	}
	id, err := newIdentification(cat, who, req)
	if err != nil {
		return events.Answer{}, err
	}
	aggregate := env.AuthorID(id.Author)
	answer := s.sendCommand(ctx, who, record.Author, aggregate, record.Input{ID: who.Name + ":" + req.ID, Kind: record.InIdentify, Identified: []record.Identification{id}})
	if answer.Status != events.StatusApplied && answer.Status != events.StatusAlready {
		return answer, nil
	}
	state, _, err := s.o.Owner.State(ctx, record.Author, aggregate)
	if stored, _ := state.(*env.Author); stored != nil {
		// This only refreshes what waiting runs show. Every run also receives the
		// identifications of its authors with its next input.
		for line := range s.o.Index.All(run.StatusWaiting) {
			s.o.Owner.Do(ctx, record.Run, line.ID, record.Input{ID: record.Derive("identified", aggregate, stored.Identification.V), Kind: record.InIdentify, By: "engine",
				Identified: []record.Identification{stored.Identification}})
		}
	}
	return answer, err
}

// newIdentification validates a request and returns the identification that it states.
func newIdentification(cat *workflows.Catalog, who Principal, req events.IdentifyAuthor) (record.Identification, error) {
	person := func(name string) record.Person {
		return record.Person{Name: cat.Person(name), Identities: cat.IdentitiesOf(cat.Person(name))}
	}
	isUser := func(name string) bool { return len(cat.RolesOf(name))+len(cat.IdentitiesOf(cat.Person(name))) > 0 }
	id := record.Identification{Author: workflows.AuthorIdentity(req.Author), As: req.As, Reason: req.Reason, By: person(who.Name)}
	switch listed := cat.UserByAuthor(req.Author); {
	case !workflows.IsAccount(id.Author) && (!strings.HasPrefix(id.Author, "git:") || id.Author == "git:"):
		return id, requestErrorf(events.CodeInvalid, "%q is not an author; use git:EMAIL or an account such as github:4711, as penstock why shows it", req.Author)
	case (req.As == events.AuthorUser) != (req.User != ""):
		return id, requestErrorf(events.CodeInvalid, "user is required if as is %q, and not allowed otherwise", events.AuthorUser)
	case listed != "":
		return id, requestErrorf(events.CodeConflict, "%s belongs to %s in Roles; change it there", req.Author, listed)
	case who.Kind == bus.KindAdmin && !isUser(who.Name): // otherwise its holder could clear their own authorship anonymously
		return id, requestErrorf(events.CodeDenied, "%s is an administrator credential, which can identify authors only as a user; add the identity penstock:%s to a user in Roles", who.Name, who.Name)
	case req.User != "" && !isUser(req.User):
		return id, requestErrorf(events.CodeInvalid, "user %q has no role or identity in Roles; check the name, or add the user there", req.User)
	case req.User != "":
		id.User = person(req.User)
	}
	return id, nil
}

// AddSender adds to the input of a comment event the account that wrote it, if the event
// came through a connection to that account's kind of Git provider. Other publishers can
// claim any account.
func (s *Service) AddSender(publisher string, in *record.Input) {
	if s.o.Connections == nil {
		return
	}
	c, err := s.o.Connections.Get(publisher)
	if err != nil {
		return
	}
	var ev struct {
		Type string
		Data struct{ CustomData struct{ UserID string } }
	}
	if json.Unmarshal(in.Event, &ev) != nil || !strings.HasPrefix(ev.Type, workflows.CommentEventPrefix) {
		return
	}
	account := ev.Data.CustomData.UserID
	sharesName := func(p events.Principal) bool { return p.Kind == bus.KindPublisher && p.Name == publisher }
	if !workflows.IsAccount(account) || !strings.HasPrefix(account, c.Kind+":") || slices.ContainsFunc(s.o.Broker.ListPrincipals(), sharesName) {
		return
	}
	in.Sender = &record.Sender{Account: account}
	cat := s.o.Definitions.Current()
	if user := cat.UserByIdentity(account); user != "" {
		in.Sender.Revoked = s.isRevokedUser(cat, user)
		in.Groups = s.withGroups(Principal{Kind: bus.KindUser, Name: user}).Groups
	}
}
