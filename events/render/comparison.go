package render

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
)

// Comparison describes a statistical comparison, such as "0.41% errors against 0.10%
// for the old version (49 of 12,000 requests)".
func Comparison(c events.Comparison) string {
	newer, older := "the new version", "the old version"
	if c.Flag {
		newer, older = "users with the flag", "other users"
	}
	switch {
	case c.Verdict == events.ComparisonNoBaseline:
		return "metric " + c.Metric + " has no old version to compare with"
	case c.Verdict == events.ComparisonTooFew && c.Needed == 0:
		return neededTraffic(c, c.BaselineNeeded, "request", older)
	case c.Verdict == events.ComparisonTooFew && c.Bad > 0:
		return neededTraffic(c, c.Needed, "successful request", newer)
	case c.Verdict == events.ComparisonTooFew:
		return neededTraffic(c, c.Needed, "request", newer)
	}
	text := fmt.Sprintf("%s errors against %s for %s (%s of %s)", Rate(c.Value), Rate(c.Baseline), older, groupDigits(c.Bad), countLarge(c.Total, "request"))
	if c.Compare == "latency" {
		text = fmt.Sprintf("p%d latency of %s against %s for %s (%s)", c.Percentile, Latency(c.Value), Latency(c.Baseline), older, countLarge(c.Total, "request"))
	}
	if c.Metric != c.Compare {
		text = "metric " + c.Metric + " has " + text
	}
	if c.Verdict == events.ComparisonSuspicious {
		text += ", which is probably worse but needs more traffic to confirm"
	}
	return text
}

func neededTraffic(c events.Comparison, n int64, noun, who string) string {
	preposition := " to "
	if c.Flag {
		preposition = " from "
	}
	text := "metric " + c.Metric + " needs " + countLarge(n, "more "+noun) + preposition + who
	if c.NeededMs > 0 {
		text += " (about " + Duration(max(time.Second, (time.Duration(c.NeededMs)*time.Millisecond).Round(time.Second))) + " at the current rate)"
	}
	return text
}

// Rate formats a share from 0 to 1 as a percentage with at least two significant
// digits: "0.41%", "12%".
func Rate(share float64) string { return significant(100*share) + "%" }

// Latency formats a response time in seconds: "4.2ms", "140ms", "1.5s".
func Latency(seconds float64) string {
	if seconds < 0.9995 {
		return significant(1000*seconds) + "ms"
	}
	return significant(seconds) + "s"
}

// significant formats a number with at least two significant digits and no exponent.
func significant(v float64) string {
	decimals := 0
	for limit := 9.95; v != 0 && math.Abs(v) < limit && decimals < 8; limit /= 10 {
		decimals++
	}
	return strconv.FormatFloat(v, 'f', decimals, 64)
}

// countLarge is like Count, with thousands separators.
func countLarge(n int64, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return groupDigits(n) + " " + noun
}

func groupDigits(n int64) string {
	digits := strconv.FormatInt(n, 10)
	var b strings.Builder
	for i, digit := range digits {
		if i > 0 && (len(digits)-i)%3 == 0 {
			b.WriteByte(',')
		}
		b.WriteRune(digit)
	}
	return b.String()
}
