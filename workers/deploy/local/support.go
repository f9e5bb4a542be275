package local

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"

	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
)

// newerSettings returns the settings that supervisors of earlier releases lack, and
// whether r uses each.
func newerSettings(r deploy.Request) map[string]bool {
	_, c, _ := parseRequest(r) // deployAt has validated it
	set := c.Settings.Over(r.With)
	return map[string]bool{
		"healthHeaders":  len(set.HealthHeaders) > 0,
		"healthInterval": set.HealthInterval != 0,
		"healthStatus":   set.HealthStatus != 0,
		"init":           r.Options["init"] != nil,
		"run tasks":      r.Once != nil,
		"stopTimeout":    c.StopTimeout != 0,
		"workers":        len(set.Workers) > 0,
	}
}

// checkSupport rejects a supervisor that lacks a setting of the request. It would
// ignore the setting, or fail in the middle of the deployment.
func (v *taskSession) checkSupport(ctx context.Context, c *client) error {
	used := newerSettings(v.request)
	maps.DeleteFunc(used, func(_ string, isUsed bool) bool { return !isUsed })
	if len(used) == 0 || v.request.Removes() {
		return nil
	}
	var supported []string
	err := c.call(ctx, http.MethodGet, "/v1/settings", nil, &supported)
	if r, ok := errors.AsType[*statusError](err); err != nil && (!ok || r.status != http.StatusNotFound) {
		return err
	}
	for _, name := range supported {
		delete(used, name)
	}
	if len(used) == 0 {
		return nil
	}
	return &unsentError{markUndone(workers.Fail("supervisor_outdated", fmt.Sprintf("the supervisor of environment %s is older than this worker and does not support %s; "+
		"update the target's supervisor image if it has one, and deploy again",
		v.request.Environment, render.And(slices.Sorted(maps.Keys(used)))), false))}
}
