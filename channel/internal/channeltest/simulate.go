package channeltest

import (
	"fmt"
	"os"
	"runtime"
	"strconv"
	"testing"
	"testing/synctest"
)

// DaysOfTicks is the skip message of tests that are too slow for -short or -race.
const DaysOfTicks = "its simulated days are millions of ticks: hack/test-without-race runs it"

// LargeData is the skip message of tests that move too much data for -race.
const LargeData = "it moves over 100 MB: hack/test-without-race runs it"

// Simulate runs the given function in simulated time, once for each of n seeds. SIDESTEP_SEEDS overrides n, and SIDESTEP_SEED
// selects a single seed.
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
		// Use fewer seeds to keep "make test" quick: the race detector is twenty times slower. hack/test-without-race runs them all.
		n = max(n/5, min(n, 8))
	}
	n = number("SIDESTEP_SEEDS", n)
	workers := uint64(runtime.GOMAXPROCS(0))
	for worker := range workers {
		t.Run(fmt.Sprint("every ", workers, " from ", worker), func(t *testing.T) {
			t.Parallel()
			for seed := worker; seed < n && !t.Failed(); seed += workers {
				// Each seed is a subtest, so that -v and the test timeout name a seed that hangs.
				Bubble(t, fmt.Sprint("seed ", seed), func(t *testing.T) { history(t, seed) })
			}
		})
	}
}

// Faults selects the faults that a simulation injects in addition to failing steps.
type Faults uint8

const (
	AllFaults   Faults = iota // like CrashFaults, and single backend operations fail too
	CrashFaults               // processes die, and the backend has outages
	NoFaults                  // only steps fail
)

func Bubble(t *testing.T, name string, f func(t *testing.T)) {
	t.Helper()
	t.Run(name, func(t *testing.T) { synctest.Test(t, f) })
}

// PayloadSeeds returns the number of seeds for simulations with payloads, which are slower than the others.
func PayloadSeeds() uint64 {
	if os.Getenv("SIDESTEP_LONG") == "1" {
		return 1000
	}
	return 20
}
