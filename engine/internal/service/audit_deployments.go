package service

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

const deploymentsPerPage = 50

// maxApproverLookups is how many runs one search loads to find approvals that their
// history entries lack. The results are cached, so each search covers more runs.
const maxApproverLookups = 200

// deploymentPosition orders the deployments of all environments. It is also the cursor.
type deploymentPosition struct {
	startedAt, seq int64
	environment    string
}

// compare sorts the newest deployment first.
func (p deploymentPosition) compare(q deploymentPosition) int {
	return cmp.Or(cmp.Compare(q.startedAt, p.startedAt), cmp.Compare(p.environment, q.environment), cmp.Compare(q.seq, p.seq))
}

type foundDeployment struct {
	deploymentPosition
	log   *deploymentLog
	entry record.DeploymentEntry
}

// deploymentSearch keeps the newest deployments that match a request.
type deploymentSearch struct {
	req      events.SearchDeployments
	after    deploymentPosition
	reads    func(workflow string) bool
	isPerson func(string) bool
	parents  map[string]string // by child run
	found    []foundDeployment // sorted; one more than a page
	hidden   bool
	lookups  int // see maxApproverLookups
}

// searchDeployments returns a page of the deployments of many environments. Unlike the
// report, it reads their histories instead of the audit log, which makes it fast enough
// for a page.
func (s *Service) searchDeployments(ctx context.Context, who Principal, req events.SearchDeployments) (*events.FoundDeployments, error) {
	d := deploymentSearch{req: req, after: deploymentPosition{startedAt: math.MaxInt64}, reads: s.runReadFilter(who), isPerson: s.personFilter(req.Person), parents: s.o.Index.Parents()}
	if req.Cursor != "" {
		if _, err := fmt.Sscanf(req.Cursor, "%d %d %q", &d.after.startedAt, &d.after.seq, &d.after.environment); err != nil {
			return nil, requestErrorf(events.CodeInvalid, "invalid cursor %q", req.Cursor)
		}
	}
	for _, name := range s.o.Index.Environments(s.o.Definitions.Current()) {
		if state := s.o.Index.Environment(name); state != nil && s.matchesEnvironment(req.Environment, name) {
			if err := d.addEnvironment(s.newDeploymentLog(ctx, name, state)); err != nil {
				return nil, err
			}
		}
	}
	out := events.FoundDeployments{Deployments: []events.EnvironmentDeployment{}, Hidden: d.hidden}
	if len(d.found) > deploymentsPerPage {
		d.found = d.found[:deploymentsPerPage]
		last := d.found[deploymentsPerPage-1]
		out.Next = fmt.Sprintf("%d %d %q", last.startedAt, last.seq, last.environment)
	}
	for _, f := range d.found {
		view, err := f.log.deploymentView(f.entry, d.reads)
		if err == nil {
			view.ApprovedBy, err = d.withParentApprovers(f.log, f.entry, view.ApprovedBy)
		}
		if err != nil {
			return nil, err
		}
		out.Deployments = append(out.Deployments, events.EnvironmentDeployment{Environment: s.displayName(f.environment), DeploymentView: view})
	}
	return &out, nil
}

// addEnvironment reads a history until its entries are too old for the period or the page.
func (d *deploymentSearch) addEnvironment(log *deploymentLog) error {
	for entry := range log.all() {
		f := foundDeployment{deploymentPosition{cmp.Or(entry.StartedAt, entry.LiveAt, entry.EndedAt), entry.Seq, log.name}, log, entry}
		i, _ := slices.BinarySearchFunc(d.found, f, func(a, b foundDeployment) int { return a.compare(b.deploymentPosition) })
		if f.startedAt == 0 || f.compare(d.after) <= 0 || !d.req.To.IsZero() && f.startedAt >= d.req.To.UnixMilli() {
			continue
		}
		if i > deploymentsPerPage || f.startedAt < d.req.From.UnixMilli() {
			break
		}
		matches, err := d.matches(log, entry)
		if err != nil {
			return err
		}
		if matches {
			d.found = slices.Insert(d.found, i, f)
			d.found = d.found[:min(len(d.found), deploymentsPerPage+1)]
		}
	}
	return log.err
}

// matches reports whether the caller may read a deployment's run, and whether the
// requested person took part in it.
func (d *deploymentSearch) matches(log *deploymentLog, entry record.DeploymentEntry) (bool, error) {
	workflow := entry.Workflow
	if workflow == "" { // an imported deployment
		line, _ := log.s.o.Index.Run(entry.Run)
		workflow = line.Workflow
	}
	if !d.reads(workflow) {
		d.hidden = true
		return false, nil
	}
	if d.req.Person == "" {
		return true, nil
	}
	c := entry.Change
	if c == nil {
		view, err := log.viewWithoutApprovers(entry, d.reads)
		if err != nil || view.Glass != nil && d.isPerson(view.Glass.By) {
			return true, err
		}
		c = &record.DeployedChange{StartedBy: view.StartedBy, Authors: view.Authors}
	}
	if d.isPerson(c.StartedBy) || slices.ContainsFunc(c.Authors, d.isPerson) {
		return true, nil
	}
	approvedBy, cached := log.s.approversCache.get(log.approversKey(entry, entry.Run))
	var err error
	if !cached && (d.lookups < maxApproverLookups || entry.Change == nil || slices.ContainsFunc(c.ApprovedBy, d.isPerson)) {
		d.lookups++
		approvedBy, err = log.approversOf(entry, entry.Run)
	}
	if err == nil {
		approvedBy, err = d.withParentApprovers(log, entry, approvedBy)
	}
	return slices.ContainsFunc(approvedBy, d.isPerson), err
}

// withParentApprovers adds the users who approved the runs that started a deployment's
// run, as the report does.
func (d *deploymentSearch) withParentApprovers(log *deploymentLog, entry record.DeploymentEntry, users []string) ([]string, error) {
	for id := d.parents[entry.Run]; id != ""; id = d.parents[id] {
		inherited, err := log.approversOf(entry, id)
		if err != nil {
			return nil, err
		}
		for _, user := range inherited {
			if !slices.Contains(users, user) {
				users = append(slices.Clip(users), user) // users may be cached
			}
		}
	}
	return users, nil
}

// personFilter returns a function that reports whether a name is one of a person's names,
// ignoring case.
func (s *Service) personFilter(person string) func(string) bool {
	names := append(s.o.Definitions.Current().NamesOf(person), person)
	return func(name string) bool {
		return slices.ContainsFunc(names, func(known string) bool { return strings.EqualFold(known, name) })
	}
}

// matchesEnvironment reports whether a filter selects the environment with a stable name.
// The filter is empty, a stable name, or a pattern for the current name.
func (s *Service) matchesEnvironment(filter, name string) bool {
	return filter == "" || filter == name || !isExactName(filter) && name != "" && workflows.Match(filter, s.displayName(name))
}
