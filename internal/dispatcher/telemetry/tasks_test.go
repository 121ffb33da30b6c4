package telemetry

import (
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
)

func TestTasksAreCountedByTheirPaths(t *testing.T) {
	t.Parallel()
	r := prometheus.NewRegistry()
	m, now := New(r, nil), time.Now()
	for _, change := range []func(*channel.Hop){
		func(h *channel.Hop) { h.Began = &flow.Trail{{Task: "a", Times: 1}, {Task: "a/x", Times: 3}} },
		func(h *channel.Hop) { h.Result = &egress.Result{Status: 500, Err: egress.ErrStatus} },
		func(h *channel.Hop) { h.Result = &egress.Result{Err: flow.ErrAbandoned} },
		func(h *channel.Hop) { h.Halt = flow.RunSleeps },
		func(h *channel.Hop) { h.Leg, h.Stores = channel.ToSpill, true },
		func(h *channel.Hop) { h.Task, h.Halt = "b/x", flow.RunFaulted },
		func(h *channel.Hop) { h.Task, h.Final, h.Result.Err = "b/x", true, errors.New("boom") },
	} {
		h := sampleHop(1)
		h.Start, h.Task = now, "a/x"
		change(h)
		m.Hop(h)
	}
	series := gather(t, r)
	maps.DeleteFunc(series, func(name string, _ float64) bool { return !strings.Contains(name, "task=") })
	wantSeries(t, series, map[string]float64{
		`sidestep_workflow_tasks_total{channel="ch",namespace="ns",task="a"}`:                         1,
		`sidestep_workflow_tasks_total{channel="ch",namespace="ns",task="a/x"}`:                       3,
		`sidestep_workflow_tasks_total{channel="ch",namespace="ns",task="b/x"}`:                       0,
		`sidestep_workflow_call_duration_seconds{channel="ch",code="200",namespace="ns",task="a/x"}`:  1,
		`sidestep_workflow_call_duration_seconds{channel="ch",code="500",namespace="ns",task="a/x"}`:  1,
		`sidestep_workflow_call_duration_seconds{channel="ch",code="none",namespace="ns",task="a/x"}`: 1,
		`sidestep_workflow_faults_total{channel="ch",ending="raised",namespace="ns",task="b/x"}`:      1,
		`sidestep_workflow_faults_total{channel="ch",ending="failed",namespace="ns",task="b/x"}`:      1,
	})
	want := map[string]adminapi.TaskActivity{"a": {Begun: 1}, "a/x": {Begun: 3, Calls: 3, Failed: 1, Took: 3 * time.Millisecond}, "b/x": {Faults: 2}}
	if got, _ := m.Tasks(sampleHop(1).Channel, now); !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	if got, _ := m.Tasks(sampleHop(1).Channel, now.Add(2*time.Minute)); len(got) > 0 {
		t.Errorf("two minutes later: %v", got)
	}
}

func TestEditsMakeNoEndlessLabels(t *testing.T) {
	t.Parallel()
	m, h := New(prometheus.NewRegistry(), nil), sampleHop(1)
	for i := range 2 * maxTasks {
		h.Task = fmt.Sprint("task", i)
		m.Hop(h)
	}
	if got, _ := m.Tasks(h.Channel, h.Start); len(got) != maxTasks+1 || got[otherTask].Calls != maxTasks {
		t.Errorf("got %d labels, and %d calls of others", len(got), got[otherTask].Calls)
	}
}

func TestAWaitForAPlaceIsNoCall(t *testing.T) {
	t.Parallel()
	r := prometheus.NewRegistry()
	m, h := New(r, nil), sampleHop(1)
	h.Task, h.Began = "a", &flow.Trail{{Task: "a", Times: 1}}
	h.Result = &egress.Result{Err: egress.ErrNoPlace, Busy: true, Waited: egress.PlaceWait}
	m.Hop(h)
	for name := range gather(t, r) {
		if strings.Contains(name, "code=") {
			t.Errorf("it counts for %s", name)
		}
	}
	if got, _ := m.Tasks(h.Channel, h.Start); got["a"] != (adminapi.TaskActivity{Begun: 1}) {
		t.Errorf("got %+v", got)
	}
}
