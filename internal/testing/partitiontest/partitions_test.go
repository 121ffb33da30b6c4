//go:build linux

package partitiontest

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/kafkabroker"
)

const (
	isolatedVariable   = "SIDESTEP_TEST_ISOLATED"
	dispatcherVariable = "SIDESTEP_DISPATCHER"
	natsVariable       = "SIDESTEP_NATS_SERVER"

	// pauseLimit is the promise of docs/flows/guarantees.md.
	pauseLimit = 30 * time.Second
	// noticeTime is longer than the election timeout of NATS and the session timeout of Kafka.
	noticeTime = 10 * time.Second
	// holdLimit ends a fault under which the backend does not recover.
	holdLimit = 3 * time.Minute
)

// backends has Kafka too, except with the tag lean.
var backends = map[string]func([]*machine) cluster{"nats": func(servers []*machine) cluster { return natsCluster{servers} }}

func TestFlowsKeepMovingThroughFaults(t *testing.T) {
	if os.Getenv("SIDESTEP_FAULTS") == "" {
		t.Skip("takes long, and needs root: run make test-partitions")
	}
	count, err := strconv.Atoi(os.Getenv("SIDESTEP_FAULTS"))
	must(t, err)
	seed, err := strconv.ParseUint(cmp.Or(os.Getenv("SIDESTEP_SEED"), fmt.Sprint(rand.Uint32())), 10, 64)
	must(t, err)
	chosen, err := regexp.Compile(os.Getenv("SIDESTEP_FAULT_KINDS"))
	must(t, err)
	kinds := slices.DeleteFunc(slices.Clone(faults), func(f fault) bool { return !chosen.MatchString(f.name) })
	if len(kinds) == 0 {
		t.Fatal("SIDESTEP_FAULT_KINDS matches no name in faults_test.go")
	}
	if os.Getenv(isolatedVariable) == "" {
		runIsolated(t)
		return
	}
	t.Logf("seed %d", seed)
	network := newNetwork(t)
	for name, newCluster := range backends {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r, dice := startTrial(t, network, name, newCluster), rand.New(rand.NewPCG(seed, 0))
			defer r.printPauses()
			var drawn []fault
			for len(drawn) < count { // every kind comes once before any comes again
				drawn = append(drawn, shuffled(dice, kinds)...)
			}
			for n, f := range drawn[:count] {
				r.inject(n+1, f, shuffled(dice, r.servers), shuffled(dice, r.dispatchers))
			}
			r.finish()
		})
	}
}

// runIsolated does what may need the machine's network, and then runs the test again in new namespaces.
func runIsolated(t *testing.T) {
	_, err := kafkabroker.Jars(t.Context())
	must(t, err)
	for variable, source := range map[string]string{dispatcherVariable: "../../../cmd/dispatcher", natsVariable: "github.com/nats-io/nats-server/v2"} {
		if os.Getenv(variable) == "" {
			t.Setenv(variable, filepath.Join(t.TempDir(), "program"))
			run(t, exec.Command("go", "build", "-ldflags=-s -w", "-o", os.Getenv(variable), source))
		}
	}
	cmd := exec.Command(os.Args[0], os.Args[1:]...)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), isolatedVariable+"=1", "NO_PROXY=*"), os.Stdout, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWNS, Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		t.Fatalf("cannot make namespaces; run the test as root: %v", err)
	}
	must(t, cmd.Wait())
}

func shuffled[T any](dice *rand.Rand, list []T) []T {
	list = slices.Clone(list)
	dice.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
	return list
}

// cluster is the three servers of a backend. It shares no code with Sidestep.
type cluster interface {
	// settings returns the backend's entries of config-sidestep.
	settings() string
	// relaysWrites reports whether a client can write through any server.
	relaysWrites() bool
	// server is the servers' machine.program.
	server(*machine) []string
	// prepare returns nil once all replicas are current, and each server leads some of Sidestep's logs and one of the probe's.
	prepare(context.Context) error
	// probe connects, and calls attempt until it returns false. Each attempt writes to all the probe's logs.
	probe(through *machine, attempt func(write func(context.Context) error) bool)
}

type trial struct {
	*testing.T
	cluster              cluster
	servers, dispatchers []*machine
	ledger               *ledger
	stopSenders          func()
	logs                 string
	pauses               map[string][]pause // by the fault's name
}

// pause is the longest wait of any event: while the backend took writes, and in all.
type pause struct{ writable, total time.Duration }

func (p pause) max(q pause) pause { return pause{max(p.writable, q.writable), max(p.total, q.total)} }

func (p pause) String() string {
	return fmt.Sprintf("%.0f s (%.0f s in all)", p.writable.Seconds(), p.total.Seconds())
}

func startTrial(t *testing.T, network *network, backend string, newCluster func([]*machine) cluster) *trial {
	logs, err := os.MkdirTemp("", "partitions-"+backend)
	must(t, err)
	t.Logf("the logs are in %s, and stay there if the test fails", logs)
	t.Cleanup(func() {
		if !t.Failed() {
			os.RemoveAll(logs)
		}
	})
	var machines []*machine
	for _, role := range []string{"s0", "s1", "s2", "d0", "d1"} {
		m := &machine{t: t, network: network, name: backend + "-" + role, log: filepath.Join(logs, role+".log")}
		m.provision()
		machines = append(machines, m)
	}
	r := &trial{
		T: t, cluster: newCluster(machines[:3]), servers: machines[:3], dispatchers: machines[3:], logs: logs,
		ledger: &ledger{t: t, events: map[string]*event{}}, pauses: map[string][]pause{},
	}
	for _, m := range r.servers {
		m.program = r.cluster.server
		m.start()
	}
	r.awaitServers()
	r.startDispatchers()
	r.startLoad()
	return r
}

func (r *trial) startDispatchers() {
	listener, err := net.Listen("tcp", routerAddress+":0")
	must(r.T, err)
	steps, shared := &http.Server{Handler: r.ledger}, r.TempDir()
	go func() { _ = steps.Serve(listener) }()
	r.Cleanup(func() { steps.Close() })
	yaml := fmt.Sprintf(flowsYAML, "http://"+listener.Addr().String()) + fmt.Sprintf(`---
{apiVersion: v1, kind: ConfigMap, metadata: {name: config-sidestep}, data: {%s, claim-check: 'store: file://%s/payloads'}}`, r.cluster.settings(), shared)
	for _, m := range r.dispatchers {
		m.program = func(m *machine) []string {
			return []string{
				os.Getenv(dispatcherVariable), "standalone", "-f", m.write("flows.yaml", yaml), "--data", filepath.Join(m.disk, "data"),
				"--key", filepath.Join(shared, "key"), "--listen", m.name + ":8080", "--admin", m.name + ":9090",
			}
		}
		m.start()
		r.awaitDispatcher(m)
	}
}

func (r *trial) startLoad() {
	for _, m := range r.dispatchers {
		for flow := range flowPaths {
			r.ledger.senders = append(r.ledger.senders, &sender{key: flow + "." + m.name, flow: flow, dispatcher: m})
		}
	}
	for _, m := range r.dispatchers {
		go r.ledger.watchDeadLetters(r.Context(), m)
	}
	ctx, stop := context.WithCancel(r.Context())
	var sending sync.WaitGroup
	for _, s := range r.ledger.senders {
		sending.Go(func() { r.ledger.send(ctx, s) })
	}
	r.stopSenders = func() { stop(); sending.Wait() }
	if _, resumed := r.measure("the start", r.servers[0], r.awaitServers); !resumed {
		r.Fatal("the flows do not work without a fault")
	}
}

func (r *trial) awaitServers() {
	await.For(r, "all servers to be in sync", func() error {
		ctx, cancel := context.WithTimeout(r.Context(), 3*time.Second)
		defer cancel()
		time.Sleep(time.Second / 2) // polling faster would disturb the elections
		return r.cluster.prepare(ctx)
	})
}

func (r *trial) awaitDispatcher(m *machine) {
	await.For(r, m.name+" to be ready", func() error {
		ctx, cancel := context.WithTimeout(r.Context(), 3*time.Second)
		defer cancel()
		if status, text := request(ctx, http.MethodGet, "http://"+m.name+":9090/readyz", ""); status != http.StatusOK {
			time.Sleep(time.Second / 5)
			return fmt.Errorf("%d %s", status, text)
		}
		return nil
	})
}

// inject holds a fault until delivery has resumed under it. The end of a fault can pause delivery too, so that is measured as well.
func (r *trial) inject(n int, f fault, s, d []*machine) {
	r.Logf("%s fault %d: %s (%s, %s, %s)", now(), n, f.name, s[0].name, s[1].name, d[0].name)
	if f.intake == mayRefuse || f.intake == acceptsIfRelayed && !r.cluster.relaysWrites() {
		r.ledger.excuse(d[0])
	}
	var end func()
	during, resumed := r.measure(fmt.Sprint("fault ", n), s[2], func() { end = f.begin(s, d) })
	if !resumed {
		r.Errorf("%s delivery has not resumed under fault %d", now(), n)
	}
	after, resumed := r.measure(fmt.Sprint("the end of fault ", n), s[2], func() {
		end()
		r.awaitDispatcher(d[0])
		r.ledger.excuse(nil)
		r.awaitServers()
	})
	if !resumed {
		r.Errorf("%s delivery has not resumed after fault %d; %d events are owed", now(), n, len(r.ledger.writeOff()))
	}
	r.pauses[f.name] = append(r.pauses[f.name], during.max(after))
}

// measure makes a change, and waits until all flows deliver again, or are far too late. The probe writes through a healthy server.
func (r *trial) measure(phase string, healthy *machine, change func()) (longest pause, resumed bool) {
	ctx, cancel := context.WithCancel(r.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	var writable, changed atomic.Pointer[time.Time]
	began := time.Now()
	writable.Store(&began)
	running.Go(func() { r.probe(ctx, healthy, &writable) })
	running.Go(func() {
		defer cancel()
		var slowest string
		for !resumed && sleep.For(ctx, time.Second/4) {
			waits, delivered := r.ledger.waits()
			since, changed := writable.Load(), changed.Load()
			if len(waits) > 0 {
				p := pause{total: time.Since(waits[0].since)}
				if since != nil {
					p.writable = min(p.total, time.Since(*since))
				}
				if p.writable > pauseLimit && longest.writable <= pauseLimit {
					running.Go(func() { r.reportPause(phase, waits) })
				}
				if p.writable > longest.writable {
					slowest = waits[0].what
				}
				longest = longest.max(p)
			}
			if changed == nil {
				continue
			}
			// One event could get through by luck, so each sender needs several. Some changes do harm only once the servers have noticed.
			resumed = since != nil && delivered.After(later(*changed, *since).Add(2*postInterval)) && delivered.After(began.Add(noticeTime))
			if held := time.Since(*changed); held > holdLimit || longest.writable > 2*pauseLimit && held > pauseLimit {
				break
			}
		}
		r.Logf("%s   %s, %s: paused %v; resumed: %t; longest: %s", now(), filepath.Base(r.Name()), phase, longest, resumed, slowest)
	})
	change()
	changed.Store(new(time.Now()))
	running.Wait()
	return longest, resumed
}

// probe keeps in since the time from which the backend has taken every write, or nil after a failed write. Each failure is followed by a
// new connection, so that no client's timeouts count as the backend's.
func (r *trial) probe(ctx context.Context, through *machine, since *atomic.Pointer[time.Time]) {
	for sleep.For(ctx, time.Second/4) {
		r.cluster.probe(through, func(write func(context.Context) error) bool {
			began := time.Now()
			limited, cancel := context.WithTimeout(ctx, 2*time.Second)
			defer cancel()
			if write(limited) != nil {
				since.Store(nil)
				return false
			}
			since.CompareAndSwap(nil, &began)
			return sleep.For(ctx, time.Second)
		})
	}
}

// reportPause fails the test, and saves the dispatchers' goroutines beside their logs.
func (r *trial) reportPause(phase string, waits []wait) {
	var text strings.Builder
	for _, w := range waits {
		fmt.Fprintf(&text, "\nsince %s: %s", w.since.Format(time.TimeOnly), w.what)
	}
	r.Errorf("%s PAUSE in %s: the backend has taken writes for %v%s", now(), phase, pauseLimit, &text)
	for _, m := range r.dispatchers {
		_, stacks := request(r.Context(), http.MethodGet, "http://"+m.name+":9090/debug/pprof/goroutine?debug=1", "")
		_ = os.WriteFile(filepath.Join(r.logs, m.name+" in "+phase), []byte(stacks), 0o600) // the test has failed already
	}
}

func (r *trial) finish() {
	r.stopSenders()
	await.Within(r, holdLimit, "all accepted events", func() error {
		if ids := r.ledger.writeOff(); len(ids) > 0 {
			return fmt.Errorf("LOSS of %q", ids)
		}
		return nil
	})
	r.ledger.locked(func() {
		accepted := 0
		for _, e := range r.ledger.events {
			if e.accepted {
				accepted++
			}
		}
		r.Logf("none of %d accepted events is lost; %d became dead letters before their charge", accepted, r.ledger.dead)
	})
	for _, m := range r.dispatchers {
		if log, _ := os.ReadFile(m.log); strings.Contains(string(log), "this is a bug in Sidestep") {
			r.Errorf("%s has contained a panic", m.name)
		}
	}
}

func (r *trial) printPauses() {
	var table strings.Builder
	for _, f := range faults {
		var longest pause
		for _, p := range r.pauses[f.name] {
			longest = longest.max(p)
		}
		if n := len(r.pauses[f.name]); n > 0 {
			fmt.Fprintf(&table, "\n%3d x %-42s %v", n, f.name, longest)
		}
	}
	r.Logf("the longest pauses while the backend took writes:%s", &table)
}
