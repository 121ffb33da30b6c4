package runfiles

import "testing"

func TestStarts_KeepsAReserveForOtherNamespaces(t *testing.T) {
	const free = 300 << 20
	var s Starts
	s.Resume("noisy", 2*free)
	if noisy, quiet := s.Begin("noisy", 10<<20, free), s.Begin("quiet", 10<<20, free); noisy || !quiet {
		t.Errorf("the noisy namespace begins: %t, the quiet one: %t", noisy, quiet)
	}
	if first, second := s.Begin("large", free/2, free), s.Begin("large", free/2, free); !first || second {
		t.Errorf("beyond the reserve, a namespace's first run begins: %t, its second one: %t", first, second)
	}
}
