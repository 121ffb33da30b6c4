package colocate

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/colocate/sidecar"
	"github.com/sidestep-dev/sidestep/internal/testing/memstore"
)

// keepPayloads makes the fixture's dispatcher store large payloads, and deliver them as links.
func (w *fixture) keepPayloads() *channel.Claims {
	w.t.Helper()
	keys, err := claimcheck.NewKeys(bytes.Repeat([]byte("k"), 32))
	if err != nil {
		w.t.Fatal(err)
	}
	room, err := claimcheck.New(claimcheck.Config{
		Stores: map[string]claimcheck.Store{"main": memstore.New()}, Current: "main", Keys: keys,
	})
	if err != nil {
		w.t.Fatal(err)
	}
	claims, err := channel.NewClaims(channel.ClaimsConfig{Room: room, LinkBase: "http://dispatcher"})
	if err != nil {
		w.t.Fatal(err)
	}
	w.pods.Close()
	w.client.Close()
	w.client = egress.New(egress.Config{Payloads: claims})
	if w.pods, err = New(Config{Key: slipKey, Sender: w.client}); err != nil {
		w.t.Fatal(err)
	}
	if err := w.d.Close(w.t.Context()); err != nil {
		w.t.Fatal(err)
	}
	w.d, err = channel.New(channel.Config{
		Backend: w.backend, Sender: w.client, Pods: w.pods, Claims: claims, Observer: w, Key: make([]byte, 32),
		Tuning: channel.Tuning{Threshold: 1 << 10, CheckpointAfter: testTimeout},
	})
	if err != nil {
		w.t.Fatal(err)
	}
	return claims
}

// Many steps copy their input's attributes, including the payload link, into their response. The link must not reach later steps,
// whether they are called directly or through a sidecar.
func TestALinkEndsWithItsStepInAllModes(t *testing.T) {
	t.Parallel()
	for name, answer := range map[string]string{
		"little data of its own": "redacted",
		"much data of its own":   strings.Repeat("redacted", 1000),
		"the payload, unchanged": "",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			never := seenAfterALink(t, answer, channel.Never, false)
			if strings.Contains(strings.ToLower(never), "dataref") {
				t.Errorf("a later step has the link:\n%s", never)
			}
			if got := seenAfterALink(t, answer, channel.Always, false); got != never {
				t.Errorf("never short-circuited:\n%s\nalways:\n%s", never, got)
			}
			if got := seenAfterALink(t, answer, channel.Always, true); got != never {
				t.Errorf("each by its address:\n%s\nin a pod:\n%s", never, got)
			}
		})
	}
}

// seenAfterALink returns what steps b and c receive after step a was given a link.
func seenAfterALink(t *testing.T, answer string, mode channel.ShortCircuit, pod bool) string {
	t.Helper()
	w := newFixture(t, "a", "b", "c")
	claims := w.keepPayloads()
	bodies := make(chan string, 2)
	for i, s := range w.steps {
		s.Config.Handler = http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
			b, err := io.ReadAll(r.Body)
			if err != nil {
				return
			}
			if i == 0 && (r.Header.Get("Ce-Dataref") == "" || len(b) > 0) {
				t.Errorf("step a was given no link, and %d bytes", len(b))
			}
			if i > 0 {
				sum := sha256.Sum256(b)
				bodies <- fmt.Sprintf("%s %d %x %v", s.name, len(b), sum[:4], attributesOf(r.Header))
			}
			for name, values := range r.Header {
				if strings.HasPrefix(name, "Ce-") || name == "Content-Type" {
					rw.Header()[name] = values
				}
			}
			if i == 0 {
				b = []byte(answer)
			}
			rw.Write(b) // the client may have hung up
		})
		w.seq[i].ShortCircuit = mode
	}
	w.seq[0].Subscriptions[0].Subscriber.Reference = true
	var want []string
	if pod {
		w.pod("p", func(c *sidecar.Config) { c.Claims, c.Inline = t.TempDir(), 1<<10 }, w.steps...)
		want = []string{"p"}
	}
	w.apply(want...)
	data := bytes.Repeat([]byte("all names "), 1000)
	p, err := claims.Store(t.Context(), event.Incoming{Owner: "ns/c0", Head: data, Length: int64(len(data))})
	if err != nil {
		t.Fatal(err)
	}
	e := ev("1")
	e.Data, e.Payload = nil, p
	w.publish(e)
	w.settled()
	if story := w.story(); pod != strings.Contains(story, "step b p colocated 200") {
		t.Errorf("in a pod %v: %s", pod, story)
	}
	return <-bodies + "\n" + <-bodies
}

// attributesOf returns an event's attributes, keyed by name.
func attributesOf(h http.Header) map[string]string {
	all := make(map[string]string)
	for name, values := range h {
		if strings.HasPrefix(name, "Ce-") {
			all[name] = values[0]
		}
	}
	return all
}
