package livetest

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"knative.dev/pkg/apis"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/watch"
)

// definition returns a workflow file. Its metadata is on line 2, and the rest begins on line 3.
func definition(metadata, rest string) string {
	return "document: {dsl: '1.0.3', namespace: elsewhere, name: other, version: '1',\n  metadata: {" + metadata + "}}\n" + rest
}

func workflowRef(name string) string {
	return "{ref: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepWorkflow, name: " + name + "}}"
}

// workflow makes a SidestepWorkflow, or edits it.
func (w *world) workflow(name, text string) *v1alpha1.SidestepWorkflow {
	w.t.Helper()
	is := &v1alpha1.SidestepWorkflow{ObjectMeta: metav1.ObjectMeta{Namespace: w.namespace, Name: name, Labels: map[string]string{"app": name}}}
	was := is.DeepCopy()
	is.Spec.Definition = text
	err := w.client.Patch(w.t.Context(), is, client.MergeFrom(was))
	if client.IgnoreNotFound(err) == nil && err != nil {
		err = w.client.Create(w.t.Context(), is)
	}
	if err != nil {
		w.t.Fatal(err)
	}
	return is
}

// workflowSays waits until a workflow is Ready. If message is set, it waits until the workflow is not Ready with that message.
func (w *world) workflowSays(name, message string) *v1alpha1.SidestepWorkflow {
	w.t.Helper()
	is := new(v1alpha1.SidestepWorkflow)
	await.For(w.t, fmt.Sprintf("workflow %s to say %q", name, message), func() error {
		*is = v1alpha1.SidestepWorkflow{}
		if err := w.client.Get(w.t.Context(), client.ObjectKey{Namespace: w.namespace, Name: name}, is); err != nil {
			return err
		}
		ready := is.Conditions().GetCondition(apis.ConditionReady)
		if is.Status.ObservedGeneration != is.Generation || ready.IsTrue() != (message == "") || !strings.Contains(ready.GetMessage(), message) {
			return fmt.Errorf("generation %d, status %+v", is.Generation, is.Status)
		}
		return nil
	})
	return is
}

// removeWorkflow deletes a workflow and also its channel, because the garbage collector may not have discovered these kinds yet.
func (w *world) removeWorkflow(name string) {
	w.t.Helper()
	at := metav1.ObjectMeta{Namespace: w.namespace, Name: name}
	if err := w.client.Delete(w.t.Context(), &v1alpha1.SidestepWorkflow{ObjectMeta: at}); err != nil {
		w.t.Fatal(err)
	}
	w.awaitGone(name, true)
}

// awaitGone waits until the named channel no longer exists. If remove is true, it also deletes the channel.
func (w *world) awaitGone(name string, remove bool) {
	w.t.Helper()
	await.For(w.t, "channel "+name+" to be gone", func() error {
		c := new(v1alpha1.SidestepChannel)
		if err := w.client.Get(w.t.Context(), client.ObjectKey{Namespace: w.namespace, Name: name}, c); err != nil {
			return client.IgnoreNotFound(err)
		}
		if remove && c.DeletionTimestamp.IsZero() {
			_ = w.client.Delete(w.t.Context(), c) // the next poll retries on error
		}
		return fmt.Errorf("it is there: %+v", c.Status)
	})
}

// start posts JSON to a workflow, and returns the status and body. With wait=true, it waits for the workflow's output.
func (d *running) start(workflow, input string, wait bool) string {
	d.w.t.Helper()
	req, err := http.NewRequestWithContext(d.w.t.Context(), http.MethodPost, "http://"+d.address+"/"+d.w.namespace+"/"+workflow, strings.NewReader(input))
	if err != nil {
		d.w.t.Fatal(err)
	}
	if req.Header.Set("Content-Type", "application/json"); wait {
		req.Header.Set("Prefer", "wait=60")
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		d.w.t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		d.w.t.Fatal(err)
	}
	return strings.TrimSpace(fmt.Sprint(resp.StatusCode, " ", string(body)))
}

func (d *running) expect(workflow, input, want string) {
	d.w.t.Helper()
	if got := d.start(workflow, input, strings.HasPrefix(want, "200") || strings.HasPrefix(want, "502")); !strings.HasPrefix(got, want) {
		d.w.t.Fatalf("%s answers %s with %s, want %s", workflow, input, got, want)
	}
}

// shop is a server that workflows call. It records each request as "path body".
type shop struct {
	url string

	mu     sync.Mutex
	got    []string
	tokens map[string]string // latest Authorization header, keyed by path
}

func newShop(t *testing.T) *shop {
	t.Helper()
	s := &shop{tokens: map[string]string{}}
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			return
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		s.got, s.tokens[r.URL.Path] = append(s.got, r.URL.Path+" "+string(body)), r.Header.Get("Authorization")
	}))
	t.Cleanup(server.Close)
	s.url = server.URL
	return s
}

// post returns the YAML fields of a task that posts the value of the given expression to path. The task outputs its input unchanged.
func (s *shop) post(path, body string) string {
	return "call: http, with: {method: post, endpoint: '" + s.url + path + "', body: '${ " + body + " }'}, output: {as: $input}"
}

func (s *shop) requests(prefix string) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(s.got), func(r string) bool { return !strings.HasPrefix(r, prefix) })
}

func (s *shop) await(t *testing.T, prefix string, n int) {
	t.Helper()
	await.For(t, fmt.Sprint(n, " times ", prefix), func() error {
		if len(s.requests(prefix)) < n {
			return fmt.Errorf("got %q", s.requests(""))
		}
		return nil
	})
}

func TestAWorkflowRunsItsLastValidDefinition(t *testing.T) {
	w := begin(t)
	ds, s := []*running{w.dispatcher("d-1", "127.0.0.1"), w.dispatcher("d-2", "127.0.0.2")}, newShop(t)
	// The two workflows refer to each other, so neither can be resolved first.
	calls := "do:\n- ask: {call: event, with: {target: t, event: {type: quote}}}\n- add: {set: '${ {total: (.price + %d)} }'}"
	settings := "sidestep.dev/targets: {t: " + workflowRef("price") + "}, sidestep.dev/reply: {uri: '" + s.url + "/reply'}, " +
		"sidestep.dev/channel: {deduplicate: 2h, keepDeadLetters: 3d, carry: [order], delivery: {retry: 2, timeout: PT90S, backoffMax: PT1M}}"
	w.workflow("order", definition(settings, fmt.Sprintf(calls, 1)))
	w.workflowSays("order", `spec.definition:2: document.metadata.sidestep.dev/targets.t: ref: sidestepworkflows.messaging.sidestep.dev "price" not found`)
	await.For(t, "its address", w.condition("order", v1alpha1.ConditionAddressable, corev1.ConditionTrue, ""))
	ds[0].expect("order", `{}`, "503")
	w.workflow("price", definition("sidestep.dev/targets: {t: "+workflowRef("order")+"}", "do: [a: {set: '${ {price: (.n * 10)} }'}]"))
	w.workflowSays("price", "")
	if is := w.workflowSays("order", ""); is.Status.Address.URL.Host != "order-kn-channel."+w.namespace+".svc.cluster.local" {
		t.Errorf("its address is %s", is.Status.Address.URL)
	}
	ds[0].expect("order", `{"n": 2}`, `200 {"total":21}`)
	s.await(t, `/reply {"total":21}`, 1)
	spec := w.get("order").Spec
	if d := spec.Workflow.Subscriber.Delivery; spec.Deduplicate != "2h0m0s" || spec.KeepDeadLetters != "72h0m0s" || spec.Carry[0] != "order" ||
		*d.Retry != 2 || *d.Timeout != "PT90S" || spec.Workflow.BackoffMax != "PT60S" {
		t.Errorf("its channel has %+v and the delivery %+v", spec, d)
	}

	late := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: w.namespace, Name: "late", Annotations: map[string]string{"sidestep.dev/answers-within": "1h"}}}
	late.Spec.Ports = []corev1.ServicePort{{Port: 80}}
	if err := w.client.Create(t.Context(), late); err != nil {
		t.Fatal(err)
	}
	edited, generation := fmt.Sprintf(calls, 2), w.get("order").Generation
	for text, want := range map[string]string{
		definition(settings, edited+"\n- b: {wait: PT1S, then: c}"):                                         `spec.definition:6: do[2].b.then: there is no task "c"`,
		definition(settings+", sidestep.dev/broker: news", edited):                                          `spec.definition:2: document.metadata.sidestep.dev/broker: Broker`,
		definition("sidestep.dev/targets: {t: {ref: {apiVersion: v1, kind: Service, name: late}}}", edited): "targets.t: has a shadow, late answers",
	} {
		w.workflow("order", text)
		is := w.workflowSays("order", want)
		if says := is.Conditions().GetCondition(apis.ConditionReady); !says.IsFalse() || !strings.HasSuffix(says.Message, "stays in effect.") ||
			is.Status.Address == nil || w.get("order").Generation != generation {
			t.Errorf("%s has changed something: %+v", want, is.Status)
		}
		ds[1].expect("order", `{"n": 3}`, `200 {"total":31}`)
	}
	w.workflow("order", definition(settings, edited))
	w.workflowSays("order", "")
	for _, d := range ds {
		d.expect("order", `{"n": 3}`, `200 {"total":32}`)
	}
}

func TestSchedulesStartOneRunWithAnyNumberOfDispatchers(t *testing.T) {
	w := begin(t)
	ds, s := []*running{w.dispatcher("d-1", "127.0.0.1"), w.dispatcher("d-2", "127.0.0.2")}, newShop(t)
	w.broker("news")
	w.workflow("hears", definition("sidestep.dev/broker: news", "schedule: {on: {any: [with: {type: tick, source: clock}]}, read: data}\n"+
		"do: [a: {"+s.post("/heard", ".[0].time")+"}]"))
	w.workflowSays("hears", "")
	w.workflow("ticks", definition("sidestep.dev/broker: news", "schedule: {every: PT1S}\n"+
		"do: [a: {"+s.post("/tick", ".time")+"}, b: {emit: {event: {with: {type: tick, source: clock, data: '${ . }'}}}}]"))
	if status := ds[0].post("news-kn-broker", "of another type"); status != http.StatusAccepted {
		t.Fatalf("answered %d", status)
	}
	s.await(t, "/heard", 4)
	ds[0].kill()
	w.gone("d-1")
	s.await(t, "/heard", len(s.requests("/heard"))+2)

	w.workflow("hears", definition("", "do: [a: {wait: PT1S}]"))
	w.awaitGone("hears-schedule-kn-trigger", false)
	all := s.requests("")
	slices.Sort(all)
	if len(slices.Compact(slices.Clone(all))) != len(all) || slices.Contains(all, "/heard null") {
		t.Errorf("a time has two runs, or a run has no time: %q", all)
	}
}

func TestRunsOfADeletedWorkflowAreHeld(t *testing.T) {
	w := begin(t)
	w.secrets()
	w.configure(map[string]string{"dispatch": "drainOnDelete: 1s"})
	d, s, last, user := w.dispatcher("d-1", "127.0.0.1"), newShop(t), newLedger(t), w.user()
	last.setFail(true)
	w.broker("news")
	text := definition("sidestep.dev/broker: news, sidestep.dev/targets: {t: {uri: '"+last.url+"'}}, "+
		"sidestep.dev/channel: {delivery: {retry: 1000, backoffPolicy: linear, backoffDelay: PT2S, backoffMax: PT2S}}",
		"do:\n- a: {"+s.post("/begun", ".")+"}\n"+
			"- b: {listen: {to: {one: {with: {type: t}, correlate: {id: {from: .id, expect: go}}}}}}\n"+
			"- c: {"+s.post("/woken", "1")+"}\n- d: {call: event, with: {target: t, event: {type: t, id: done}}}")
	remove := func() {
		t.Helper()
		w.removeWorkflow("order")
		await.For(t, "the run to be held", func() error {
			all, err := user.Removed(t.Context())
			if err == nil && (len(all) != 1 || all[0].Kind != "workflow" || all[0].Events == 0) {
				err = fmt.Errorf("%+v wait", all)
			}
			return err
		})
		if _, _, err := w.leave(nil); err == nil || !strings.HasSuffix(err.Error(), "lists then: "+w.namespace+"/order") {
			t.Errorf("a rollback with a stored run: %v", err)
		}
	}
	w.workflow("order", text)
	w.workflowSays("order", "")
	d.expect("order", "1", "202")
	s.await(t, "/begun 1", 1)
	remove() // delete the workflow while the run is listening
	w.workflow("order", text)
	w.workflowSays("order", "")
	if status := d.post("news-kn-broker", "go"); status != http.StatusAccepted {
		t.Fatalf("answered %d", status)
	}
	s.await(t, "/woken", 1)
	remove() // delete the workflow while the run waits for its last call to succeed
	last.setFail(false)
	if err := user.Decide(t.Context(), w.namespace+"/order", true); err != nil {
		t.Fatal(err)
	}
	await.For(t, "the run to end", func() error { return last.has("done") })
	if got := s.requests(""); len(got) != 2 {
		t.Errorf("calls were repeated: %q", got)
	}
}

func TestAWorkflowWaitsUntilNoOlderDispatcherRuns(t *testing.T) {
	w := begin(t)
	d := w.dispatcher("d-1", "127.0.0.1")
	l, err := net.Listen("tcp", net.JoinHostPort("127.0.0.2", w.admin))
	if err != nil {
		t.Fatal(err)
	}
	older := &http.Server{ReadHeaderTimeout: time.Minute, Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(map[string]any{"epoch": 1, "observed": 1, "partitions": true, "earlySteps": true})
	})}
	go older.Serve(l)
	defer older.Close()
	w.pod("d-0", "127.0.0.2")
	w.workflow("order", definition("sidestep.dev/reply: {uri: '"+newShop(t).url+"'}", "do: [a: {set: {a: 1}}]"))
	if is := w.workflowSays("order", "dispatcher d-0 is of an older release"); is.Status.Address != nil || w.get("order").Status.Backend != "" {
		t.Errorf("dispatchers know it: %+v", is.Status)
	}
	w.gone("d-0")
	w.workflowSays("order", "")
	d.expect("order", "{}", "202")

	// Drop spec.workflow, as an older dispatcher would. The channel must then have no subscription to deliver to.
	c := w.get("order")
	c.Spec.Workflow = nil
	if table, _, _ := watch.Table([]*v1alpha1.SidestepChannel{c}, watch.Options{}); len(table.Channels[0].Subscriptions) > 0 {
		t.Errorf("an older dispatcher would deliver to %+v", table.Channels[0].Subscriptions[0])
	}
}
