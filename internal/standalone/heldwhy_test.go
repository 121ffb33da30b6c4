package standalone

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// awaitWhy waits until the admin API reports one location for the event "1", with a description that contains want.
func awaitWhy(t *testing.T, api *adminapi.Client, want string) {
	t.Helper()
	await.For(t, "why to say "+want, func() error {
		seen, err := api.Events(t.Context(), adminapi.Choice{ID: "1"})
		if err != nil {
			return err
		}
		places := seen.Stored
		for _, e := range seen.Events {
			places = append(places, e.Now...)
		}
		if len(places) != 1 || !strings.Contains(places[0].Text, want) {
			return fmt.Errorf("it says %+v", places)
		}
		return nil
	})
}

func TestAHeldEventIsNotSaidToWaitForItsNextAttempt(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	var called atomic.Bool
	hanging := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		called.Store(true)
		<-t.Context().Done()
	}))
	t.Cleanup(hanging.Close)
	s.write("config.yaml", configDataYAML("  dispatch: |\n    drainOnDelete: 100ms\n"))
	s.write("flow.yaml", sequenceYAML("f", "Always", hanging.URL))
	r := s.start()
	r.accept("/default/f-kn-sequence-0", "1")
	await.For(t, "the call", called.Load)
	s.write("flow.yaml", channelYAML)
	awaitWhy(t, &adminapi.Client{URL: r.admin, HTTP: client}, "which is removed")
}

func TestAnEventIsFoundAtItsStepWhenItsHeldFlowReturnsWithOthers(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	a, b, c := s.step("a"), s.step("b"), s.step("c")
	s.write("config.yaml", configDataYAML("  dispatch: |\n    drainOnDelete: 100ms\n"))
	s.write("flow.yaml", sequenceYAML("f", "Always", a, b, c))
	r := s.start()
	api := &adminapi.Client{URL: r.admin, HTTP: client}
	if _, err := api.Pause(t.Context(), adminapi.Choice{Subscription: "default/f-kn-sequence-1"}); err != nil {
		t.Fatal(err)
	}
	r.accept("/default/f-kn-sequence-0", "1")
	awaitWhy(t, api, "is paused")
	s.write("flow.yaml", channelYAML)
	awaitWhy(t, api, "which is removed")
	s.write("flow.yaml", sequenceYAML("f", "Always", b, c))
	await.For(t, "the event to follow its step", func() bool {
		runs, _ := api.Runs(t.Context(), adminapi.Choice{ID: "1"}, false)
		return len(runs) == 1 && runs[0].Subscription == "default/f-kn-sequence-0"
	})
	awaitWhy(t, api, "is paused")
}
