package e2etest

import (
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// hack/cluster has no volume snapshots, so these scripts copy the volumes' directories.
const (
	copyVolumes = `kubectl get pv -o 'jsonpath={range .items[?(@.spec.claimRef)]}{.spec.claimRef.name} {.spec.local.path}{"\n"}{end}' |
while read -r claim path; do cp -a "$path" "$claim"; done`
	restoreVolumes = `n=0
for claim in data-*; do
  n=$((n + 1))
  cp -a "$claim/." "$(kubectl get pv local-$n -o 'jsonpath={.spec.local.path}')"
  component=$(echo "$claim" | cut -d- -f3)
  echo "apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: $claim, namespace: knative-eventing, labels: {app.kubernetes.io/name: sidestep, app.kubernetes.io/component: $component}}
spec: {volumeName: local-$n, accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Gi}}}" | kubectl create -f -
done`
	installFile = `"$REPO"/hack/release registry.local/sidestep dev | kubectl apply -f -` + "\n" + awaitRollout
)

// Orders must complete after a backup is restored on a new cluster. At backup time, a tenth are waiting to retry a charge that
// the bank has already seen. Half are busy in nested flows, timers and calls. The rest await an approval or a cancellation.
func TestOrdersOutliveTheirCluster(t *testing.T) {
	c := newSite(t)
	orders := c.shop.Orders
	var restored atomic.Bool
	c.mux.HandleFunc("/charge/{n}", func(w http.ResponseWriter, r *http.Request) {
		c.shop.ServeHTTP(w, r)
		if n, _ := strconv.Atoi(r.PathValue("n")); n%10 == 5 && !restored.Load() {
			w.Header().Set("Retry-After", "60")
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	})
	var links sync.Map
	c.mux.HandleFunc("/ask/{n}", func(w http.ResponseWriter, r *http.Request) {
		link := r.Header.Get("Sidestep-Answer-Link")
		if old, _ := links.LoadOrStore(r.PathValue("n"), link); old != link {
			t.Errorf("order %s has got a second link", r.PathValue("n"))
		}
		c.shop.ServeHTTP(w, r)
	})
	others := newOtherWaits(c, &restored)

	c.sh(installFile)
	s := c.applyShop()
	others.apply(s)
	o := s.operator()
	c.buy(s)
	c.reaches(orders/20, 0)
	c.stopsForVeleroAndStartsAgain()
	c.mustSend(s.plainURL(), "after-the-backup", 1)
	c.ends("after-the-backup", 1)
	c.reaches(orders*9/10, 0)
	others.begin(o)
	c.decide(orders / 2)
	c.reaches(0, orders/20)

	c.sh(c.documented("administration/backup.md", "--replicas=0"))
	c.dispatchers.Store("")
	c.sh(copyVolumes)
	c.sh(c.documented("administration/backup.md", "> sidestep-state.yaml"))
	c.isStillStopped()
	c.say("backed up, when", c.shop.Report().Ended, "orders had ended")
	c.sh("$RENEW")
	c.shop.Client.CloseIdleConnections()
	restored.Store(true)
	c.say("the new cluster is up")

	c.sh(restoreVolumes)
	c.sh(c.documented("administration/backup.md", "create -f sidestep-state"))
	c.sh(installFile)
	s = c.applyShop()
	others.apply(s)
	c.say("restored")
	c.prints(c.documented("administration/backup.md", "/unowned"), "^$")
	// Run the manual's command for dropping ownerless events. It must drop nothing, since the restored flow owns its events.
	c.sh(c.documented("administration/backup.md", "drop-unowned"))
	c.prints(inSystem+`get configmap sidestep-state -o 'jsonpath={.metadata.annotations.sidestep\.dev/drop-unowned}'`, "^$")

	close(c.decisions)
	c.reaches(orders, orders)
	res, text := c.post(c.shop.Workflow, `{"n": "0"}`, http.Header{"Idempotency-Key": {"0"}, "Content-Type": {"application/json"}})
	if res.Header.Get("Sidestep-Repeat") == "" {
		t.Errorf("an order from before the backup has lost its name: %s %s", res.Status, text)
	}
	c.prints(c.documented("administration/backup.md", "/unowned"), "^$")
	o = s.operator()
	others.end(o)
	o.findsEachEndedOnce("order", orders)
}

// stopsForVeleroAndStartsAgain follows the manual's steps for backing up a cluster and resuming it, except for Velero's own
// commands. It replaces the manual's busybox image with a local one, because hack/cluster cannot pull images.
func (c *site) stopsForVeleroAndStartsAgain() {
	c.t.Helper()
	const sleeper = "image: busybox:1.37\n    command: [sleep, infinity]"
	c.sh(c.documented("administration/backup.md", "--replicas=0"))
	c.sh(strings.Replace(c.documented("administration/backup.md", sleeper), sleeper, "image: registry.local/pause:dev", 1))
	mounted := c.sh(inSystem + "get pods -l app.kubernetes.io/name=sidestep-backup -o 'jsonpath={.items[*].spec.volumes[*].persistentVolumeClaim.claimName}'")
	if claims := c.sh(inSystem + "get pvc -o 'jsonpath={.items[*].metadata.name}'"); mounted != claims {
		c.t.Errorf("the pods for Velero mount %q, want %q", mounted, claims)
	}
	c.sh(c.documented("administration/backup.md", "delete pod -l app.kubernetes.io/name=sidestep-backup"))
	c.isStillStopped()
	const storePods = "sidestep-store --replicas="
	c.sh(strings.Replace(c.documented("administration/backup.md", storePods+"1"), storePods+"1", storePods+envOr("STORE", "1"), 1))
	c.sh(awaitRollout)
	c.say("the store and history run again")
}

// isStillStopped fails the test if the store or history was started while its volume was being saved.
func (c *site) isStillStopped() {
	c.t.Helper()
	if replicas := c.sh(inSystem + "get statefulset sidestep-store sidestep-history -o 'jsonpath={.items[*].spec.replicas}'"); replicas != "0 0" {
		c.t.Fatalf("during the backup, the replicas of the store and history are %q, want 0 of each", replicas)
	}
}

// otherWaits tests the restore of states that the order workflow never reaches: a paused step with a large payload, a cancelled
// run, a dead letter, rate-limited calls and an incomplete join.
type otherWaits struct {
	*site
	branches, joined, redriven atomic.Int32
	limited                    sync.Map // idempotency keys of the rate-limited calls received so far
}

const largePayload, limitedCalls = 3 << 20, 3

func newOtherWaits(c *site, restored *atomic.Bool) *otherWaits {
	x := &otherWaits{site: c}
	c.mux.HandleFunc("/branch/{pace}", func(w http.ResponseWriter, r *http.Request) {
		if r.PathValue("pace") == "slow" && !restored.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		x.branches.Add(1)
		for _, name := range []string{"Ce-Specversion", "Ce-Id", "Ce-Source", "Ce-Type"} {
			w.Header()[name] = r.Header[name]
		}
	})
	c.mux.HandleFunc("/joined", func(http.ResponseWriter, *http.Request) { x.joined.Add(1) })
	c.mux.HandleFunc("/limited", func(_ http.ResponseWriter, r *http.Request) { x.limited.Store(r.Header.Get("Idempotency-Key"), true) })
	c.mux.HandleFunc("/broken", func(w http.ResponseWriter, _ *http.Request) {
		if restored.Load() {
			x.redriven.Add(1)
		} else {
			w.WriteHeader(http.StatusBadRequest)
		}
	})
	return x
}

func (x *otherWaits) apply(s *scene) {
	s.apply(fmt.Sprintf(`
apiVersion: flows.knative.dev/v1
kind: Parallel
metadata: {name: both}
spec:
  channelTemplate: {apiVersion: %[2]s, kind: SidestepChannel, spec: {join: {within: 1h}}}
  reply: {uri: "%[1]s/joined"}
  branches:
  - {subscriber: {uri: "%[1]s/branch/fast"}}
  - {subscriber: {uri: "%[1]s/branch/slow"}, delivery: {retry: 100, backoffPolicy: linear, backoffDelay: PT5S}}
`, x.url, ourVersion))
	for name, metadata := range map[string]string{"broken": "", "limited": "sidestep.dev/limit: {name: slow, rate: 1/m}"} {
		s.workflow(name, fmt.Sprintf(`document: {dsl: '1.0.3', namespace: shop, name: %s, version: '1'}
do: [call: {metadata: {%s}, call: http, with: {method: post, endpoint: '%s/%[1]s'}}]`, name, metadata, x.url))
	}
	s.ready("flows.knative.dev/v1", "Parallel", "both")
}

func (x *otherWaits) begin(o *operator) {
	o.must("pause plain")
	x.mustSend(o.plainURL(), "cancelled", 1)
	x.mustSend(o.plainURL(), "large", largePayload)
	o.must("cancel cancelled --yes")
	x.mustSend(o.status("flows.knative.dev/v1", "Parallel", "both", "address", "url"), "both", 1)
	x.mustSend(o.status(ourVersion, "SidestepWorkflow", "broken", "address", "url"), "dead", 1)
	await.For(x.t, "the dead letter", func() error { _, err := o.types("dead show dead"); return err })
	await.For(x.t, "the fast branch", func() bool { return x.branches.Load() > 0 })
	for n := range limitedCalls {
		x.mustSend(o.status(ourVersion, "SidestepWorkflow", "limited", "address", "url"), fmt.Sprint("limited-", n), 1)
	}
}

func (x *otherWaits) end(o *operator) {
	if _, ended := x.ended.Load("large"); ended || x.redriven.Load() > 0 {
		x.t.Errorf("the paused event has ended: %t; the dead letter was sent %d times", ended, x.redriven.Load())
	}
	o.must("resume plain")
	x.ends("large", largePayload)
	o.must("dead redrive broken")
	await.Within(x.t, guard, "the other waits", func() error {
		limited := 0
		for range x.limited.Range {
			limited++
		}
		if x.redriven.Load() != 1 || x.joined.Load() != 1 || limited != limitedCalls {
			return fmt.Errorf("%d redriven, %d joined, %d limited calls", x.redriven.Load(), x.joined.Load(), limited)
		}
		return nil
	})
	if _, ended := x.ended.Load("cancelled"); ended {
		x.t.Error("the cancelled run has gone on")
	}
}
