package ingress_test

import (
	"net/http"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
)

// When a namespace has used up its payload quota, only its large events are refused.
func TestPayloadsBeyondTheQuotaOfTheirNamespaceAreRefused(t *testing.T) {
	t.Parallel()
	f := newFixture(t, withPayloads).serve()
	// The quota fits five payloads. The test requires only four, because the usage scan may count a payload twice during its upload.
	const quota = 55 * threshold
	if err := f.dispatcher.Tune(channel.Tuning{Threshold: threshold, MaxEventBytes: maxEvent, PayloadQuota: quota}); err != nil {
		t.Fatal(err)
	}
	large := string(bytesOf(1, 10*threshold))
	accepted, deadline := 0, time.Now().Add(testTimeout)
	a := f.post(large, nil)
	for ; a.status == http.StatusAccepted && time.Now().Before(deadline); a = f.post(large, nil) {
		accepted++
		time.Sleep(time.Millisecond) // let the background quota check run
	}
	a.want(t, http.StatusServiceUnavailable, "5", "payloads of namespace ns")
	if accepted < 4 {
		t.Errorf("%d were accepted, want 4 at least", accepted)
	}
	f.post("small", nil).want(t, http.StatusAccepted, "")
	if err := f.room.Room("other", quota/2); err != nil {
		t.Errorf("another namespace is refused: %v", err)
	}
	if all := f.dispatcher.Spent(); len(all) > 1 || len(all) == 1 && all[0] != (channel.Spent{Namespace: "ns", Payloads: true}) {
		t.Errorf("spent: %v", all)
	}
	f.wantObjects(accepted)
	f.wantBudgetFree()
}
