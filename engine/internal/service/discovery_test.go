package service

import (
	"errors"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

func TestInstanceCache_KeepsLastReportWhileWorkerIsDown(t *testing.T) {
	var c instanceCache
	<-c.refresh("shop", func() ([]events.InstanceAddress, error) { return []events.InstanceAddress{{Run: "r1"}}, nil })
	timeout := make(chan struct{})
	slow := c.refresh("shop", func() ([]events.InstanceAddress, error) { <-timeout; return nil, errors.New("timeout") })
	if c.refresh("shop", nil) != slow {
		t.Error("a second query started while one was in progress")
	}
	close(timeout)
	<-slow
	if len(c.last("shop")) != 1 {
		t.Error("a failed query dropped the instances")
	}
	<-c.refresh("shop", func() ([]events.InstanceAddress, error) { return nil, nil })
	if len(c.last("shop")) != 0 {
		t.Error("an empty report did not replace the instances")
	}
}
