//go:build unix

package main

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
)

// natsTrial runs two dispatchers on three NATS servers under load, while adding and removing flows. Half of the flows are PerKey.
type natsTrial struct {
	*testing.T
	cluster     brokertest.Cluster
	dispatchers []*installation
	step        *endpoint
	payloads    string
	dice        *dice
	flows       []*natsFlow
	made        int

	mu       sync.Mutex
	accepted map[string]int          // by key, which begins with the flow's name
	arrived  map[string]map[int]bool // by key and event number
	failed   map[string]bool         // the events whose first attempt has failed
	holding  string                  // name of the flow whose calls all fail for now
}

type natsFlow struct {
	name    string
	stop    context.CancelFunc
	sending sync.WaitGroup
}

const natsStreams = 2

func newNATSTrial(t *testing.T) *natsTrial {
	dispatcherBinary(t)
	r := &natsTrial{
		T: t, cluster: brokertest.StartCluster(t), payloads: t.TempDir(), dice: newDice(t),
		accepted: map[string]int{}, arrived: map[string]map[int]bool{}, failed: map[string]bool{},
	}
	r.step = startEndpoint(t, r)
	key := filepath.Join(t.TempDir(), "key")
	for range 2 {
		i := install(t, "", "")
		i.args = []string{"--key", key}
		r.dispatchers = append(r.dispatchers, i)
	}
	r.addFlow() // The first two flows run for the whole test.
	r.addFlow()
	return r
}

// ServeHTTP is the step of all flows. It fails one event of each key once, so that events have to wait for a retry. The
// long-lived flow ordered0 is exempt, because in older releases its ordered queue never catches up with its sender.
func (r *natsTrial) ServeHTTP(w http.ResponseWriter, q *http.Request) {
	key, id := q.Header.Get("Ce-Partitionkey"), q.Header.Get("Ce-Id")
	n, _ := strconv.Atoi(id)
	r.mu.Lock()
	defer r.mu.Unlock()
	if strings.HasPrefix(key, r.holding+"/") || n == 3 && !strings.HasPrefix(key, "ordered0/") && !r.failed[key+" "+id] {
		r.failed[key+" "+id] = true
		w.WriteHeader(http.StatusInternalServerError)
		return
	}
	if r.arrived[key] == nil {
		r.arrived[key] = map[int]bool{}
	}
	if strings.HasPrefix(key, "ordered") && n > 0 && !r.arrived[key][n-1] {
		r.Errorf("key %s: event %d came before %d", key, n, n-1)
	}
	r.arrived[key][n] = true
}

func (r *natsTrial) writeFiles() {
	yaml := fmt.Sprintf(`{apiVersion: v1, kind: ConfigMap, metadata: {name: config-sidestep}, data: {backend: nats,
  nats: '{url: "%s", replicas: 3, streams: %d}', claim-check: 'store: file://%s'}}`, r.cluster.URL(), natsStreams, r.payloads)
	for _, f := range r.flows {
		spec := "Never"
		if strings.HasPrefix(f.name, "ordered") {
			spec += ", ordering: PerKey"
		}
		yaml += "\n---\n" + strings.Replace(sequenceYAML(spec, "retry: 50, backoffPolicy: linear, backoffDelay: PT2S", r.step), "numbered", f.name, 1)
	}
	for _, i := range r.dispatchers {
		if os.WriteFile(i.flow+"~", []byte(yaml), 0o600) != nil || os.Rename(i.flow+"~", i.flow) != nil {
			r.Fatal("cannot write", i.flow)
		}
	}
}

// addFlow adds a flow, and a sender for each dispatcher.
func (r *natsTrial) addFlow() *natsFlow {
	ctx, stop := context.WithCancel(r.Context())
	f := &natsFlow{name: fmt.Sprint([]string{"ordered", "plain"}[r.made%2], r.made), stop: stop}
	r.flows, r.made = append(r.flows, f), r.made+1
	r.writeFiles()
	for n, i := range r.dispatchers {
		f.sending.Go(func() {
			r.send(ctx, "http://"+i.listen+"/default/"+f.name+"-kn-sequence-0", fmt.Sprint(f.name, "/", n))
		})
	}
	r.Cleanup(f.sending.Wait)
	return f
}

// send posts the events of one key, each until it is accepted.
func (r *natsTrial) send(ctx context.Context, url, key string) {
	for n := 0; ctx.Err() == nil; time.Sleep(3 * pause) {
		q, _ := http.NewRequestWithContext(ctx, http.MethodPost, url, strings.NewReader(post{event: n}.data()))
		for name, value := range map[string]string{"Specversion": "1.0", "Type": "t", "Source": key, "Partitionkey": key, "Id": strconv.Itoa(n)} {
			q.Header.Set("Ce-"+name, value)
		}
		if answer, err := http.DefaultClient.Do(q); err == nil && answer.Body.Close() == nil && answer.StatusCode == http.StatusAccepted {
			n++
			r.locked(func() { r.accepted[key] = n })
		}
	}
}

func (r *natsTrial) locked(f func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f()
}

// drain stops a flow's senders, and waits for all its accepted events.
func (r *natsTrial) drain(f *natsFlow) {
	f.stop()
	f.sending.Wait()
	defer r.logStreamsIfFailed()
	await.For(r, "the accepted events", func() error {
		r.mu.Lock()
		defer r.mu.Unlock()
		for _, key := range []string{f.name + "/0", f.name + "/1"} {
			for n := range r.accepted[key] {
				if !r.arrived[key][n] {
					return fmt.Errorf("key %s: event %d is missing; %d of %d have arrived", key, n, len(r.arrived[key]), r.accepted[key])
				}
			}
		}
		return nil
	})
}

// logStreamsIfFailed shows whether missing events are still stored, and whether their consumer knows of them.
func (r *natsTrial) logStreamsIfFailed() {
	for n := 0; n < natsStreams && r.Failed(); n++ {
		nc := r.cluster.Connect(r).Conn()
		for operation, question := range map[string]string{
			"STREAM.INFO": `{"subjects_filter":">"}`, "CONSUMER.LIST": "", "STREAM.MSG.GET": `{"seq":1,"next_by_subj":"sidestep.log.>"}`,
		} {
			if m, err := nc.Request(fmt.Sprintf("$JS.API.%s.sidestep-%02x", operation, n), []byte(question), 10*time.Second); err == nil {
				r.Logf("%s", m.Data)
			}
		}
	}
}

// round injects a random fault into one NATS node, and adds a flow meanwhile. That flow's step rejects all events until the node
// has recovered and been elected leader.
func (r *natsTrial) round(faults ...string) {
	node, fault := r.cluster[r.dice.roll(len(r.cluster))], faults[r.dice.roll(len(faults))]
	r.Logf("%s flow %d: %s %s", time.Now().Format(time.TimeOnly), r.made, fault, node.Address)
	switch fault {
	case "stop":
		node.Stop()
	case "kill", "empty":
		node.Kill()
	case "freeze":
		node.Signal(syscall.SIGSTOP)
	}
	f := r.addFlow()
	r.locked(func() { r.holding = f.name })
	await.For(r, "the new flow to accept events", func() (enough bool) {
		r.locked(func() { enough = r.accepted[f.name+"/0"]+r.accepted[f.name+"/1"] >= 20 })
		return enough
	})
	switch fault {
	case "stop", "kill":
		node.Restart(r)
	case "empty":
		node.Empty(r)
	case "freeze":
		node.Signal(syscall.SIGCONT)
	}
	r.cluster.AwaitReplicas(r)
	r.cluster.Elect(r, node)
	r.locked(func() { r.holding = "" })
	if f.stop(); len(r.flows) > 5 {
		r.drain(r.flows[2])
		r.flows = append(r.flows[:2], r.flows[3:]...)
	}
	r.cluster.AwaitReplicas(r)
}

func (r *natsTrial) awaitStreams(what string, holds func(*jetstream.StreamInfo) bool) {
	js := r.cluster.Connect(r)
	defer r.logStreamsIfFailed()
	for n := range natsStreams {
		await.For(r, what, func() error {
			time.Sleep(100 * time.Millisecond)
			s, err := js.Stream(r.Context(), fmt.Sprintf("sidestep-%02x", n))
			if err == nil && !holds(s.CachedInfo()) {
				err = fmt.Errorf("stream %d has %v retention and %+v", n, s.CachedInfo().Config.Retention, s.CachedInfo().State)
			}
			return err
		})
	}
}

func (r *natsTrial) finish() {
	for _, f := range r.flows {
		r.drain(f)
	}
	r.awaitStreams("empty streams", func(i *jetstream.StreamInfo) bool { return i.State.Msgs == 0 })
	events := 0
	for _, n := range r.accepted {
		events += n
	}
	r.Logf("all %d accepted events of %d flows have arrived", events, r.made)
}

var nodeFaults = []string{"stop", "kill", "freeze", "empty"}

// SIDESTEP_FAULTS is the number of faults, and SIDESTEP_NATS_SERVER names a server of another version.
func TestNATSCluster_LosesNothingWhileNodesFail(t *testing.T) {
	faults, _ := strconv.Atoi(os.Getenv("SIDESTEP_FAULTS"))
	if faults == 0 {
		t.Skip("takes long: run make test-nats")
	}
	t.Parallel()
	r := newNATSTrial(t)
	for _, i := range r.dispatchers {
		i.start(t)
	}
	r.round("election") // start with all nodes up, which nats-server 2.11 needs to create the last stream
	for range faults {
		r.round(nodeFaults...)
	}
	r.finish()
}

// The test upgrades two dispatchers, then downgrades them. It injects node failures only while both are upgraded, because the
// older release's stream settings are not safe against them.
func TestNATSCluster_LosesNothingInAnUpgradeAndBack(t *testing.T) {
	if os.Getenv("SIDESTEP_FAULTS") == "" {
		t.Skip("builds an older release: run make test-nats")
	}
	t.Parallel()
	older, newer := releasedBinary(t, "85a56ca7", "SIDESTEP_FORMAT_5"), dispatcherBinary(t)
	r := newNATSTrial(t)
	run := func(n int, binary string, want jetstream.RetentionPolicy) {
		i := r.dispatchers[n]
		if i.cmd != nil {
			i.terminate(t)
		}
		i.binary = binary
		i.start(t)
		for end := time.Now().Add(45 * time.Second); time.Now().Before(end); { // allow time for the streams to be converted
			r.round("election")
		}
		r.awaitStreams(want.String()+" retention", func(i *jetstream.StreamInfo) bool { return i.Config.Retention == want })
	}
	r.dispatchers[1].binary = older
	r.dispatchers[1].startOlder(t)
	run(0, newer, jetstream.InterestPolicy)
	run(1, newer, jetstream.LimitsPolicy)
	for _, fault := range append(nodeFaults, nodeFaults...) {
		r.round(fault)
	}
	if out, err := exec.CommandContext(t.Context(), newer, "downgrade", "-f", r.dispatchers[0].flow).CombinedOutput(); err != nil {
		t.Fatalf("downgrade: %v: %s", err, out)
	}
	run(0, older, jetstream.InterestPolicy)
	run(1, older, jetstream.InterestPolicy)
	r.finish()
}

func TestNATSCluster_AProcessWaitsForItsElection(t *testing.T) {
	t.Parallel()
	r := newNATSTrial(t)
	r.cluster[1].Kill()
	r.cluster[2].Kill()
	i := r.dispatchers[0]
	i.launch(t)
	await.For(t, "the process to say that it waits", func() bool {
		i.alive(t)
		return i.stderr.count("waiting for NATS") > 0
	})
	r.cluster[1:].Restart(t)
	await.For(t, "an event to arrive", func() (arrived bool) {
		i.alive(t)
		r.locked(func() { arrived = len(r.arrived) > 0 })
		return arrived
	})
}

// startOlder starts the older release on a new cluster, and returns its URL. That release exits while the cluster cannot place a
// stream, so it is restarted as a supervisor would. A stream placed beforehand does not prove that the next one will be.
func (i *installation) startOlder(t testing.TB) (url string) {
	t.Helper()
	const unavailable = "backend unavailable"
	await.For(t, "the cluster to place the older release's streams", func() (ready bool) {
		before := i.stderr.count(unavailable)
		if url, ready = i.tryStart(t); ready {
			return true
		}
		i.kill() // waits until its stderr is read
		if i.stderr.count(unavailable) == before {
			t.Fatal("the older release ended, and not because of the cluster")
		}
		t.Log("the older release found the cluster unavailable, and is restarted")
		return false
	})
	return url
}

// The test logs the throughput of an older release (interest retention) and of this build. Each run gets a new cluster.
func TestNATSCluster_RateBesideInterestRetention(t *testing.T) {
	if os.Getenv("SIDESTEP_FAULTS") == "" {
		t.Skip("builds an older release: run make test-nats")
	}
	const rounds, clients = 4, 32
	builds := []string{releasedBinary(t, "85a56ca7", "SIDESTEP_FORMAT_5"), dispatcherBinary(t)}
	for mode, events := range map[string]int{"Always": 12_000, "Never": 8_000} {
		var seconds [2]float64
		for n := range 2 * rounds {
			r, cluster, build := newTrial(t), brokertest.StartCluster(t), (n+n/2)%2
			r.installation = install(t, sequenceYAML(mode, patient, r.steps[:]...)+fmt.Sprintf(`---
{apiVersion: v1, kind: ConfigMap, metadata: {name: config-sidestep}, data: {backend: nats,
  nats: '{url: "%s", replicas: 3}'}}`, cluster.URL()), "")
			r.binary = builds[build]
			start := r.start
			if build == 0 {
				start = r.startOlder
			}
			r.sender = send(t, start(t), 0, events, clients)
			began := time.Now()
			awaitAll(t, r.sender, r.end)
			seconds[build] += time.Since(began).Seconds()
			t.Logf("%s, build %d: %.0f events/s", mode, build, float64(events)/time.Since(began).Seconds())
			r.kill()
			for _, node := range cluster {
				node.Kill()
			}
		}
		t.Logf("%s: %.2f of the older build's rate", mode, seconds[0]/seconds[1])
	}
}
