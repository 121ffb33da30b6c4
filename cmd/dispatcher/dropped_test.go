package main

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

func TestTheCallerAndTheLinkOfARemovedFlowHearThatItsEventsWereDropped(t *testing.T) {
	t.Parallel()
	var link atomic.Value
	step := startEndpoint(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		link.Store(r.Header.Get("Ce-Answerlink"))
		w.WriteHeader(http.StatusAccepted)
	}))
	const settings = `apiVersion: v1
kind: ConfigMap
metadata: {name: config-sidestep}
data: {dispatch: "drainOnDelete: 1s"}
---
apiVersion: messaging.sidestep.dev/v1alpha1
kind: SidestepChannel
metadata: {name: other}
`
	flows := settings + fmt.Sprintf(`---
apiVersion: v1
kind: Service
metadata: {name: approve, annotations: {sidestep.dev/answers-within: 1d, sidestep.dev/address: "http://%s"}}
---
apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: order}
spec:
  channelTemplate: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel}
  steps: [{ref: {apiVersion: v1, kind: Service, name: approve}}]
`, step.address)
	i, token := install(t, flows, ""), strings.Repeat("t", 22)
	i.start(t)
	if status, text := callFlow("http://"+i.listen+"/default/order-kn-sequence-0", "7", nil, "Sidestep-Token", token, "Prefer", "wait=0"); status != http.StatusAccepted {
		t.Fatalf("the order: %d, %s", status, text)
	}
	await.For(t, "the wait", func() bool {
		joins, err := (&adminapi.Client{URL: "http://" + i.admin}).Joins(t.Context(), adminapi.WaitChoice{})
		return err == nil && len(joins) == 1 && joins[0].Keys == 1
	})
	i.configure(t, settings)
	await.For(t, "the wait to be held", func() bool {
		_, text := ask(http.MethodGet, "http://"+i.admin+adminapi.RemovedPath, nil)
		return strings.Contains(text, "default/order")
	})
	if status, text := ask(http.MethodPost, "http://"+i.admin+adminapi.DropRemovedPath+"?flow=default/order", nil, "Sidestep-Command", "yes"); status != http.StatusOK {
		t.Fatalf("the drop: %d, %s", status, text)
	}
	if status, text := ask(http.MethodGet, "http://"+i.listen+"/answers/default/"+token, nil); status != http.StatusBadGateway || !strings.Contains(text, "dropped") {
		t.Errorf("the location: %d, %s", status, text)
	}
	if status, text := ask(http.MethodPost, fmt.Sprint(link.Load()), nil); status != http.StatusGone {
		t.Errorf("the link: %d, %s", status, text)
	}
}
