package e2etest

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// mover follows docs/start/moving.md, while a PingSource and a client that keeps its connections send to the flow.
type mover struct {
	*flow
	shell
	oidc bool
}

func newMover(t *testing.T) *mover {
	t.Helper()
	m := &mover{flow: &flow{scene: newScene(t)}, shell: shell{t: t, dir: t.TempDir()}}
	if err := os.Symlink(plugin(t), filepath.Join(m.dir, "sidestep")); err != nil {
		t.Fatal(err)
	}
	m.sh("kubectl config view --flatten >config; kubectl --kubeconfig config config set-context --current --namespace " + m.ns)
	t.Setenv("KUBECONFIG", filepath.Join(m.dir, "config"))
	t.Setenv("PATH", m.dir+":"+os.Getenv("PATH"))
	m.oidc = m.sh("kubectl -n "+system+" get configmap config-features -o jsonpath={.data.authentication-oidc}") == "enabled"
	m.part("end", "collect")
	m.part("a", "answer", "--name", "a", "--type", "answered", "--delay", "1s")
	m.part("b", "answer", "--name", "b", "--delay", "200ms")
	m.part("client", "post", "--every", "50ms")
	return m
}

// admit adds an EventPolicy, if the cluster checks tokens.
func (m *mover) admit(name, to string, from ...string) {
	if m.oidc {
		m.apply(fmt.Sprintf("apiVersion: eventing.knative.dev/v1alpha1\nkind: EventPolicy\nmetadata: {name: %s}\nspec: {to: [ref: %s], from: [%s]}",
			name, to, strings.Join(from, ", ")))
	}
}

// load starts both senders.
func (m *mover) load(apiVersion, kind, name string) {
	ref := fmt.Sprintf("{apiVersion: %s, kind: %s, name: %s}", apiVersion, kind, name)
	m.ready(apiVersion, kind, name)
	m.apply(fmt.Sprintf(`
apiVersion: sources.knative.dev/v1
kind: PingSource
metadata: {name: tick}
spec: {schedule: "* * * * * *", data: tick, ceOverrides: {extensions: {sum: "%x"}}, sink: {ref: %s}}`, sha256.Sum256([]byte("tick")), ref))
	m.admit("senders", ref, `sub: "system:serviceaccount:`+m.ns+`:default"`, "ref: {apiVersion: sources.knative.dev/v1, kind: PingSource, name: tick}")
	m.pinged()
	m.pointClient(kind + "/" + name)
}

func (m *mover) pointClient(flow string) {
	to := map[string]string{"URL": m.sh("kubectl get " + flow + " -o jsonpath={.status.address.url}")}
	if m.oidc {
		to["Token"] = m.sh("kubectl create token default --audience $(kubectl get " + flow + " -o jsonpath={.status.address.audience})")
	}
	body, _ := json.Marshal(to) // strings always encode
	if _, err := m.callService("POST", "client", "to", body); err != nil {
		m.shell.t.Fatal(err)
	}
	m.pinged()
}

// pinged waits for five more events of the PingSource, whose ids are UUIDs.
func (m *mover) pinged() {
	pings := func() (n int) {
		for id := range m.collected().Came {
			if strings.Count(id, "-") == 4 {
				n++
			}
		}
		return n
	}
	had := pings()
	await.For(m.shell.t, "events of the PingSource", func() bool { return pings() >= had+5 })
}

// leave moves the senders to the copy, and deletes the old flow with the command that adopt prints.
func (m *mover) leave(kind, old, moved string) {
	m.pinged()
	adopt := "sidestep adopt " + kind + "/" + old
	notes := m.prints(adopt, `(?s)pingsource/tick: spec.sink.ref.*kubectl -n \S+ delete`)
	m.sh(strings.ReplaceAll(m.documented("start/moving.md", "patch pingsource"), "orders-sidestep", moved))
	m.pointClient(kind + "/" + moved)
	m.prints(adopt, "No object was found")
	m.say(m.sh(regexp.MustCompile(`kubectl -n \S+ delete .*`).FindString(notes)))
	m.pinged()
}

// forward runs commands of the manual, and repeats the last one until the old Sequence forwards.
func (m *mover) forward(commands, old string) {
	m.say(m.sh(commands))
	again := commands[strings.LastIndexByte(commands, '\n')+1:]
	m.prints(again+"\nkubectl get sequence "+old+" -o jsonpath=first={.spec.steps[0].ref.kind}", "first=Sequence")
}

// check stops the senders. No event may have been refused, and each must have met each step once, and the collector that often.
func (m *mover) check(arrivals int, steps ...string) {
	t := m.shell.t
	m.stop()
	m.sh("kubectl delete pingsource tick") // last, since the policy that admits the client is not ready without it
	if refused := m.posted().Refused; len(refused) > 0 {
		t.Errorf("refused: %v", refused)
	}
	for _, step := range steps {
		await.For(t, "each event to have passed "+step+" once", func() error {
			var calls map[string]int
			came := m.collected().Came
			if err := m.ask("GET", step, "report", &calls); err != nil {
				return err
			}
			for id, n := range calls {
				if n != 1 || came[id].Times != arrivals || len(calls) != len(came) {
					return fmt.Errorf("%s had %d calls and came %d times; %d events passed, and %d came", id, n, came[id].Times, len(calls), len(came))
				}
			}
			return nil
		})
	}
}

const (
	shopRef    = "{apiVersion: eventing.knative.dev/v1, kind: Broker, name: shop}"
	shopBroker = `
apiVersion: eventing.knative.dev/v1
kind: Broker
metadata: {name: shop}
---
apiVersion: eventing.knative.dev/v1
kind: Trigger
metadata: {name: end}
spec: {broker: shop, filter: {attributes: {type: answered}}, subscriber: {ref: {apiVersion: v1, kind: Service, name: end}}}
---`
)

func TestAdoptMovesASequenceAndBack(t *testing.T) {
	m := newMover(t)
	m.apply(shopBroker + `
apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: orders}
spec:
  channelTemplate: {apiVersion: messaging.knative.dev/v1, kind: InMemoryChannel}
  steps: [ref: {apiVersion: v1, kind: Service, name: a}, ref: {apiVersion: v1, kind: Service, name: b}]
  reply: {ref: ` + shopRef + "}")
	m.admit("replies", shopRef, "ref: {apiVersion: messaging.knative.dev/v1, kind: Subscription, name: orders-kn-sequence-1}")
	m.ready("eventing.knative.dev/v1", "Trigger", "end")
	m.load("flows.knative.dev/v1", "Sequence", "orders")
	m.prints(`kubectl patch sequence orders --type merge -p '{"spec": {"channelTemplate":
		{"apiVersion": "messaging.sidestep.dev/v1alpha1", "kind": "SidestepChannel"}}}'`, "adopt sequence/orders")
	m.forward(m.documented("../README.md", "sidestep adopt"), "orders")
	m.forward(m.documented("start/moving.md", "sidestep adopt orders |"), "orders")
	m.leave("sequence", "orders", "orders-sidestep")
	m.forward(m.documented("start/moving.md", "--to InMemoryChannel"), "orders-sidestep")
	m.leave("sequence", "orders-sidestep", "orders-back")
	m.check(1, "a", "b")
}

func TestAdoptMovesAParallel(t *testing.T) {
	m := newMover(t)
	m.apply(`
apiVersion: flows.knative.dev/v1
kind: Parallel
metadata: {name: prints}
spec:
  channelTemplate: {apiVersion: messaging.knative.dev/v1, kind: InMemoryChannel}
  branches: [subscriber: {ref: {apiVersion: v1, kind: Service, name: a}}, subscriber: {ref: {apiVersion: v1, kind: Service, name: b}}]
  reply: {ref: {apiVersion: v1, kind: Service, name: end}}`)
	m.load("flows.knative.dev/v1", "Parallel", "prints")
	m.say(m.sh(m.documented("start/moving.md", "adopt parallel/prints")))
	m.leave("parallel", "prints", "prints-sidestep")
	m.check(2, "a", "b")
}

func TestAdoptMovesABrokerAndBack(t *testing.T) {
	m := newMover(t)
	m.apply(shopBroker + `
apiVersion: eventing.knative.dev/v1
kind: Trigger
metadata: {name: a}
spec: {broker: shop, filters: [not: {exact: {type: answered}}], subscriber: {ref: {apiVersion: v1, kind: Service, name: a}}}`)
	m.sh("kubectl wait --for=condition=Ready --timeout=3m triggers --all")
	m.admit("answers", shopRef, "ref: {apiVersion: eventing.knative.dev/v1, kind: Trigger, name: a}")
	m.load("eventing.knative.dev/v1", "Broker", "shop")
	m.say(m.sh(m.documented("start/moving.md", "adopt broker/shop")))
	m.leave("broker", "shop", "shop-sidestep")
	m.sh(`sidestep adopt shop-sidestep --to MTChannelBasedBroker --name shop-back | kubectl apply -f -
		kubectl wait --for=condition=Ready --timeout=3m brokers,triggers --all`)
	m.leave("broker", "shop-sidestep", "shop-back")
	m.check(1, "a")
}
