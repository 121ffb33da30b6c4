package colocate

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/sidestep-dev/sidestep/colocate/sidecar"
)

func TestAStructuredAnswerHasTheDispatchersLimitInAPod(t *testing.T) {
	t.Parallel()
	data := strings.Repeat("x", 8<<20+1000)
	for name, tt := range map[string]struct {
		limit          int
		memory         int64
		calls, arrived int
	}{
		"within the limit":            {limit: 9 << 20, calls: 1, arrived: 1},
		"beyond the limit":            {limit: len(data), calls: 1},
		"beyond the sidecar's memory": {limit: 9 << 20, memory: 4 << 20, calls: 2, arrived: 1},
	} {
		t.Run(name, func(t *testing.T) {
			w := newFixture(t, "a", "b")
			w.keepPayloads()
			w.client.MaxReplyBytes = tt.limit
			var calls atomic.Int32
			w.steps[0].Config.Handler = http.HandlerFunc(func(out http.ResponseWriter, _ *http.Request) {
				calls.Add(1)
				out.Header().Set("Content-Type", "application/cloudevents+json")
				fmt.Fprintf(out, `{"specversion":"1.0","id":"1","source":"/a","type":"t","datacontenttype":"text/plain","data":"%s"}`, data)
			})
			for _, id := range []string{"p", "q"} {
				w.pod(id, func(c *sidecar.Config) { c.Claims, c.Memory = t.TempDir(), tt.memory }, w.steps...)
			}
			w.apply("p", "q")
			w.publish(ev("1"))
			w.settled()
			got := w.steps[1].calls()
			if int(calls.Load()) != tt.calls || len(got) != tt.arrived || len(got) > 0 && got[0].ContentLength != int64(len(data)) {
				t.Errorf("a was called %d times, and b %d times: %s", calls.Load(), len(got), w.story())
			}
		})
	}
}
