package standalone

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/records"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

func TestADeletedFlowIsHeldForItsEventInAnInnerFlow(t *testing.T) {
	t.Parallel()
	for _, whileHeld := range []bool{false, true} {
		t.Run(fmt.Sprint("returns while held=", whileHeld), func(t *testing.T) {
			t.Parallel()
			s, links := newSite(t), make(chan string, 8)
			late := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				links <- r.Header.Get("ce-answerlink")
				w.WriteHeader(http.StatusAccepted)
			}))
			t.Cleanup(late.Close)
			s.write("inner.yaml", sequenceYAML("inner", "Never")+"    - ref: {apiVersion: v1, kind: Service, name: late}\n"+
				"---\napiVersion: v1\nkind: ConfigMap\nmetadata: {name: config-sidestep}\ndata: {dispatch: 'drainOnDelete: 100ms'}\n"+
				"---\napiVersion: v1\nkind: Service\n"+
				"metadata: {name: late, annotations: {sidestep.dev/address: '"+late.URL+"', sidestep.dev/answers-within: 1h}}\n")
			s.write("outer.yaml", sequenceYAML("outer", "Never, awaitFlows: true")+
				"    - ref: {apiVersion: flows.knative.dev/v1, kind: Sequence, name: inner}\n    - uri: "+s.step("last")+"\n")
			r := s.start()
			api := &adminapi.Client{URL: r.admin, HTTP: client}
			r.accept("/default/outer-kn-sequence-0", "1")
			link := strings.TrimPrefix(<-links, r.base)
			r.accept("/default/inner-kn-sequence-0", "of the inner flow alone")
			await.For(t, "both waits", func() bool {
				steps, _ := api.Flows(t.Context(), adminapi.Choice{})
				return slices.ContainsFunc(steps, func(s adminapi.Step) bool { return s.Unanswered == 2 })
			})

			s.write("outer.yaml", "# deleted\n")
			isHeld := func() bool {
				all, _ := api.Removed(t.Context())
				return slices.Equal(all, []adminapi.Removed{{Kind: "sequence", Name: "default/outer", Events: 1}})
			}
			await.For(t, "the flow to be held", isHeld)
			if whileHeld {
				r.accept(link, "1")
				await.For(t, "the dead letter", func() bool { _, all := r.get("/api/v1/dead-letters"); return strings.Contains(all, "step removed") })
				await.For(t, "the flow to be held still", isHeld)
			}
			if err := api.Decide(t.Context(), "default/outer", true); err != nil {
				t.Fatal(err)
			}
			if !whileHeld {
				r.accept(link, "1")
			}
			s.wantDelivered("last", "1")
			await.For(t, "the flow to go", func() bool { return r.logs.find("removed what=channel default/outer-kn-sequence-0") != "" })
		})
	}
}

// An event is stored for its next step before its old record is acked. If the flow stops in between, the two records must be
// counted as a single event.
func TestAHeldEventWithTwoRecordsCountsOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, channels := newWorld(t), greet(2)
		w.step("http://s0", slow(time.Hour))
		w.mustApply(channels...)
		w.publish("greet-kn-sequence-0", "e")
		w.publish("greet-kn-sequence-0", "e") // a different event with the same ID
		w.mustApply()
		after(drainTime + time.Second)
		for rec, err := range records.OfGroup(t.Context(), w.late, "ns/greet-kn-sequence-0", "u0", backend.Position{}) {
			if err == nil {
				err = w.late.Publish(t.Context(), "ns/greet-kn-sequence-1", records.Again(rec))
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		if all, _ := w.l.Removed(t.Context()); len(all) != 1 || all[0].Events != 2 {
			t.Errorf("these are listed as removed: %+v, want 2 events", all)
		}
		after(time.Hour)
	})
}
