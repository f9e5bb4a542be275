package console

import (
	"fmt"
	"slices"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

// approvalFact is one line of information about the change to approve, such as its
// test results.
type approvalFact struct{ Icon, Class, Text string }

func goodFact(text string) approvalFact    { return approvalFact{"check", "good", text} }
func warningFact(text string) approvalFact { return approvalFact{"warn", "bad", text} }

// needsAttention reports whether the fact rules out approving without a review.
func (f approvalFact) needsAttention() bool { return f.Class == "bad" }

// Facts summarizes the evidence, apart from its warnings.
func (p *resultsPanel) Facts() []approvalFact {
	facts := p.commitFacts()
	if len(p.Tests) > 0 {
		passed, failed := 0, 0
		for _, t := range p.Tests {
			passed, failed = passed+t.Passed, failed+t.Failed
		}
		facts = append(facts, testFact(passed, failed))
	}
	return slices.Concat(facts, p.ScanFacts(), p.deploymentFacts())
}

func (p *resultsPanel) commitFacts() (facts []approvalFact) {
	var largest commitRange
	var older, unknown []string
	for _, r := range p.Ranges {
		if r.Back {
			older = append(older, r.Environments...)
		} else if r.Count() == 0 && r.Deployed != "" && r.Deployed != r.Commit {
			unknown = append(unknown, shortID(r.Deployed)+" in "+r.Where())
		} else if r.Count() > largest.Count() {
			largest = r
		}
	}
	var authors []string
	for _, c := range largest.Commits {
		if !slices.Contains(authors, c.Author) {
			authors = append(authors, c.Author)
		}
	}
	if len(authors) > 0 {
		text := render.Count(largest.Count(), "commit") + " by " + render.And(render.Limit(authors, 4))
		if largest.Total == 0 && !largest.Complete || len(unknown) > 0 {
			text = "at least " + text
		}
		facts = append(facts, approvalFact{Icon: "commit", Text: text})
	}
	if len(unknown) > 0 {
		facts = append(facts, warningFact("unknown commits since the live version, "+render.And(render.Limit(unknown, 3))))
	}
	if len(older) > 0 {
		facts = append(facts, warningFact("rolls back "+render.And(render.Limit(older, 3))+" to an earlier commit"))
	}
	return facts
}

func testFact(passed, failed int) approvalFact {
	if failed > 0 || passed == 0 {
		return warningFact(render.Tests(passed, failed))
	}
	return goodFact(render.Tests(passed, failed))
}

// ScanFacts summarizes the high and critical findings. The result is a check mark only
// if the evidence is complete and none of them is new.
func (p *resultsPanel) ScanFacts() (facts []approvalFact) {
	severe, byStatus := 0, map[string]int{}
	checked, truncated, otherScanner := false, false, false
	for _, s := range p.Scans {
		severe += s.Critical + s.High
		checked, truncated, otherScanner = checked || s.Checked, truncated || len(s.Findings) < s.Total, otherScanner || s.Unknown == events.ScanOtherScanner
		for _, f := range s.Findings {
			if isSevere(f) {
				byStatus[f.Status]++
			}
		}
	}
	const noun = "high-severity finding"
	fresh, live := byStatus[events.FindingNew], byStatus[events.FindingLive]
	if fresh > 0 {
		facts = append(facts, warningFact(render.Count(fresh, "new "+noun)))
	}
	if unknown := severe - fresh - live; unknown > 0 && len(p.Environments) == 0 {
		facts = append(facts, warningFact(render.Count(unknown, noun)))
	} else if unknown > 0 {
		facts = append(facts, warningFact(render.Count(unknown, noun)+" that may be new"))
	}
	if truncated {
		facts = append(facts, warningFact("the list of findings is incomplete"))
	}
	if otherScanner {
		facts = append(facts, warningFact(render.UnknownComparison(events.ScanOtherScanner)))
	}
	if len(p.Scans) > 0 && !checked && len(p.Warnings) == 0 {
		facts = append(facts, warningFact("vulnerabilities were not checked"))
	}
	switch text := fmt.Sprintf("%s already live in %s", render.Count(live, noun), p.Compared()); {
	case len(p.Scans) == 0:
	case live > 0:
		facts = append(facts, approvalFact{Icon: "flow", Text: text})
	case len(facts)+len(p.Warnings) == 0:
		facts = append(facts, goodFact("no high-severity findings"))
	}
	return facts
}

func (p *resultsPanel) deploymentFacts() (facts []approvalFact) {
	var live, problems []string
	for _, d := range p.Deployments {
		switch b := newDeploymentRow(d).Badge; b.Class {
		case "good":
			live = append(live, d.Environment)
		case "bad", "people":
			problems = append(problems, d.Environment)
		}
	}
	if len(problems) > 0 {
		facts = append(facts, warningFact("had problems in "+render.And(render.Limit(slices.Compact(problems), 3))))
	}
	if live = slices.DeleteFunc(live, func(name string) bool { return slices.Contains(problems, name) }); len(live) > 0 {
		facts = append(facts, goodFact("live in "+render.And(render.Limit(slices.Compact(live), 3))))
	}
	return facts
}

// approvalFacts returns the warnings and the summary that an approver sees before
// deciding.
func approvalFacts(w *events.WaitReason, results *resultsPanel) (facts []approvalFact) {
	facts = results.Facts()
	for _, p := range w.Plans[:min(len(w.Plans), maxPlanFacts)] {
		if facts = append(facts, approvalFact{Icon: "commit", Text: render.Plan(p)}); p.Deleted > 0 {
			facts[len(facts)-1] = warningFact(render.Plan(p))
		}
	}
	for _, warning := range slices.Concat(w.Warnings, results.Warnings) {
		if f := warningFact(warning); !slices.Contains(facts, f) {
			facts = append(facts, f)
		}
	}
	return facts
}

// Signatures describes the signatures and attestations of the run's artifacts. Only those
// of a trusted signer get a check mark.
func (b runBody) Signatures() (facts []approvalFact) {
	all := b.Run.Signatures
	for _, s := range all[:min(len(all), maxListedItems)] {
		text := render.Sentence(s.Summary)
		if s.Problem == "" && len(s.Signers) > 0 {
			facts = append(facts, goodFact(text))
		} else {
			facts = append(facts, approvalFact{"warn", "people", text})
		}
	}
	if more := len(all) - len(facts); more > 0 {
		facts = append(facts, approvalFact{Icon: "list", Text: countWithVerb(more, "more signature is", "more signatures are") + " not shown."})
	}
	if len(all) == 0 && len(b.Results.Environments) > 0 && b.Approval.Open {
		facts = append(facts, approvalFact{Icon: "slash", Text: "This run has not made or verified any signatures."})
	}
	return facts
}

// maxPlanFacts limits the summaries of plans, because a forEach can have many.
const maxPlanFacts = 3
