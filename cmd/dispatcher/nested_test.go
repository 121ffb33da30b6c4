package main

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"
)

// A Sequence calls another Sequence, whose step responds later through a callback link. The process is killed meanwhile.
func TestAnOuterFlowGoesOnAfterALateAnswerInAnInnerOneAndAKill(t *testing.T) {
	t.Parallel()
	links := make(chan string, 16)
	approve := startEndpoint(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		links <- r.Header.Get("Ce-Answerlink")
		w.WriteHeader(http.StatusAccepted)
	}))
	ship := startEndpoint(t, forgetful(func(r *http.Request) string { return r.Header.Get("Ce-Order") + " " + r.Header.Get("Ce-Answer") }))
	i := install(t, fmt.Sprintf(`apiVersion: v1
kind: Service
metadata: {name: approve, annotations: {sidestep.dev/answers-within: 1d, sidestep.dev/address: "http://%s"}}
---
apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: approval}
spec:
  channelTemplate: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel}
  steps: [{ref: {apiVersion: v1, kind: Service, name: approve}}]
---
apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: order}
spec:
  channelTemplate: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel, spec: {awaitFlows: yes, carry: [order]}}
  steps:
    - ref: {apiVersion: flows.knative.dev/v1, kind: Sequence, name: approval}
    - uri: %s
`, approve.address, ship.url()), "")
	i.start(t)
	token := strings.Repeat("t", 22)
	if status, text := callFlow("http://"+i.listen+"/default/order-kn-sequence-0", "7", nil, "Sidestep-Token", token, "Ce-Answer", "forged", "Prefer", "wait=0"); status != http.StatusAccepted {
		t.Fatalf("got %d, %q", status, text)
	}
	var link string
	select {
	case link = <-links:
	case <-time.After(patience):
		t.Fatal("the inner step was not called")
	}
	i.kill()
	i.start(t)
	if status, text := ask(http.MethodPost, link+"?answer=approved", nil); status != http.StatusAccepted {
		t.Fatalf("the link answers %d, %q", status, text)
	}
	i.kill()
	i.start(t)
	if status, text := ask(http.MethodGet, "http://"+i.listen+"/answers/default/"+token, nil, "Prefer", "wait=100"); status != http.StatusOK || text != "7 approved" {
		t.Errorf("the caller gets %d, %q", status, text)
	}
}
