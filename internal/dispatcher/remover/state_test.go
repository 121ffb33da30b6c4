package remover

import "testing"

// each calls f for every combination of state and facts.
func each(f func(State, Facts)) {
	for s := Pending; s <= Leaving; s++ {
		for bits := range 1 << 7 {
			is := func(n int) bool { return bits>>n&1 == 1 }
			f(s, Facts{Named: is(0), Left: is(1), Growing: is(2), Late: is(3), Recent: is(4), Shared: is(5), Dropped: is(6)})
		}
	}
}

func TestNoEventIsDeletedBeforeSomebodyHasDecided(t *testing.T) {
	each(func(s State, f Facts) {
		if next := s.Next(f); next == Leaving && s != Leaving && s != Pending && (f.Named || f.Left && !f.Dropped || f.Growing || f.Recent) {
			t.Errorf("%d is deleted with %+v", s, f)
		}
	})
}

func TestWhatIsNamedIsServedUnlessItIsBeingMadeOrDeleted(t *testing.T) {
	each(func(s State, f Facts) {
		if next := s.Next(f); f.Named && s != Pending && s != Leaving && next != Active || !f.Named && next <= Active {
			t.Errorf("%d becomes %d with %+v", s, next, f)
		}
	})
}

// A removed channel keeps delivering its events, but only until the drain timeout, because its step may be down forever.
func TestEventsAreDeliveredUntilTheirTimeIsOver(t *testing.T) {
	each(func(s State, f Facts) {
		if s != Active && s != Draining || f.Named {
			return
		}
		if drains := s.Next(f) == Draining; drains != ((f.Recent || !f.Late) && (f.Left || f.Growing)) {
			t.Errorf("%d drains: %v, with %+v", s, drains, f)
		}
	})
}

// Next must be idempotent, since a decision may be repeated after a crash.
func TestTheSameFactsLeadNoFurther(t *testing.T) {
	each(func(s State, f Facts) {
		if next := s.Next(f); next.Next(f) != next {
			t.Errorf("%d becomes %d, and then %d, with %+v", s, next, next.Next(f), f)
		}
	})
}

func TestAllThatIsRemovedIsDeletedOnceNothingIsLeft(t *testing.T) {
	each(func(s State, f Facts) {
		f.Named, f.Left, f.Growing, f.Recent = false, false, false, false
		if next := s.Next(f); next != Leaving {
			t.Errorf("%d becomes %d with %+v", s, next, f)
		}
	})
}

// Next returns Moving only if the events cannot stay in their log. The test also checks that every state is reachable.
func TestWhatIsHeldMovesOnlyIfItsLogCannotHoldIt(t *testing.T) {
	seen := make(map[State]bool)
	each(func(s State, f Facts) {
		next := s.Next(f)
		seen[next] = true
		if next == Moving && (!f.Shared || !f.Left) {
			t.Errorf("%d is moved with %+v", s, f)
		}
		if next == Held && f.Shared && f.Left && !f.Growing && !f.Recent {
			t.Errorf("%d is held in its log with %+v", s, f)
		}
	})
	if len(seen) != int(Leaving)+1 {
		t.Errorf("only these states come to be: %v", seen)
	}
}
