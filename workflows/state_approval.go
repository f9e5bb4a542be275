package workflows

import (
	"fmt"
	"iter"
	"regexp"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events/render"
)

// Approval waits for users to approve or reject.
type Approval struct {
	Environments []string `yaml:"environments" json:"environments,omitempty"` // environments whose require rules must also pass: names, or an enum input as ${{ inputs.NAME }}
	Quorum       []*Seat  `yaml:"quorum" json:"quorum,omitempty" validate:"dive"`
	Rule         *Expr    `yaml:"rule" json:"rule,omitempty"`       // CEL: a condition that must be true in addition to the quorum
	Reject       *Expr    `yaml:"reject" json:"reject,omitempty"`   // CEL: when rejections end the approval; default: on the first rejection
	Auto         *Expr    `yaml:"auto" json:"auto,omitempty"`       // CEL: if true, quorum and rule are skipped; environment rules still apply
	Exclude      []string `yaml:"exclude" json:"exclude,omitempty"` // who may not approve: authors, starter or user names
	Binds        []string `yaml:"binds" json:"binds,omitempty"`     // paths of the values being approved, such as "build.digest"
	Expires      Duration `yaml:"expires" json:"expires,omitempty"` // how long to wait for a decision; default: forever
	Remind       *Remind  `yaml:"remind" json:"remind,omitempty"`
	Message      *Data    `yaml:"message" json:"message,omitempty"`

	// Typed values that approvers provide. Later states read them as outputs of this state.
	Inputs map[string]*Input `yaml:"inputs" json:"inputs,omitempty" validate:"dive"`
}

// Remind configures reminders for a pending approval.
type Remind struct {
	Every    Duration  `yaml:"every" json:"every,omitempty"` // interval between reminders; default: no reminders
	Escalate *Escalate `yaml:"escalate" json:"escalate,omitempty"`
}

// Escalate notifies another role. It does not change who may approve.
type Escalate struct {
	After Duration `yaml:"after" json:"after" validate:"required"` // time since the approval was requested
	To    string   `yaml:"to" json:"to" validate:"required"`       // the role to notify
	// Channel is an additional channel to notify, besides those in notify.
	Channel string `yaml:"channel" json:"channel,omitempty"`
}

// Seat is a part of a quorum: Count distinct people who hold Role.
type Seat struct {
	Role  string `yaml:"role" json:"role" validate:"required"`                 // the role that the approvers must have
	Count int    `yaml:"count" json:"count" validate:"required,min=1,max=100"` // number of approvers
}

// Approvals yields the state's own approval and those in its deployment steps, each
// with its path relative to the state.
func (s *State) Approvals() iter.Seq2[string, *Approval] {
	return func(yield func(string, *Approval) bool) {
		if s.Approval != nil && !yield("approval", s.Approval) {
			return
		}
		above := Join("spec.states", s.Name) + "."
		for path, b := range s.Bodies() {
			d := b.Rollout()
			if d == nil {
				continue
			}
			steps := strings.TrimPrefix(path+"."+b.Kind()+".steps", above)
			for i, step := range d.Steps {
				if step.Approval != nil && !yield(indexPath(steps, i)+".approval", step.Approval) {
					return
				}
			}
		}
	}
}

// Words describes who must approve and by when, one item per line.
func (a *Approval) Words() []string {
	var lines []string
	if quorum := a.QuorumWords(); quorum != "" {
		lines = append(lines, quorum)
	}
	if a.Rule != nil {
		lines = append(lines, "custom rule")
	}
	if len(a.Environments) > 0 {
		lines = append(lines, "rules of "+strings.Join(a.Environments, " and "))
	}
	if len(a.Inputs) > 0 {
		lines = append(lines, "collects "+strings.Join(sortedKeys(a.Inputs), ", "))
	}
	if a.Auto != nil {
		lines = append(lines, "or automatically")
	}
	if a.Expires > 0 {
		lines = append(lines, "within "+a.Expires.String())
	}
	return lines
}

// QuorumWords describes the quorum: "2 approvals from release-manager and 1 from dba,
// excluding authors". It returns "" if there is no quorum.
func (a *Approval) QuorumWords() string {
	if len(a.Quorum) == 0 {
		return ""
	}
	seats := []string{render.Count(a.Quorum[0].Count, "approval") + " from " + a.Quorum[0].Role}
	for _, s := range a.Quorum[1:] {
		seats = append(seats, fmt.Sprintf("%d from %s", s.Count, s.Role))
	}
	if len(a.Exclude) == 0 {
		return render.And(seats)
	}
	excluded := slices.Clone(a.Exclude)
	if i := slices.Index(excluded, "starter"); i >= 0 {
		excluded[i] = "the user who started the run"
	}
	return render.And(seats) + ", excluding " + render.And(excluded)
}

// storedQuorum formats the quorum for StepWords. Its output must not change.
func (a *Approval) storedQuorum() string {
	var seats []string
	for _, s := range a.Quorum {
		seats = append(seats, fmt.Sprintf("%d × %s", s.Count, s.Role))
	}
	text := strings.Join(seats, " and ")
	for _, name := range a.Exclude {
		switch name {
		case "authors":
			text += ", no author"
		case "starter":
			text += ", not who started it"
		default:
			text += ", not " + name
		}
	}
	return text
}

func (a *Approval) kind() string { return "approval" }
func (a *Approval) outcomes() []string {
	return []string{"succeeded", "rejected", "expired", "cancelled"}
}
func (a *Approval) summary() []string { return a.Words() }

// check verifies that the approval can be granted and that it expires.
func (a *Approval) check(k *docChecker, w *Workflow, path string) {
	at := path + ".approval"
	resolvable := k.checkApprovalEnvironmentInput(w, at, a)
	// forEachChoice runs a check for each environment that the input can select, and
	// stops at the first one with an error.
	forEachChoice := func(check func(inputs map[string]any)) {
		input, first := a.environmentInput(), len(k.problems)
		for inputs := range w.bindings(input) {
			if !resolvable || slices.ContainsFunc(k.problems[first:], func(p Problem) bool { return !p.Warning }) {
				break
			}
			before := len(k.problems)
			check(inputs)
			for i := before; inputs != nil && i < len(k.problems); i++ {
				k.problems[i].Message += fmt.Sprintf(" if input %q is %s", input, inputs[input])
			}
		}
	}
	forEachChoice(func(inputs map[string]any) { k.checkApprovalRequirements(w, at, a, inputs) })
	if a.Expires == 0 {
		k.warnAtKey(at, "never-expires", "add an expiry, such as expires: 24h", "the approval never expires")
	}
	for i, name := range a.Exclude {
		if name != "authors" && name != "starter" && !k.isUser(name) {
			k.errorAtValue(indexPath(at+".exclude", i), "unknown-user", "use authors, starter, or a user from a Roles document", "user %q not found", name)
		}
	}
	if i := slices.Index(a.Exclude, "authors"); i >= 0 && !k.catalog.TellsAuthors(w) && !k.catalog.OnlyReleases(w) && !k.isChildWorkflow(w) {
		k.warnAtValue(indexPath(at+".exclude", i), "authors-never-known", "add a state with task: build, or exclude the starter or users by name",
			"no task identifies the authors of the change, so no one can approve it")
	}
	for i, bound := range a.Binds {
		k.checkBinding(w, indexPath(at+".binds", i), bound)
	}
	k.checkApprovalInputs(at, a)
	k.warnAutoOnUncheckedScan(w, at, a)
	k.checkReminders(at, a)
	forEachChoice(func(inputs map[string]any) {
		if inputs == nil { // checkQuorum finds the approval of a step by its address
			k.checkQuorum(w, at, a)
		} else {
			k.checkQuorum(w, at, a.bindInputs(inputs))
		}
	})
}

// checkApprovalEnvironmentInput checks the input that selects an environment of an
// approval, and reports whether it is valid or absent.
func (k *docChecker) checkApprovalEnvironmentInput(w *Workflow, at string, a *Approval) bool {
	for i, place := range a.Environments {
		switch path, input := indexPath(at+".environments", i), environmentInput(place); {
		case input == "":
		case input != a.environmentInput():
			k.errorAtValue(path, "wrong-value", "add an approval for each input", "only one input can select the environments of an approval")
			return false
		case !k.checkEnvironmentInput(w, path, input):
			return false
		}
	}
	return true
}

// checkApprovalRequirements checks the environments of an approval in a run with the
// given inputs, and that the approval requires something.
func (k *docChecker) checkApprovalRequirements(w *Workflow, at string, a *Approval, inputs map[string]any) {
	rules := 0
	for i, written := range a.Environments {
		name := bindPlace(written, inputs)
		if !k.requireEnvironmentOrFlag(indexPath(at+".environments", i), name) {
			rules++ // assume that the unknown environment has rules, to avoid a follow-on error
			continue
		}
		if place := k.flagIfOnlyReleased(w, name); place != "" {
			k.warnAtValue(indexPath(at+".environments", i), "approves-no-release", "use "+place, "this approves deployments to %s, but workflow %q only releases a flag there", name, w.Metadata.Name)
		}
		e := k.catalog.Environment(name)
		rules += len(e.Spec.Require)
		for _, p := range k.catalog.Policies {
			if p.Matches(e, w.Metadata.Name) {
				rules += len(p.Spec.Require)
			}
		}
		if slices.Contains(a.Environments[:i], written) {
			k.errorAtValue(indexPath(at+".environments", i), "repeated-name", "", "%q is listed twice", name)
		}
	}
	if len(a.Quorum) == 0 && a.Rule == nil && rules == 0 {
		k.errorAtKey(at, "asks-nobody", "add a quorum or a rule", "the approval has no requirements")
	}
}

var scanCountPattern = regexp.MustCompile(`\b(\w+)\.(?:critical|high|medium|low|total|findings)\b`)

// warnAutoOnUncheckedScan warns if auto relies on the counts of a scan, which are zero
// when it had no database. Nobody would see the warning that approvers get.
func (k *docChecker) warnAutoOnUncheckedScan(w *Workflow, at string, a *Approval) {
	if a.Auto == nil || strings.Contains(a.Auto.Source, "checked") {
		return
	}
	for _, match := range scanCountPattern.FindAllStringSubmatch(a.Auto.Source, -1) {
		for _, st := range w.Ordered() {
			if branch := st.Parallel[match[1]]; st.Name == match[1] && st.Task == "scan" || branch != nil && branch.Task == "scan" {
				k.warnAtValue(at+".auto", "auto-unchecked", "also require the scan's output checked", "auto approves even if the scan had no vulnerability database")
				return
			}
		}
	}
}

// isChildWorkflow reports whether another workflow starts w, in which case w
// inherits its authors.
func (k *docChecker) isChildWorkflow(w *Workflow) bool {
	for _, starts := range k.childWorkflows() {
		if slices.Contains(starts, w.Metadata.Name) {
			return true
		}
	}
	return false
}

// checkReminders checks that reminders and escalations are due before the approval
// expires.
func (k *docChecker) checkReminders(at string, a *Approval) {
	r := a.Remind
	if r == nil {
		return
	}
	if r.Every == 0 && r.Escalate == nil {
		k.errorAtKey(at+".remind", "missing", "add every: 4h, or escalate: {after: 12h, to: release-lead}", "remind needs every or escalate")
	}
	if r.Every > 0 && a.Expires > 0 && r.Every >= a.Expires {
		k.errorAtValue(at+".remind.every", "too-late", "use a shorter duration", "the approval expires after %s, before the first reminder", a.Expires)
	}
	if e := r.Escalate; e != nil {
		k.requireKnownName(at+".remind.escalate.to", refRole, e.To, k.roleNames())
		if e.Channel != "" {
			requireKnownKey(k, at+".remind.escalate.channel", refChannel, e.Channel, k.catalog.Channels)
		}
		if e.After > 0 && a.Expires > 0 && e.After >= a.Expires {
			k.errorAtValue(at+".remind.escalate.after", "too-late", "use a shorter duration", "the approval expires after %s, before it is escalated", a.Expires)
		}
	}
}

// isUser reports whether a Roles document names the user.
func (k *docChecker) isUser(name string) bool {
	return k.catalog.Person(name) != name || slices.ContainsFunc(k.catalog.Roles, func(doc *Roles) bool {
		if doc.Spec.Users[name] != nil {
			return true
		}
		for _, role := range doc.Spec.Roles {
			if slices.Contains(role.Users, name) {
				return true
			}
		}
		return false
	})
}

// checkBinding checks an entry of binds, which must be a state, an input or an
// output of a state.
func (k *docChecker) checkBinding(w *Workflow, path, bound string) {
	name, rest, inner := strings.Cut(bound, ".")
	s := w.Spec.States[name]
	switch {
	case name == "run":
		return
	case name == "inputs":
		input, _, _ := strings.Cut(rest, ".")
		if inner && w.Spec.Inputs[input] == nil {
			k.errorAtValue(path, "unknown-input", suggestName(input, sortedKeys(w.Spec.Inputs)), "the workflow has no input %q", input)
		}
		return
	case s == nil:
		k.errorAtValue(path, "unknown-state", suggestName(name, sortedKeys(w.Spec.States)), "cannot bind %s: state %q not found", bound, name)
		return
	}
	b, part, rest := s.resolveBody(rest)
	output, _, _ := strings.Cut(rest, ".")
	before := 0 // path elements between the state and the output name
	if s.Parallel != nil || s.ForEach != nil {
		before = 1
	}
	switch kind := s.Kind(); {
	case kind == "parallel" && inner && b == nil:
		k.errorAtValue(path, "unknown-branch", suggestName(part, sortedKeys(s.Parallel)), "cannot bind %s: state %q has no branch %q", bound, s.Name, part)
	case b == nil || strings.Count(bound, ".") <= before:
	case kind == "wait" && (s.Wait.Event == "" || output != "event"):
		k.errorAtValue(path, "unknown-output", "", "cannot bind %s: state %q has no output %q", bound, s.Name, output)
	case kind == "approval" && output != "approvals" && s.Approval.Inputs[output] == nil:
		k.errorAtValue(path, "unknown-output", suggestName(output, append(sortedKeys(s.Approval.Inputs), "approvals")), "cannot bind %s: state %q has no output %q", bound, s.Name, output)
	case slices.Contains([]string{"wait", "approval"}, kind):
	default:
		outputs, known := k.catalog.ResultsOf(b)
		if known && outputs[output] == "" {
			k.errorAtValue(path, "unknown-output", suggestName(output, sortedKeys(outputs)), "cannot bind %s: %s has no output %q", bound, strings.TrimSuffix(bound, "."+rest), output)
		}
	}
}
