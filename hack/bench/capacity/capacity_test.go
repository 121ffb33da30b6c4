package main

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/hack/bench/internal/machine"
	"github.com/sidestep-dev/sidestep/hack/bench/internal/process"
)

// TestMain lets the test binary also run as the child NATS server.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == childArg {
		exit(serveStore(os.Args[2:]))
	}
	os.Exit(m.Run())
}

func TestAnEventCostsDispatcherAndBrokerSomething(t *testing.T) {
	t.Parallel()
	o := options{rounds: 1, warm: 100 * time.Millisecond, load: 500 * time.Millisecond, program: t.TempDir() + "/dispatcher"}
	if err := process.BuildDispatcher(t.Context(), o.program); err != nil {
		t.Fatal(err)
	}
	m := make(measured)
	if err := measure(t.Context(), o, onNATS, t.TempDir()+"/run", m); err != nil {
		t.Fatal(err)
	}
	if len(m) != len(modes)*len(counts)*len(sizes) {
		t.Errorf("%d kinds of events were measured", len(m))
	}
	for k, costs := range m {
		if c := costs[0]; len(costs) != 1 || !(c.dispatcher > 0 && c.broker > 0 && c.rate > 0) {
			t.Errorf("%v costs %v", k, costs)
		}
	}
	text := m.report(o, machine.Machine{Cores: 2}, 0)
	if n := strings.Count(text, "\n| nats |"); n != len(m) {
		t.Errorf("the report has %d rows for %d kinds:\n%s", n, len(m), text)
	}
}
