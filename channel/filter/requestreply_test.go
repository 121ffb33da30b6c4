package filter

import (
	"fmt"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/channel/event"
)

// Knative Eventing 0.50 (SetCorrelationId) generated correlationID with replyKey, for event "order-7" in pod 3.
const (
	correlationID = "order-7:-o25aFeBzycr1mMBtchp90n3WcHvHI-d5UaIaW5o7vlagDQ=:3"
	replyKey      = "0123456789abcdef0123456789abcdef"
)

func TestARequestReplyGetsOnlyRepliesToItsOwnRequests(t *testing.T) {
	keys := new(ReplyKeys)
	matches := func(id, arguments string) bool {
		t.Helper()
		spec := Spec{All: []Spec{{CESQL: fmt.Sprintf("type = 'paid' AND kn_verify_correlation_id(replyid, %s)", arguments)}}, ReplyKeys: keys}
		f, err := New(spec)
		if doubts := spec.Doubts(); err != nil || len(doubts) > 0 {
			t.Fatal(err, doubts)
		}
		e := &event.Event{SpecVersion: "1.0", ID: "1", Source: "/till", Type: "paid"}
		if id != "" {
			e.Attributes = []event.Attribute{{Name: "replyid", Value: id}}
		}
		return f.Match(e)
	}
	const own = `"pay", "shop", "request-reply-keys", 3, 4`
	if matches(correlationID, own) {
		t.Error("a reply matches before there are keys")
	}
	other := []byte(strings.ToUpper(replyKey))
	keys.Set(map[string][]byte{
		"shop.pay.key-0": other, "shop.pay.key-1": []byte(replyKey), "shop.pay.key-2": []byte("short"), "shop.ship.key-0": other, "nodot": other,
	})
	for name, tt := range map[string]struct {
		id, arguments string
		want          bool
	}{
		"its own":               {correlationID, own, true},
		"after scaling down":    {correlationID, `"pay", "shop", "request-reply-keys", 1, 2`, true},
		"another pod":           {correlationID, `"pay", "shop", "request-reply-keys", 2, 4`, false},
		"no pods":               {correlationID, `"pay", "shop", "request-reply-keys", 0, 0`, false},
		"another RequestReply":  {correlationID, `"ship", "shop", "request-reply-keys", 3, 4`, false},
		"another namespace":     {correlationID, `"pay", "bank", "request-reply-keys", 3, 4`, false},
		"another Secret":        {correlationID, `"pay", "shop", "sidestep-signing", 3, 4`, false},
		"another event's id":    {strings.Replace(correlationID, "order-7", "order-8", 1), own, false},
		"a changed ciphertext":  {strings.Replace(correlationID, "UaIa", "UaIb", 1), own, false},
		"shorter than a nonce":  {"order-7:AAAA:3", own, false},
		"no base64":             {"order-7:!:3", own, false},
		"four parts":            {correlationID + ":3", own, false},
		"an event without one":  {"", own, false},
		"an id of other origin": {"order-7", own, false},
	} {
		if got := matches(tt.id, tt.arguments); got != tt.want {
			t.Errorf("%s: matches is %v", name, got)
		}
	}
	keys.Set(nil)
	if matches(correlationID, own) {
		t.Error("a reply matches after its key was removed")
	}
}
