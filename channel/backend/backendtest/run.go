package backendtest

import (
	"slices"
	"testing"

	"go.uber.org/goleak"
)

// property is one test of the suite. Its name states the behavior that it checks.
type property struct {
	name string
	run  func(*fixture)
}

// together lists the tests that can share a broker, because they do not restart it.
func together() []property {
	return slices.Concat(
		byteProperties, dedupProperties, publishProperties, groupProperties, settleProperties,
		receiveProperties, restProperties, giveProperties, orderProperties, termProperties, adminProperties, nameProperties, sideProperties, sealProperties,
		removerProperties, closeProperties, connectionProperties, modelProperties,
	)
}

// Run tests a backend against the contract. It calls newHarness several times; each call's broker must live as long as the
// testing.TB passed to that call. Run must not run in parallel with other tests, because it checks for leaked goroutines at the
// end.
func Run(t *testing.T, newHarness func(t testing.TB) Harness) {
	t.Helper()
	before := goleak.IgnoreCurrent()
	var leaks []goleak.Option

	t.Run("together", func(t *testing.T) {
		h := newHarness(t)
		leaks = h.Facts.Leaks
		for _, p := range together() {
			t.Run(p.name, func(t *testing.T) {
				t.Parallel()
				p.run(newFixture(t, h))
			})
		}
	})
	t.Run("alone", func(t *testing.T) {
		for _, p := range slices.Concat(restartProperties, emptyProperties) {
			t.Run(p.name, func(t *testing.T) { p.run(newFixture(t, newHarness(t))) })
		}
	})
	if !t.Failed() { // check for leaks only on success, because a failed test may leave goroutines behind
		t.Run("no goroutine is left", func(t *testing.T) {
			goleak.VerifyNone(t, append(slices.Clone(leaks), before)...)
		})
	}
}
