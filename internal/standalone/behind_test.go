package standalone

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// act sends a POST to the given admin route, for the channel with the given ingress path.
func (r *running) act(route, path string) {
	r.t.Helper()
	res, err := client.Post(r.admin+route+"?channel="+path[1:], "", nil)
	if err != nil {
		r.t.Fatal(err)
	}
	if res.Body.Close(); res.StatusCode != http.StatusOK {
		r.t.Fatalf("%s: status %d", route, res.StatusCode)
	}
}

func TestBehind_AnEventOfANewerVersionWaitsForTheEditOrARelease(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"Sequence edit", "Sequence release", "workflow edit", "workflow release"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			kind, remedy, _ := strings.Cut(name, " ")
			f := newFleet(t)
			config, path, fraud, ship := f.newNATS(), orders, f.step("fraud"), f.step("ship")
			files := func(urls ...string) string { return config + sequenceYAML("order", "Never", urls...) }
			if kind == "workflow" {
				path, files = "/default/order", func(urls ...string) string {
					text := config + "document: {dsl: 1.0.3, namespace: default, name: order, version: 1.0.0}\ndo:\n"
					for i, url := range urls {
						text += fmt.Sprintf("  - t%d: {call: http, with: {method: get, endpoint: %q}}\n", i, url)
					}
					return text
				}
			}
			late, first := f.add(files(ship)), f.add(files(fraud, ship))
			first.act(adminapi.PausePath, path)
			first.accept(path, "new")
			first.stop()
			await.For(t, "the name of the command", func() bool {
				_, text := late.get(adminapi.RunsPath + "?id=new")
				return strings.Contains(text, "sidestep release default/order")
			})
			late.awaitMetric(`sidestep_files_behind{what="flow"} 1`)
			if len(f.got("ship")) > 0 {
				t.Fatal("it was shipped without the check")
			}
			if remedy == "edit" {
				late.editAll(1, files(fraud, ship))
			} else {
				late.act(adminapi.ReleasePath, path)
			}
			await.For(t, "the shipment", func() bool { return len(f.got("ship")) > 0 })
			if checked := len(f.got("fraud")) > 0; checked != (remedy == "edit") {
				t.Errorf("checked for fraud: %v", checked)
			}
		})
	}
}

// approvalYAML returns a builder for a Sequence. Its first step answers 202, and sends each callback URL on the given channel.
func approvalYAML(t *testing.T, links chan<- string) func(urls ...string) string {
	approve := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		links <- r.Header.Get("Sidestep-Answer-Link") + r.Header.Get("Ce-Answerlink")
		w.WriteHeader(http.StatusAccepted)
	}))
	t.Cleanup(approve.Close)
	return func(urls ...string) string {
		return "apiVersion: v1\nkind: Service\nspec: {ports: [{port: 80}]}\n" +
			"metadata: {name: approve, annotations: {sidestep.dev/answers-within: 1h, sidestep.dev/address: '" + approve.URL + "'}}\n---\n" +
			strings.Replace(sequenceYAML("order", "Never", urls...), "  steps:\n", "  steps:\n    - ref: {apiVersion: v1, kind: Service, name: approve}\n", 1)
	}
}

func TestBehind_LinksAndListsAnswer503AfterAMove(t *testing.T) {
	t.Parallel()
	f, links := newFleet(t), make(chan string, 8)
	from, to, flow := f.newNATS(), f.newNATS(), approvalYAML(t, links)(f.step("ship"))
	first := f.add(from + flow)
	first.accept(orders, "1")
	await.For(t, "the link", func() bool { return len(links) > 0 })
	link, late := strings.Split(<-links, first.base)[1], f.add(from+flow)
	first.editAll(1, to+flow)
	late.awaitMetric(`sidestep_files_behind{what="backend"} 1`)
	if status := late.post(link, "refused"); status != http.StatusServiceUnavailable {
		t.Errorf("the link answers %d", status)
	}
	for _, path := range []string{adminapi.RunsPath, adminapi.DeadLettersPath} {
		if status, text := late.get(path); status != http.StatusServiceUnavailable || !strings.Contains(text, "has moved") {
			t.Errorf("%s answers %d %s", path, status, text)
		}
	}
	if _, text := late.get(adminapi.FlowsPath); strings.Contains(text, `"paused":true`) || !strings.Contains(text, "has moved") {
		t.Errorf("the steps, from which why takes its reason, are %s", text)
	}
	late.editAll(1, to+flow)
	await.For(t, "the link to work", func() bool { return late.post(link, "approved") == http.StatusAccepted })
	f.wantDelivered("ship", "approved")
}

func TestBehind_ALateAnswerDoesNotGoPastAnAddedStep(t *testing.T) {
	t.Parallel()
	f, links := newFleet(t), make(chan string, 8)
	config, flow, fraud, ship := f.newNATS(), approvalYAML(t, links), f.step("fraud"), f.step("ship")
	files := func(urls ...string) string { return config + flow(urls...) }
	late, first := f.add(files(ship)), f.add(files(fraud, ship))
	late.act(adminapi.PausePath, orders)
	first.accept(orders, "new")
	await.For(t, "the link", func() bool { return len(links) > 0 })
	if first.stop(); first.end() != nil {
		t.Fatal("it did not stop in order")
	}
	late.act(adminapi.ResumePath, orders)
	late.accept(strings.Split(<-links, first.base)[1], "approved")
	late.awaitMetric(`sidestep_files_behind{what="flow"} 1`)
	late.editAll(1, files(fraud, ship))
	f.wantDelivered("fraud", "approved")
	f.wantDelivered("ship", "approved")
}
