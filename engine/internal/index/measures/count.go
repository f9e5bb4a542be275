package measures

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/penstock-cd/penstock/events"
)

// minSamples is the number of values below which a median or rate is not
// meaningful.
const minSamples = 5

// Place describes an environment as it is shown to users.
type Place struct {
	Name       string
	Service    string // the environment's name if it has no service label
	Stage      string
	Production bool
	labelled   bool
}

// Labels of environments.
const (
	serviceLabel = "service"
	stageLabel   = "stage"
	tierLabel    = "tier"
)

var (
	productionWords = []string{"production", "prod", "live"}
	// nonProductionWords indicate that a name such as "pre-prod" is not production, even
	// though it contains a production word.
	nonProductionWords = []string{"pre", "non", "not", "test", "testing", "preview", "staging", "stage", "dev", "development",
		"qa", "uat", "sandbox", "copy", "clone", "like"}
)

// isProductionName reports whether a name has a production word, and no
// non-production word directly before or anywhere after the last one.
func isProductionName(name string) bool {
	words := strings.FieldsFunc(strings.ToLower(name), func(r rune) bool { return strings.ContainsRune("-_./ ", r) })
	for i, word := range slices.Backward(words) {
		if slices.Contains(productionWords, word) {
			return !slices.ContainsFunc(words[max(0, i-1):], func(w string) bool { return slices.Contains(nonProductionWords, w) })
		}
	}
	return false
}

// PlaceOf describes an environment by its labels. The whole value of the stage label
// decides whether the environment is production. Without that label, the
// environment's name decides.
func PlaceOf(name string, labels map[string]string) Place {
	p := Place{Name: name, Service: labels[serviceLabel], Stage: cmp.Or(labels[stageLabel], labels[tierLabel])}
	p.Production = slices.Contains(productionWords, strings.ToLower(p.Stage)) || p.Stage == "" && isProductionName(name)
	p.labelled = p.Service != ""
	p.Service = cmp.Or(p.Service, name)
	return p
}

// Query selects what to count.
type Query struct {
	From, To             time.Time
	Zone                 *time.Location
	ByWeek               bool
	OnlyTotalByWeek      bool             // with ByWeek, services and environments have no weeks
	Places               map[string]Place // keyed by the environment name that runs use
	Environment, Service string           // optional filters; Environment is the name that runs use
	Reads                func(workflow string) bool
}

// History holds runs and the outcomes of their deployments, which do not depend on a
// query. It is safe for concurrent use.
type History struct {
	runs        []Run
	deployments func() []*judged
	runsByID    func() map[string]*Run
}

// NewHistory returns the history of runs, which must not be modified afterward.
func NewHistory(runs []Run) *History {
	indexRuns := func() map[string]*Run {
		byID := make(map[string]*Run, len(runs))
		for i := range runs {
			byID[runs[i].ID] = &runs[i]
		}
		return byID
	}
	return &History{runs, sync.OnceValue(func() []*judged { return judge(runs) }), sync.OnceValue(indexRuns)}
}

// Count computes the metrics for a period.
func (h *History) Count(q Query) events.Measures {
	q.adjustStart(h.runs)
	out := events.Measures{From: q.From.UTC(), To: q.To.UTC(), Zone: q.Zone.String(), Services: []events.Measure{}, Environments: []events.Measure{},
		Time: []events.TimeSpent{}, Waits: []events.Wait{}}
	asked := q.selectedEnvironments()
	total := q.totalEnvironments(asked)
	in := make(map[string][]*judged, len(asked))
	for _, id := range asked {
		in[id] = nil
	}
	for _, d := range h.deployments() {
		_, selected := in[d.Environment]
		switch at := time.UnixMilli(d.at()); {
		case !selected, at.Before(q.From), !at.Before(q.To):
		case !q.Reads(d.run.Workflow):
			out.Hidden++
		default:
			in[d.Environment] = append(in[d.Environment], d)
		}
	}
	rowsByWeek := q.ByWeek && !q.OnlyTotalByWeek
	out.Environments = slices.Grow(out.Environments, len(asked))
	for _, id := range asked {
		p := q.Places[id]
		m := q.measure(in[id], rowsByWeek)
		m.Environment, m.Stage, m.Production = p.Name, p.Stage, p.Production
		if p.labelled {
			m.Service = p.Service
		}
		out.Environments = append(out.Environments, m)
	}
	services := map[string][]string{}
	for _, id := range total {
		services[q.Places[id].Service] = append(services[q.Places[id].Service], id)
	}
	for _, name := range slices.Sorted(maps.Keys(services)) {
		m := q.measure(mergeDeployments(in, services[name]), rowsByWeek)
		m.Service = name
		out.Services = append(out.Services, m)
	}
	all := mergeDeployments(in, total)
	out.Total = q.measure(all, q.ByWeek)
	q.addTimeBreakdown(h, all, &out)
	return out
}

// adjustStart moves the start of the period up to the first run, and then back to
// Monday if counting by week.
func (q *Query) adjustStart(runs []Run) {
	if len(runs) > 0 {
		first := slices.MinFunc(runs, func(a, b Run) int { return cmp.Compare(a.Started, b.Started) }).Started
		if t := time.UnixMilli(first); t.After(q.From) && t.Before(q.To) {
			q.From = t
		}
	}
	if q.ByWeek {
		q.From = monday(q.From, q.Zone)
	}
}

// selectedEnvironments returns the environments that match the query, production
// first.
func (q *Query) selectedEnvironments() []string {
	var list []string
	for id, p := range q.Places {
		if (q.Environment == "" || id == q.Environment) && (q.Service == "" || p.Service == q.Service) {
			list = append(list, id)
		}
	}
	slices.SortFunc(list, func(a, b string) int {
		p, o := q.Places[a], q.Places[b]
		if p.Production != o.Production {
			if p.Production {
				return -1
			}
			return 1
		}
		return cmp.Or(cmp.Compare(p.Service, o.Service), cmp.Compare(p.Name, o.Name))
	})
	return list
}

// totalEnvironments returns the environments included in the total: the requested
// one, or else those in production. If none is in production, all are included.
func (q *Query) totalEnvironments(asked []string) []string {
	production := slices.DeleteFunc(slices.Clone(asked), func(id string) bool { return !q.Places[id].Production })
	if q.Environment != "" || len(production) == 0 {
		return asked
	}
	return production
}

// mergeDeployments combines the deployments of several environments. A version
// that one run deployed to several of them counts as one deployment, which
// completes with the last and fails if any fails.
func mergeDeployments(in map[string][]*judged, places []string) (list []*judged) {
	if len(places) == 1 {
		return in[places[0]]
	}
	type brought struct {
		run      *Run
		artifact string
		nth      int
		served   bool
	}
	size := 0
	for _, id := range places {
		size += len(in[id])
	}
	positions := make(map[brought]int, size) // in list
	for _, id := range places {
		for _, d := range in[id] {
			k := brought{d.run, d.version, d.nth, d.Served > 0}
			i, known := positions[k]
			if !known {
				positions[k], list = len(list), append(list, d)
				continue
			}
			j := new(*list[i]) // the history is shared between queries
			list[i] = j
			if d.at() > j.at() {
				j.Live, j.Served = d.Live, d.Served
			}
			j.leads, j.untimed = mergeLeadTimes(j.leads, d.leads), max(j.untimed, d.untimed)
			j.Failed, j.rework, j.recovery = j.Failed || d.Failed, j.rework || d.rework, max(j.recovery, d.recovery)
		}
	}
	return list
}

// measure computes the metrics of deployments for the period and, if weekly, for each
// week.
func (q *Query) measure(list []*judged, weekly bool) events.Measure {
	m := computeMetrics(list, q.To.Sub(q.From))
	if !weekly {
		return m
	}
	byWeek := map[[2]int][]*judged{}
	for _, d := range list {
		w := isoWeek(time.UnixMilli(d.at()).In(q.Zone))
		byWeek[w] = append(byWeek[w], d)
	}
	for at := q.From; at.Before(q.To); at = at.AddDate(0, 0, 7) {
		w := computeMetrics(byWeek[isoWeek(at)], 0)
		w.Week, w.Begins = week(at), new(at.UTC())
		m.Weeks = append(m.Weeks, w)
	}
	return m
}

// isoWeek returns the year and number of the week that contains t.
func isoWeek(t time.Time) [2]int {
	year, n := t.ISOWeek()
	return [2]int{year, n}
}

// week returns the name of the ISO week that contains t.
func week(t time.Time) string {
	year, n := t.ISOWeek()
	return fmt.Sprintf("%d-W%02d", year, n)
}

// monday returns the start of the week that contains t.
func monday(t time.Time, zone *time.Location) time.Time {
	t = t.In(zone)
	return time.Date(t.Year(), t.Month(), t.Day()-(int(t.Weekday())+6)%7, 0, 0, 0, 0, zone)
}

// computeMetrics computes the metrics of deployments in a period. A period of 0
// means one week.
func computeMetrics(list []*judged, period time.Duration) (m events.Measure) {
	var leads, recoveries []int64
	for _, d := range list {
		if d.Served == 0 {
			m.NeverLive++
			continue
		}
		m.Deployments++
		m.UntimedCommits += d.untimed
		for _, lead := range d.leads {
			leads = append(leads, lead.ms)
			if lead.fromStart {
				m.FromStart++
			}
		}
		if d.Failed {
			m.Failed++
		}
		if d.recovery >= 0 {
			recoveries = append(recoveries, d.recovery)
		}
		if d.rework {
			m.Rework++
		}
	}
	const oneWeek = 7 * 24 * time.Hour
	m.PerWeek = rate(float64(m.Deployments), float64(max(period, oneWeek))/float64(oneWeek))
	m.FailRate, m.ReworkRate = rate(float64(m.Failed), float64(m.Deployments)), rate(float64(m.Rework), float64(m.Deployments))
	m.LeadTime, m.Recovery, m.Few = span(leads), span(recoveries), m.Deployments < minSamples
	return m
}

// rate returns part/whole rounded to three decimal places, or 0 if whole is 0.
func rate(part, whole float64) float64 {
	if whole == 0 {
		return 0
	}
	return math.Round(part/whole*1000) / 1000
}

// span returns the median and p90 of durations given in milliseconds.
func span(ms []int64) events.Span {
	n := len(ms)
	if n == 0 {
		return events.Span{}
	}
	slices.Sort(ms)
	median := (ms[(n-1)/2] + ms[n/2]) / 2
	slow := ms[(9*n+9)/10-1]
	return events.Span{Of: n, Median: seconds(median), Slow: seconds(slow), Few: n < minSamples}
}

func seconds(ms int64) int64 { return (ms + 500) / 1000 }
