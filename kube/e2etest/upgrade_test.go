package e2etest

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// The install files of two releases, the older first. See hack/upgrade.
var (
	olderFile = os.Getenv("SIDESTEP_OLDER")
	newerFile = os.Getenv("SIDESTEP_NEWER")
)

const (
	storeOnly   = "app.kubernetes.io/component=store"
	allButStore = "app.kubernetes.io/component!=store"
	// neitherStoreNorDispatcher is a label selector for upgrading the controller ahead of the store and the dispatchers.
	neitherStoreNorDispatcher = "app.kubernetes.io/component notin (store,dispatcher)"
)

// upgradeOrders is how many orders are already waiting when the upgrade begins. As many again are posted during the upgrade.
const upgradeOrders = 1500

// kubectl runs kubectl, and returns its standard output and standard error.
func (s *scene) kubectl(args ...string) (out, said string) {
	s.t.Helper()
	var stdout, stderr bytes.Buffer
	cmd := exec.CommandContext(s.ctx, "kubectl", args...)
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	if err := cmd.Run(); err != nil {
		s.t.Fatalf("kubectl %s: %v\n%s", strings.Join(args, " "), err, &stderr)
	}
	return stdout.String(), stderr.String()
}

// install applies an install manifest, and waits for the rollout.
func (s *scene) install(file string, only ...string) {
	s.t.Helper()
	began := time.Now()
	args := []string{"apply", "-f", file}
	for _, selector := range only {
		args = append(args, "-l", selector)
	}
	s.kubectl(args...)
	s.kubectl("-n", system, "rollout", "status", "--timeout=300s",
		"statefulset/sidestep-store", "deployment/sidestep-controller", "deployment/sidestep-dispatcher")
	s.t.Logf("%s %s is installed after %v", file, strings.Join(only, ""), time.Since(began).Round(time.Second))
}

// aside is a channel with three subscribers that cannot take events: "late" is down, "never" always responds 503, and "paused" is
// paused.
const aside = `
apiVersion: messaging.sidestep.dev/v1alpha1
kind: SidestepChannel
metadata: {name: aside, annotations: {sidestep.dev/paused: paused}}
---
apiVersion: messaging.knative.dev/v1
kind: Subscription
metadata: {name: paused}
spec:
  channel: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel, name: aside}
  subscriber: {ref: {apiVersion: v1, kind: Service, name: paused}}
  delivery: {retry: 100, backoffPolicy: linear, backoffDelay: PT2S}
---
apiVersion: messaging.knative.dev/v1
kind: Subscription
metadata: {name: late}
spec:
  channel: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel, name: aside}
  subscriber: {ref: {apiVersion: v1, kind: Service, name: late}}
  delivery: {retry: 100, backoffPolicy: linear, backoffDelay: PT2S}
---
apiVersion: messaging.knative.dev/v1
kind: Subscription
metadata: {name: never}
spec:
  channel: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel, name: aside}
  subscriber: {ref: {apiVersion: v1, kind: Service, name: never}}
  delivery: {retry: 1, backoffPolicy: linear, backoffDelay: PT0.1S}
`

// wide is a channel with several partitions, which the first release does not support.
const wide = `
apiVersion: messaging.sidestep.dev/v1alpha1
kind: SidestepChannel
metadata: {name: wide}
spec: {partitions: 4}
---
apiVersion: messaging.knative.dev/v1
kind: Subscription
metadata: {name: wide}
spec:
  channel: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel, name: wide}
  subscriber: {ref: {apiVersion: v1, kind: Service, name: wide}}
`

// No event is lost and no request is refused, except on connections that a dispatcher up to format 3 closes when it stops. If the
// older release has workflows, its runs finish during and after the upgrade.
func TestNothingIsLostOnTheWayToANewerReleaseAndBack(t *testing.T) {
	if olderFile == "" || newerFile == "" {
		t.Skip(`needs the install files of two releases: run "hack/upgrade"`)
	}
	s := newScene(t)
	s.install(olderFile)
	s.part("end", "collect")
	for _, step := range []string{"a", "b", "c"} {
		s.part(step, "answer", "--name", step)
	}
	f := s.flow("Always", "a", "b", "c")
	f.post(rate...)
	f.untroubled("before the upgrade")
	hasWorkflows := releaseHas(t, olderFile, "kind: SidestepWorkflow") // from format 4 on
	var waiting, fresh *shop
	if hasWorkflows {
		waiting = newScene(t).openShop(upgradeOrders, "--held")
		waiting.awaitAsked(upgradeOrders)
	}

	// Upgrade the controller first. A new feature (partitions) must be usable while the dispatchers are still old.
	s.install(newerFile, neitherStoreNorDispatcher)
	s.part("wide", "collect")
	s.apply(wide)
	s.ready("messaging.knative.dev/v1", "Subscription", "wide")
	parted := s.feed("by-older", "wide", 200)

	finishRollout := s.runBothBuilds()
	f.untroubled("with dispatchers of both releases")
	if waiting != nil {
		// Start, wake and finish runs while both releases are serving. Leave most new orders in flight for the rest of the rollout.
		waiting.decide(upgradeOrders / 3)
		waiting.awaitEnded(upgradeOrders / 3)
		fresh = newScene(t).openShop(upgradeOrders)
		fresh.awaitEnded(upgradeOrders / 10)
		waiting.decide(upgradeOrders / 3)
	}
	finishRollout()
	if !hasWorkflows {
		f.excuseClosedConnections()
	}

	// Check the upgraded dispatchers, then upgrade the store. While the store restarts, dispatchers must wait rather than refuse
	// events.
	f.untroubled("with newer dispatchers")
	parted = append(parted, s.feed("by-newer", "wide", 200)...)
	await.For(s.t, "what went to partitions", func() error { return s.got("wide", parted) })
	s.install(newerFile)
	f.untroubled("with a newer store")
	if waiting != nil {
		waiting.decide(upgradeOrders / 3)
		waiting.awaitEnded(upgradeOrders)
		fresh.awaitEnded(upgradeOrders)
		s.kubectl("delete", "namespace", waiting.ns, fresh.ns, "--timeout=300s") // workflows would block the rollback
	}
	s.kubectl("-n", s.ns, "delete", "subscription/wide", "sidestepchannel/wide", "--timeout=60s") // partitions block a rollback

	ids := s.strand(50)
	letters, said := s.kubectl("-n", system, "exec", "deployment/sidestep-controller", "--", "/app", "rollback")
	t.Logf("rollback: %s", said)
	s.areDeadLetters(letters, ids)
	// Only require a count above 0. The command does not count events that are in flight or waiting in memory.
	if !strings.Contains(said, " events that waited") || strings.Contains(said, "\n0 events that waited") {
		t.Errorf("rollback says %q: nothing waited, so that this shows little", said)
	}
	f.untroubled("after the command")
	s.install(olderFile, storeOnly)
	f.untroubled("with the older store")
	s.install(olderFile)
	f.untroubled("with the older release")

	// Check the pause only if the older release supports pausing. Pausing shipped together with partitions, so look for
	// partitions in the manifest.
	if releaseHas(t, olderFile, "partitions:") {
		if s.got("paused", ids[:1]) == nil {
			t.Error("the older release has called a paused step")
		}
		s.kubectl("-n", s.ns, "annotate", "sidestepchannel/aside", "sidestep.dev/paused-")
	}
	s.kubectl("-n", s.ns, "scale", "deployment/late", "--replicas=1")
	for _, name := range []string{"late", "paused"} {
		await.For(s.t, "what was held for "+name, func() error { return s.got(name, ids) })
	}
	for id, a := range f.stop().Came {
		if a.Way != "abc" {
			t.Errorf("event %s went the way %q, want abc", id, a.Way)
		}
	}

	// Upgrade again, and check that runs complete. The rollback command stalls runs for an hour, so the upgrade must resume them.
	s.install(newerFile)
	newScene(t).openShop(10).awaitEnded(10)
}

// releaseHas reports whether a release's install manifest contains text.
func releaseHas(t *testing.T, file, text string) bool {
	t.Helper()
	objects, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return bytes.Contains(objects, []byte(text))
}

// runBothBuilds starts one dispatcher of the newer release beside the older ones, which stay until finish is called. finish
// returns when they have ended.
func (s *scene) runBothBuilds() (finish func()) {
	s.t.Helper()
	older := s.pods(system, dispatchers)
	patch := func(spec string) {
		s.kubectl("-n", system, "patch", "deployment/sidestep-dispatcher", "-p", `{"spec": `+spec+`}`)
	}
	builds := func() int {
		images := make(map[string]bool)
		for _, p := range s.pods(system, dispatchers) {
			if p.Status.ContainerStatuses[0].Ready {
				images[p.Spec.Containers[0].Image] = true
			}
		}
		return len(images)
	}
	patch(`{"paused": true}`)
	s.kubectl("apply", "-f", newerFile, "-l", allButStore)
	// With this minReadySeconds, the new pod serves as soon as it is ready, but replaces no old pod for an hour.
	patch(`{"paused": false, "minReadySeconds": 3600, "progressDeadlineSeconds": 7200}`)
	await.For(s.t, "dispatchers of both releases", func() bool { return builds() == 2 })
	return func() {
		s.t.Helper()
		if n := builds(); n != 2 {
			s.t.Errorf("dispatchers of %d releases have run until now, want 2", n)
		}
		patch(`{"minReadySeconds": null, "progressDeadlineSeconds": null}`)
		s.install(newerFile, allButStore)
		for _, p := range older {
			s.kubectl("-n", system, "wait", "--for=delete", "pod/"+p.Name, "--timeout=120s")
		}
	}
}

// excuseClosedConnections keeps the next call of f.untroubled from counting the requests so far whose connection was closed.
// Dispatchers up to format 3 close idle connections without notice when they stop, and a request may just be under way on one.
func (f *flow) excuseClosedConnections() {
	f.t.Helper()
	refused := f.posted().Refused
	for _, cause := range []string{"EOF", "connection reset by peer", "http: server closed idle connection"} {
		why := "no answer: " + cause
		if n := refused[why] - f.refused[why]; n > 0 {
			f.t.Logf("while the older dispatchers stopped: %d requests got %s", n, why)
			f.refused[why] = refused[why]
		}
	}
}

// untroubled waits until events flow, and checks that no request was refused since its previous call.
func (f *flow) untroubled(when string) {
	f.t.Helper()
	f.flowing()
	refused := f.posted().Refused
	for why, n := range refused {
		if n > f.refused[why] {
			f.t.Errorf("%s: %d requests were refused: %s", when, n-f.refused[why], why)
		}
	}
	f.refused = refused
}

// strand posts n events that cannot be delivered yet, and returns their IDs.
func (s *scene) strand(n int) []string {
	s.t.Helper()
	s.part("late", "collect")
	s.part("paused", "collect")
	s.part("never", "answer", "--fail", "1")
	s.kubectl("-n", s.ns, "scale", "deployment/late", "--replicas=0")
	s.apply(aside)
	for _, name := range []string{"late", "never", "paused"} {
		s.ready("messaging.knative.dev/v1", "Subscription", name)
	}
	s.kubectl("-n", s.ns, "wait", "--for=delete", "pod", "-l", "app=late", "--timeout=60s")
	ids := s.feed("feeder", "aside", n)
	time.Sleep(5 * time.Second) // let the events fail and move to side logs
	if s.got("paused", ids[:1]) == nil {
		s.t.Error("a paused step was called")
	}
	return ids
}

// feed starts a client with the given name that posts n events to a channel, and returns their IDs.
func (s *scene) feed(name, channel string, n int) []string {
	s.t.Helper()
	s.part(name, "post", "--to", "http://"+channel+"-kn-channel."+s.ns+".svc.cluster.local", "--events", strconv.Itoa(n))
	var fed posted
	await.For(s.t, "all to be answered", func() error {
		if err := s.ask("GET", name, "report", &fed); err != nil {
			return err
		}
		answered := len(fed.Accepted)
		for _, refused := range fed.Refused {
			answered += refused
		}
		if answered < n {
			return fmt.Errorf("%d of %d are", answered, n)
		}
		return nil
	})
	if len(fed.Refused) > 0 {
		s.t.Errorf("%s: requests were refused: %v", name, fed.Refused)
	}
	return fed.Accepted
}

// got returns an error unless the collector has received all the events.
func (s *scene) got(collector string, ids []string) error {
	var c collected
	if err := s.ask("GET", collector, "report", &c); err != nil {
		return err
	}
	for _, id := range ids {
		if c.Came[id].Times == 0 {
			return fmt.Errorf("%s is missing, %d came", id, len(c.Came))
		}
	}
	return nil
}

// areDeadLetters checks that the JSON lines contain a dead letter with error code 503 for each ID.
func (s *scene) areDeadLetters(lines string, ids []string) {
	s.t.Helper()
	got := make(map[string]bool)
	for _, line := range strings.Split(strings.TrimSpace(lines), "\n") {
		var letter struct{ ID, KnativeErrorCode string }
		if err := json.Unmarshal([]byte(line), &letter); err != nil {
			s.t.Fatalf("%v in %.500q", err, line)
		}
		if letter.KnativeErrorCode != "503" {
			s.t.Errorf("dead letter %s has the code %q", letter.ID, letter.KnativeErrorCode)
		}
		got[letter.ID] = true
	}
	for _, id := range ids {
		if !got[id] {
			s.t.Errorf("there is no dead letter %s, but %d others", id, len(got))
			return
		}
	}
}
