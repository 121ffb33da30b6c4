package e2etest

import (
	"encoding/json"
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/internal/history"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/kube/internal/ordershop"
)

const ourVersion = "messaging.sidestep.dev/v1alpha1"

// workflow applies a SidestepWorkflow with the given definition, and waits until every dispatcher runs it.
func (s *scene) workflow(name, file string) {
	s.t.Helper()
	s.apply(fmt.Sprintf("apiVersion: %s\nkind: SidestepWorkflow\nmetadata: {name: %s}\nspec: {definition: %q}\n", ourVersion, name, file))
	s.ready(ourVersion, "SidestepWorkflow", name)
}

// status returns a string in the status of an object.
func (s *scene) status(apiVersion, kind, name string, path ...string) string {
	s.t.Helper()
	u := object(apiVersion, kind, s.ns, name)
	if err := s.api.Get(s.ctx, client.ObjectKeyFromObject(u), u); err != nil {
		s.t.Fatal(err)
	}
	return text(u, append([]string{"status"}, path...)...)
}

// The test moves the logs to another backend. That is Kafka if $KAFKA_BROKER is a host:port that the cluster can reach, and NATS
// otherwise.
func TestOrdersEndAsTheReferenceThroughKillsAnEditAndAMove(t *testing.T) {
	orders, err := strconv.Atoi(envOr("ORDERS", "10000"))
	if err != nil {
		t.Fatal(err)
	}
	s := newScene(t)
	backend, settings := "kafka", "brokers: ['"+os.Getenv("KAFKA_BROKER")+"']\n"
	if os.Getenv("KAFKA_BROKER") == "" {
		backend, settings = "nats", "url: "+s.broker()+"\n"
	}
	shop := s.openShop(orders)
	killBoth := func() {
		all := s.pods(system, dispatchers)
		if len(all) < 2 {
			t.Fatalf("%d dispatchers run, want two or more", len(all))
		}
		for i := range all[:2] {
			s.kill(&all[i])
		}
	}
	shop.awaitEnded(orders / 10)
	killBoth()
	shop.awaitEnded(orders * 2 / 10)
	s.kill(s.one("app.kubernetes.io/name=sidestep,app.kubernetes.io/component=history"))
	s.workflow("order", ordershop.Order(shop.url(), 2))
	shop.awaitEnded(orders * 3 / 10)
	s.configure(map[string]any{"backend": backend, backend: settings})
	on := func(backend string) {
		t.Helper()
		await.Within(t, 15*time.Minute, "the move to "+backend, func() bool {
			return s.status(ourVersion, "SidestepChannel", "order", "backend") == backend
		})
	}
	on(backend)
	s.rolledOutIn(system, "sidestep-dispatcher")
	killBoth()
	shop.awaitEnded(orders)
	s.operator().findsEachEndedOnce("order", orders)
	s.edit(map[string]any{"backend": "embedded"}) // move back before the test's NATS server is deleted
	on("embedded")
}

// findsEachEndedOnce waits until history lists the wanted number of runs of a flow, all finished and with distinct IDs.
func (o *operator) findsEachEndedOnce(flow string, want int) {
	o.t.Helper()
	await.Within(o.t, 2*time.Minute, "the history of "+flow, func() error {
		out, err := o.types(fmt.Sprintf("runs %s --status all -o json --limit %d", flow, history.MaxLimit))
		if err != nil {
			return err
		}
		ids, statuses := make(map[string]bool), make(map[history.Status]int)
		for line := range strings.Lines(out) {
			var run history.Summary
			if err := json.Unmarshal([]byte(line), &run); err != nil {
				return err
			}
			ids[run.ID] = true
			statuses[run.Status]++
		}
		if len(ids) != want || strings.Count(out, "\n") != want || statuses[history.Unfinished] > 0 {
			return fmt.Errorf("%d ids, and runs %v; want %d that have ended", len(ids), statuses, want)
		}
		return nil
	})
}
