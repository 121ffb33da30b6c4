package command

import (
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
)

// On a cluster, the hint must say to patch the channel itself, because a changed template does not affect existing channels.
func TestAFlowThatKeepsNothingIsToldHowToKeep(t *testing.T) {
	t.Parallel()
	answers := map[string][]any{
		adminapi.DeliveredPath: nil, adminapi.EventsPath: {adminapi.Seen{}}, adminapi.ActivityPath: nil,
		adminapi.FlowsPath: {adminapi.Step{Flow: "shop/photos", Kind: "Sequence", Channel: "shop/photos-kn-sequence-0", Subscription: "shop/photos-kn-sequence-0"}},
	}
	cluster := &Fleet{Dispatchers: []Dispatcher{served(t, "", answers)}, Close: func() {}}
	_, notes, status := run(t, "kubectl-sidestep", cluster, "replay", "photos")
	if want := "\n  kubectl -n shop patch sidestepchannel photos-kn-sequence-0 --type merge -p '{\"spec\":{\"retain\":\"24h\"}}'\nWrite retain: 24h into its channelTemplate, too"; status != exitError || !strings.Contains(notes, want) {
		t.Errorf("on a cluster: %d, %s\nwant %s", status, notes, want)
	}
	_, notes, status = run(t, "sidestep", &Fleet{Dispatchers: cluster.Dispatchers}, "replay", "photos", "-n", "shop")
	if status != exitError || !strings.Contains(notes, "channelTemplate") {
		t.Errorf("of files: %d, %s", status, notes)
	}
	answers[adminapi.FlowsPath] = []any{adminapi.Step{Flow: "shop/hub", Kind: "Broker", Channel: "shop/bill-kn-trigger", Subscription: "shop/bill"}}
	_, notes, status = run(t, "kubectl-sidestep", cluster, "replay", "hub")
	if status != exitError || !strings.Contains(notes, "what Brokers deliver is not kept") {
		t.Errorf("of a Broker: %d, %s", status, notes)
	}
}

func TestReplay_SaysHowToResume(t *testing.T) {
	t.Parallel()
	d := served(t, "", map[string][]any{
		adminapi.DeliveredPath: {adminapi.Delivered{Events: 2, First: new(time.Now()), Last: new(time.Now())}},
		adminapi.FlowsPath:     {adminapi.Step{Channel: "shop/photos", Subscription: "shop/s"}},
		adminapi.ReplayPath:    {adminapi.Progress{Done: 1, Resume: "here"}},
	})
	if out, notes, _ := run(t, "kubectl-sidestep", &Fleet{Dispatchers: []Dispatcher{d}}, "replay", "photos"); !strings.Contains(out, "--resume here") {
		t.Error(out, notes)
	}
}
