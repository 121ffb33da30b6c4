package workflows

import (
	"strconv"
	"testing"
)

// spread simulates a workflow that starts itself, and returns the total number of runs. Each run starts the given number of new
// runs. The depth is capped, so that the test ends even if the limit under test does not work.
func spread(t *testing.T, starts int, counter func() *breadthCounter) (runs int) {
	for depth, level := 0, 1; level > 0 && depth < alwaysCountedDepth+4; depth++ {
		c, next := counter(), 0
		for range level {
			runs++
			for n := 0; n < starts && c.mayStart(runFamily{"ns", "e", "w"}, strconv.Itoa(runs), depth); n++ {
				next++
			}
		}
		if level = next; level > 10*MaxBreadth {
			t.Fatalf("%d runs at depth %d", level, depth)
		}
	}
	return runs
}

func TestAWorkflowThatStartsItselfSeveralTimesComesToAnEnd(t *testing.T) {
	for _, starts := range []int{2, 3, 50} {
		c := new(breadthCounter)
		if runs := spread(t, starts, func() *breadthCounter { return c }); runs < MaxBreadth || runs > 3*MaxBreadth {
			t.Errorf("with %d starts each there were %d runs", starts, runs)
		}
		if !c.mayStart(runFamily{"ns", "other", "w"}, "r", 3) || !c.mayStart(runFamily{"ns", "e", "other"}, "r", 3) {
			t.Error("another event or workflow is refused, too")
		}
	}
}

func TestRunsStopDoublingEvenIfEachLevelMeetsANewProcess(t *testing.T) {
	spread(t, 2, func() *breadthCounter { return new(breadthCounter) })
}

func TestRowsAndWideLoopsAreNotLimited(t *testing.T) {
	var c breadthCounter
	for depth := range breadthRow {
		for range 200 {
			if !c.mayStart(runFamily{"ns", "e", "pages"}, strconv.Itoa(depth), depth) {
				t.Fatalf("run %d of a row is refused", depth)
			}
		}
	}
	for run := range 3 * MaxBreadth {
		if !c.mayStart(runFamily{"ns", "e", "item"}, strconv.Itoa(run), 2) {
			t.Fatalf("run %d of a loop is refused", run)
		}
	}
}

func TestABusyFamilyOutlastsManyOthersWhichAreForgotten(t *testing.T) {
	var c breadthCounter
	spread(t, 2, func() *breadthCounter { return &c })
	for n := range 10 * breadthGeneration {
		if c.mayStart(runFamily{"ns", strconv.Itoa(n), "w"}, "r", 1); n%1000 == 0 && c.mayStart(runFamily{"ns", "e", "w"}, "r", 5) {
			t.Fatalf("it is forgotten after %d others", n)
		}
	}
	if n := len(c.families); n > 2*breadthGeneration {
		t.Errorf("%d families are remembered", n)
	}
}

func TestCounter_ForgetsTheFamiliesOfTheLargestNamespace(t *testing.T) {
	var c breadthCounter
	spread(t, 2, func() *breadthCounter { return &c })
	for n := range 10 * breadthGeneration {
		c.mayStart(runFamily{strconv.Itoa(n % 3), strconv.Itoa(n), "w"}, "r", 1)
	}
	if forgotten := c.mayStart(runFamily{"ns", "e", "w"}, "r", 5); forgotten || len(c.families) > 2*breadthGeneration {
		t.Errorf("the quiet family is forgotten: %t; %d are remembered", forgotten, len(c.families))
	}
}
