package runfiles

import "testing"

func TestStarts_KeepsAReserveForOtherNamespaces(t *testing.T) {
	const free = 300 << 20
	var s Starts
	s.Resume("noisy", 2*free)
	if noisy, quiet := s.Begin("noisy", 10<<20, free), s.Begin("quiet", 10<<20, free); noisy || !quiet {
		t.Errorf("the noisy namespace begins: %t, the quiet one: %t", noisy, quiet)
	}
}
