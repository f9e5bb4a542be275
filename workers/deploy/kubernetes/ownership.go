package kubernetes

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workers/deploy"
)

// Labels and annotations of deployed objects.
const (
	labelEnvironment = "penstock.environment" // lets users select an environment's objects
	labelRole        = "penstock.role"
	labelTrack       = "penstock.track" // on pods: trackLive or trackNext

	annotationInstallation = "penstock.installation"
	annotationEnvironment  = "penstock.environment"
	annotationRun          = "penstock.run"
	annotationFence        = "penstock.fence"

	trackLive = "live"
	trackNext = "next"
)

var invalidLabelChars = regexp.MustCompile(`[^A-Za-z0-9_.-]+`)

// labelValue converts text to a valid label value.
func labelValue(text string) string {
	text = invalidLabelChars.ReplaceAllString(text, "-")
	return strings.Trim(render.TruncateBytes(text, 63), "-_.")
}

// setOwnership annotates an object with its owning environment, and the run and
// fence that applied it.
func (s envScope) setOwnership(o *object, run string, fence events.Fence) {
	setField(o.Object, labelValue(s.environment), "metadata", "labels", labelEnvironment)
	setAnnotation(o, annotationInstallation, s.installation)
	setAnnotation(o, annotationEnvironment, s.environment)
	setAnnotation(o, annotationRun, run)
	setAnnotation(o, annotationFence, formatFence(fence))
}

func formatFence(fence events.Fence) string { return fmt.Sprintf("%d.%d", fence.Grant, fence.Version) }

const codeOwnedByOthers = "owned_by_others"

// isManaged reports whether any environment owns an object.
func isManaged(o *object) bool { return o.GetAnnotations()[annotationInstallation] != "" }

// ownsObject reports whether this environment owns an object.
func (s envScope) ownsObject(o *object) bool {
	annotations := o.GetAnnotations()
	return annotations[annotationInstallation] == s.installation && annotations[annotationEnvironment] == s.environment
}

// checkOwnership returns an error if an object belongs to another environment or was
// written with a newer fence.
func (s envScope) checkOwnership(o *object, fence events.Fence) error {
	if !isManaged(o) {
		return nil
	}
	if !s.ownsObject(o) {
		whose := fmt.Sprintf("environment %q", o.GetAnnotations()[annotationEnvironment])
		if o.GetAnnotations()[annotationInstallation] != s.installation {
			whose += " of another Penstock installation"
		}
		at := strings.ToLower(o.GetKind()) + "/" + o.GetName()
		if o.GetNamespace() != "" {
			at = "-n " + o.GetNamespace() + " " + at
		}
		return &deploy.Failure{Code: codeOwnedByOthers, Message: fmt.Sprintf("%s belongs to %s; use another name or namespace, or remove it from that environment; to take it over, run: kubectl annotate %s %s-", keyOf(o), whose, at, annotationInstallation)}
	}
	var has events.Fence
	fmt.Sscanf(o.GetAnnotations()[annotationFence], "%d.%d", &has.Grant, &has.Version)
	if fence.Before(has) {
		return errStale
	}
	return nil
}
