package egress

import "testing"

// net/http may close a body between the two halves of a read.
func TestAClosedReaderOfAStreamOpensNoStoredPayload(t *testing.T) {
	t.Parallel()
	s, stored := newStream(10), &heldPayload{size: 10}
	s.continueIn(stored)
	r, err := s.Open(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if err := r.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := r.(*bufferReader).readStored(5); err == nil || stored.open > 0 {
		t.Errorf("the payload was opened %d times: %v", stored.open, err)
	}
}
