package compare

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

func (d *differ) diffChannel(a, b *workflows.Channel) {
	d.diffField("url", a.Spec.URL, b.Spec.URL, neverWeakens)
	d.diffField("chat", describeChat(a.Spec.Chat), describeChat(b.Spec.Chat), neverWeakens)
	d.diffDataMap("template", a.Spec.Templates, b.Spec.Templates)
	d.diffSet(describeEach(a.Spec.About, describeInterest), describeEach(b.Spec.About, describeInterest), neutralFormat("subscribes to %s"), neutralFormat("no longer subscribes to %s"))
	d.diffSet(describeEach(a.Spec.Quiet, describeQuietHours), describeEach(b.Spec.Quiet, describeQuietHours), neutralFormat("messages are held %s"), neutralFormat("messages are no longer held %s"))
	d.diffField("digest", describeDigest(a.Spec.Digest), describeDigest(b.Spec.Digest), neverWeakens)
}

func describeEach[T any](list []T, describe func(T) string) (all []string) {
	for _, one := range list {
		all = append(all, describe(one))
	}
	return all
}

func describeChat(c *workflows.Chat) string {
	if c == nil {
		return ""
	}
	return c.To + " in " + c.Through()
}

// describeInterest describes which runs and events a channel subscribes to.
func describeInterest(i *workflows.Interest) string {
	text := "all runs"
	if len(i.Workflows) > 0 {
		text = "runs of " + render.And(i.Workflows)
	}
	if len(i.Environments) > 0 {
		text += " in " + render.And(i.Environments)
	}
	var labels []string
	for _, key := range slices.Sorted(maps.Keys(i.Labels)) {
		labels = append(labels, key+": "+i.Labels[key])
	}
	if len(labels) > 0 {
		text += " with the labels " + render.And(labels)
	}
	var when []string
	if len(i.Outcomes) > 0 {
		when = append(when, "they end as "+strings.Join(i.Outcomes, " or "))
	}
	if i.Waiting > 0 {
		when = append(when, "an approval has been pending for "+i.Waiting.String())
	}
	if len(when) > 0 {
		text += ", when " + strings.Join(when, " or ")
	}
	if i.Urgent {
		text += ", marked urgent"
	}
	return text
}

func describeQuietHours(q *workflows.Quiet) string {
	return fmt.Sprintf("from %s to %s %s%s", cmp.Or(q.From, "00:00"), cmp.Or(q.To, "24:00"), cmp.Or(q.Timezone, "UTC"), describeDays(q.Days))
}

func describeDigest(d *workflows.Digest) string {
	if d == nil {
		return ""
	}
	return fmt.Sprintf("at %s %s%s", d.At, cmp.Or(d.Timezone, "UTC"), describeDays(d.Days))
}

func describeDays(days []string) string {
	if len(days) == 0 {
		return ""
	}
	return " on " + render.And(days)
}
