package standalone

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

func TestTheWaitOfARemovedStepIsNotCreditedToAnother(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	late := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusAccepted) }))
	t.Cleanup(late.Close)
	s.write("late.yaml", fmt.Sprintf("apiVersion: v1\nkind: Service\n"+
		"metadata: {name: late, annotations: {sidestep.dev/address: %q, sidestep.dev/answers-within: 1h}}\n", late.URL))
	edited := sequenceYAML("f", "Always", s.step("a"))
	s.write("flow.yaml", strings.Replace(edited, "  steps:\n", "  steps:\n    - ref: {apiVersion: v1, kind: Service, name: late}\n", 1))
	r := s.start()
	api := &adminapi.Client{URL: r.admin, HTTP: client}
	waits := func(former bool) func() bool {
		return func() bool {
			steps, _ := api.Flows(t.Context(), adminapi.Choice{})
			return slices.ContainsFunc(steps, func(s adminapi.Step) bool { return s.Unanswered == 1 && s.UnansweredFormer == former })
		}
	}
	r.accept("/default/f-kn-sequence-0", "1")
	await.For(t, "the wait", waits(false))
	s.write("flow.yaml", edited)
	r.applied(1)
	await.For(t, "the wait to be from before the edit", waits(true))
	if run, err := api.Cancel(t.Context(), adminapi.Choice{ID: "1"}, false); err != nil || run.Step != adminapi.RemovedStep {
		t.Errorf("it was cancelled at %q: %v", run.Step, err)
	}
}
