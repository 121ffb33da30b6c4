package watch

import (
	"testing"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/tables"
)

func TestAllWhoShareALimitGoByOneLease(t *testing.T) {
	const limited = `{"metadata":{"sidestep.dev/limit":{"name":"api"}}}`
	pay := map[string]flow.Destination{"pay": {Target: egress.Target{URL: "http://pay.n"}}}
	all := []*channel.Subscription{
		{UID: "step", Namespace: "n"},
		{UID: "task", Namespace: "n", Workflow: &flow.Workflow{Definition: limited}},
		{UID: "both", Namespace: "n", Workflow: &flow.Workflow{Definition: limited, Targets: pay}},
		{UID: "stranger", Namespace: "other", Workflow: &flow.Workflow{Definition: limited}},
		{UID: "free", Namespace: "n", Workflow: &flow.Workflow{}},
	}
	for lease, want := range map[string]string{"n/limit/api": "step task both free ", "n/pay": "free ", "other/limit/api": "stranger free "} {
		b := builder{limitedBy: map[string]string{"step": "n/pay"}}
		b.services = services{byHost: map[string]tables.Step{"pay.n": {LimitedBy: "n/pay"}}, leads: func(name string) bool { return name == lease }}
		b.assignLimits(&channel.Table{Channels: []*channel.Channel{{Subscriptions: all}}})
		got := ""
		for _, s := range all {
			if !s.Elsewhere {
				got += s.UID + " "
			}
		}
		if got != want {
			t.Errorf("with the Lease of %s a dispatcher runs %q, want %q", lease, got, want)
		}
	}
}
