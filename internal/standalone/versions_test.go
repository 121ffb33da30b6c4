package standalone

import (
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// An event keeps its Idempotency-Key if its step's address is corrected while no process runs. The second process knows the old
// address only from the state file.
func TestAnEventKeepsItsKeyIfAnAddressIsCorrectedBetweenTwoRuns(t *testing.T) {
	t.Parallel()
	var keys sync.Map // Idempotency-Key, keyed by request path
	steps := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if keys.Store(r.URL.Path, r.Header.Get("Idempotency-Key")); r.URL.Path == "/wrong" {
			w.WriteHeader(http.StatusInternalServerError)
		}
	}))
	defer steps.Close()
	keyAt := func(path string) (key any) {
		await.For(t, "a call of "+path, func() (called bool) {
			key, called = keys.Load(path)
			return called
		})
		return key
	}
	s := newSite(t)
	s.write("a.yaml", sequenceYAML("seq", "Never", s.step("a"), steps.URL+"/wrong"))
	r := s.start()
	r.accept("/default/seq-kn-sequence-0", "1")
	first := keyAt("/wrong")
	r.stop()
	if err := r.end(); err != nil {
		t.Fatal(err)
	}
	s.write("a.yaml", sequenceYAML("seq", "Never", s.step("a"), steps.URL+"/right"))
	s.start()
	if second := keyAt("/right"); first != second || first == "" {
		t.Errorf("the event had the key %q, and has %q now", first, second)
	}
}
