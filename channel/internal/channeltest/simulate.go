package channeltest

import (
	"fmt"
	"os"
	"runtime"
	"strconv"
	"testing"
	"testing/synctest"
)

// DaysOfTicks is why a test is skipped with -short or -race.
const DaysOfTicks = "its simulated days are millions of ticks: hack/test-without-race runs it"

// Simulate runs n histories, or what the environment says.
func Simulate(t *testing.T, n uint64, history func(t *testing.T, seed uint64)) {
	t.Helper()
	number := func(name string, otherwise uint64) uint64 {
		v := os.Getenv(name)
		if v == "" {
			return otherwise
		}
		n, err := strconv.ParseUint(v, 10, 64)
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	if os.Getenv("SIDESTEP_SEED") != "" {
		seed := number("SIDESTEP_SEED", 0)
		synctest.Test(t, func(t *testing.T) { history(t, seed) })
		return
	}
	if RaceEnabled || os.Getenv("SIDESTEP_FEW_SEEDS") != "" {
		// The race detector makes a history twenty times as slow, and "make test" has to be quick. hack/test-without-race runs the rest.
		n = max(n/5, min(n, 8))
	}
	n = number("SIDESTEP_SEEDS", n)
	workers := uint64(runtime.GOMAXPROCS(0))
	for worker := range workers {
		t.Run(fmt.Sprint("every ", workers, " from ", worker), func(t *testing.T) {
			t.Parallel()
			for seed := worker; seed < n && !t.Failed(); seed += workers {
				// As a subtest, a history that never ends is named by -v and by the timeout.
				Bubble(t, fmt.Sprint("seed ", seed), func(t *testing.T) { history(t, seed) })
			}
		})
	}
}

// Faults says what may go wrong besides the steps.
type Faults uint8

const (
	AllFaults Faults = iota // everything
	crashes                 // processes die, and the backend is away
	NoFaults                // nothing
)

func Bubble(t *testing.T, name string, f func(t *testing.T)) {
	t.Helper()
	t.Run(name, func(t *testing.T) { synctest.Test(t, f) })
}

// PayloadSeeds are those of a run: they take longer than those without payloads.
func PayloadSeeds() uint64 {
	if os.Getenv("SIDESTEP_LONG") == "1" {
		return 1000
	}
	return 20
}
