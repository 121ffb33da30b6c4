package egress

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"time"
)

// Result.Moved counts only transfer time, not the step's processing time.
func TestTheTimeInWhichLargeDataMovesIsTold(t *testing.T) {
	t.Parallel()
	const pause = 50 * time.Millisecond
	const small, large = 10, 64 << 20 // large exceeds the socket buffers
	for _, tt := range []struct {
		name            string
		up, down        int
		atLeast, atMost time.Duration
	}{
		{"small", small, small, 0, (small + 1) * perByte},
		{"sent", large, small, pause, (large + small) * perByte},
		{"answered", small, 1 << 20, 1, (1<<20 + small) * perByte},
	} {
		t.Run(tt.name, func(t *testing.T) {
			onBoth(t, func(t *testing.T, tr transport) {
				target := tr.serve(t, func(w http.ResponseWriter, r *http.Request) {
					time.Sleep(pause)
					_, _ = io.Copy(io.Discard, r.Body)
					time.Sleep(pause)
					reply(w, http.StatusOK, "0")
					_ = http.NewResponseController(w).Flush()
					_, _ = io.WriteString(w, strings.Repeat("0", tt.down-1))
				})
				r := request(target)
				r.Event.Data = make([]byte, tt.up)
				res := newClient(t, Config{Payloads: &shifting{[]int{small}}}).Send(t.Context(), r, Binary, testTimeout)
				if res.Err != nil || res.Reply == nil || res.Reply.Size() != int64(tt.down) {
					t.Fatalf("got %+v", res)
				}
				if res.Moved < tt.atLeast || res.Moved > tt.atMost {
					t.Errorf("data moved for %v, want %v to %v", res.Moved, tt.atLeast, tt.atMost)
				}
			})
		})
	}
}
