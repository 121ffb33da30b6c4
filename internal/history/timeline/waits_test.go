package timeline

import (
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
)

func TestAnApprovalIsDrawnAsAWaitForItsStep(t *testing.T) {
	t.Parallel()
	const hour = int64(time.Hour / time.Microsecond)
	hops := []adminapi.Hop{
		seen(0, 1000, adminapi.FromOutside, "", "ns/order-kn-sequence-0", 1, 202),
		seen(1000, 1000, adminapi.ToStep, adminapi.Stored, resizeURL, 1, 202),
		seen(2000, 1000, adminapi.ToReply, adminapi.Stored, "ns/order-kn-sequence-0//uid"+toJoin, 1, 202),
		seen(3000+hour, 0, adminapi.ToReply, adminapi.Stored, "ns/order-kn-sequence-0//uid"+fromJoin, 1, 200),
		seen(3000+hour, 1000, adminapi.ToReply, adminapi.Stored, "ns/order-kn-sequence-1", 1, 202),
		seen(4000+hour, 1000, adminapi.ToStep, adminapi.Stored, captionURL, 1, 200),
	}
	for i := 1; i < 4; i++ {
		hops[i].Step, hops[i].Late = "approve", true
	}
	hops[2].For, hops[3].For = "key", "key"
	hops[5].Namespace, hops[5].Channel, hops[5].Step = "ns", "order-kn-sequence-1", "ship"
	j := &Journey{Hops: hops}
	if got := j.Tally(); got.Waits != time.Hour || got.Rest != 3*time.Millisecond {
		t.Errorf("it waited for %v, and Sidestep took %v: want an hour, and 3 ms", got.Waits, got.Rest)
	}
	text := new(Drawer).Draw(j)
	for word, want := range map[string]bool{
		"▸ order ": true, "answers later": true, "▸ answer of approve": true, "▸ ship": true, "waits 60 min": true,
		"join": false, "-kn-": false, "no reply": false,
	} {
		if strings.Contains(text, word) != want {
			t.Errorf("has %q: %v, want %v in\n%s", word, !want, want, text)
		}
	}
}
