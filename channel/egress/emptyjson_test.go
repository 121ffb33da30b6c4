package egress

import (
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// hack/runtimes tests this with a real Node function.
func TestAnEmptyJSONBodyThatFastifyRefusesIsSentWithoutItsType(t *testing.T) {
	t.Parallel()
	const fastify = `{"statusCode":400,"code":"FST_ERR_CTP_EMPTY_JSON_BODY","error":"Bad Request"}`
	onBoth(t, func(t *testing.T, tr transport) {
		for name, tt := range map[string]struct {
			refusal, data, says string
			once                bool
			status, calls       int
		}{
			"no data":         {refusal: fastify, status: 200, calls: 2},
			"data":            {refusal: fastify, data: "{}", status: 400, calls: 1},
			"another refusal": {refusal: "no such order", status: 400, calls: 1},
			"not repeatable":  {refusal: fastify, once: true, status: 400, calls: 1, says: "delivery.format"},
		} {
			var calls atomic.Int64
			r := request(tr.serve(t, func(w http.ResponseWriter, r *http.Request) {
				if calls.Add(1); r.Header.Get("Content-Type") != "" {
					http.Error(w, tt.refusal, http.StatusBadRequest)
				}
			}))
			r.Once, r.Event.DataContentType, r.Event.Data = tt.once, "application/json", []byte(tt.data)
			got := newClient(t, Config{}).Send(t.Context(), r, Binary, time.Minute)
			if got.Status != tt.status || int(calls.Load()) != tt.calls || !strings.Contains(string(got.Body), tt.says) {
				t.Errorf("%s: status %d after %d calls: %s", name, got.Status, calls.Load(), got.Body)
			}
		}
	})
}
