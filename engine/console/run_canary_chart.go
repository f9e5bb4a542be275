package console

import (
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events/render"
)

// The plot area within the chart's 360 by 132 box.
const (
	plotLeft, plotRight = 44.0, 354.0
	plotTop, plotBottom = 8.0, 114.0
)

// lineChart is the SVG geometry of a metric.
type lineChart struct {
	Line, Old, Band, Limit string // SVG paths
	Points                 []chartPoint
	XTicks, YTicks         []chartTick
	Left, Right            float64
}

// HasFailures reports whether the chart marks a sample as failed.
func (c lineChart) HasFailures() bool {
	return slices.ContainsFunc(c.Points, func(p chartPoint) bool { return p.Bad })
}

type chartPoint struct {
	X, Y float64
	Bad  bool
}

// chartTick is a label at a coordinate of an axis.
type chartTick struct{ At, Label, Anchor string }

// thresholdPattern matches a rule that compares a sample's value with a constant.
var thresholdPattern = regexp.MustCompile(`^\s*value\s*[<>]=?\s*([0-9.]+)\s*$`)

// Chart plots the samples over time. The y-axis starts at 0 unless a value is
// negative.
func (m *canaryMetric) Chart() lineChart {
	c := lineChart{Left: plotLeft, Right: plotRight}
	var limit *float64
	if match := thresholdPattern.FindStringSubmatch(m.Pass); match != nil {
		limit = parseFiniteFloat(match[1])
	}
	low, high, step := m.axisRange(limit)
	first := m.Samples[0].At
	lasted := m.Samples[len(m.Samples)-1].At.Sub(first)
	y := func(v float64) float64 { return plotBottom - (plotBottom-plotTop)*(min(v, high)-low)/(high-low) }
	for i := range int(math.Round((high-low)/step)) + 1 {
		v := low + float64(i)*step
		c.YTicks = append(c.YTicks, chartTick{At: coordinate(y(v)), Label: m.format()(v)})
	}
	c.XTicks = []chartTick{{coordinate(plotLeft), "first sample", "start"}}
	if lasted >= time.Second {
		c.XTicks = append(c.XTicks, chartTick{coordinate((plotLeft + plotRight) / 2), "+" + render.Duration(lasted/2), "middle"},
			chartTick{coordinate(plotRight), "+" + render.Duration(lasted), "end"})
	}
	if limit != nil {
		c.Limit = svgPath([]chartPoint{{X: plotLeft, Y: y(*limit)}, {X: plotRight, Y: y(*limit)}})
	}
	var old, upper, lower []chartPoint
	for _, s := range thinSamples(m.Samples) {
		x := plotLeft + (plotRight-plotLeft)*float64(s.At.Sub(first))/float64(max(lasted, 1))
		if s.Baseline != nil {
			old = append(old, chartPoint{X: x, Y: y(*s.Baseline)})
		}
		if s.Value != nil {
			c.Points = append(c.Points, chartPoint{x, y(*s.Value), s.Failed()})
		}
		if s.Low != nil && s.High != nil {
			upper, lower = append(upper, chartPoint{X: x, Y: y(*s.High)}), append(lower, chartPoint{X: x, Y: y(*s.Low)})
		}
	}
	slices.Reverse(lower)
	c.Line, c.Old, c.Band = svgPath(c.Points), svgPath(old), svgPath(append(upper, lower...))
	return c
}

// maxChartPoints is how many samples a chart draws.
const maxChartPoints = 120

// thinSamples returns at most maxChartPoints samples. Each stands for a few adjacent
// ones, and is the last of them that failed, or else the last.
func thinSamples(all []metricSample) (kept []metricSample) {
	for group := range slices.Chunk(all, (len(all)+maxChartPoints-1)/maxChartPoints) {
		chosen := group[len(group)-1]
		for _, s := range group {
			if s.Failed() {
				chosen = s
			}
		}
		kept = append(kept, chosen)
	}
	return kept
}

// axisRange returns round limits for the y-axis, and the distance between its ticks. It
// includes only the latest confidence interval, because the first ones are very wide.
func (m *canaryMetric) axisRange(limit *float64) (low, high, step float64) {
	values := []*float64{limit, m.Samples[len(m.Samples)-1].High}
	for _, s := range m.Samples {
		values = append(values, s.Value, s.Baseline)
	}
	for _, v := range values {
		if v != nil {
			low, high = min(low, max(*v, -math.MaxFloat32)), max(high, min(*v, math.MaxFloat32))
		}
	}
	if high-low < math.SmallestNonzeroFloat32 {
		low, high = 0, 1
	}
	step = math.Pow(10, math.Floor(math.Log10((high-low)/4)))
	for _, factor := range []float64{1, 2, 5, 10} {
		if (high-low)/(step*factor) <= 4 || factor == 10 {
			step *= factor
			break
		}
	}
	return math.Floor(low/step) * step, math.Ceil(high/step) * step, step
}

func coordinate(v float64) string { return strconv.FormatFloat(v, 'f', 1, 64) }

// svgPath returns the path that connects the points.
func svgPath(points []chartPoint) string {
	var path strings.Builder
	for i, p := range points {
		fmt.Fprintf(&path, "%c%.1f %.1f", "ML"[min(i, 1)], p.X, p.Y)
	}
	return path.String()
}
