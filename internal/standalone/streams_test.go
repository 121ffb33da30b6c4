package standalone

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
)

// documentedBilling returns the manual's example, with the manual's lines for JetStream.
func documentedBilling(s *site, server string) string {
	page, err := os.ReadFile("../../docs/flows/streams.md")
	if err != nil {
		s.t.Fatal(err)
	}
	find := func(pattern string) string { return string(regexp.MustCompile(pattern).FindSubmatch(page)[1]) }
	file := strings.NewReplacer(
		`  bootstrapServers: ["127.0.0.1:9092"]`+"\n", "", "topics: [orders]", find("the source . `(.*)`"), "topic: bills", find("the sink . `(.*)`"),
		"http://127.0.0.1:9400/price", s.step("price"), "http://127.0.0.1:9400/tax", s.step("tax"),
	).Replace(find("(?s)```yaml\n(.*?)```"))
	return strings.ReplaceAll(file, "127.0.0.1:4222", server)
}

func TestDocumentedSourceFeedsASink(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for two leaders")
	}
	t.Parallel()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	s, server := newSite(t), brokertest.Start(t).Address
	conn, err := nats.Connect(server)
	check(err)
	defer conn.Close()
	js, err := jetstream.New(conn)
	check(err)
	bills, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "BILLS", Subjects: []string{"bills.>"}})
	check(err)
	file := documentedBilling(s, server)
	s.write("billing.yaml", file)
	r := s.start()
	const labels = `{channel="orders-kn-source",namespace="default"`
	await.For(t, "the missing stream to be named", func() bool { return r.metric("sidestep_stream_problem" + labels + `,reason="TopicNotFound"} 1`) })
	_, err = js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "ORDERS", Subjects: []string{"orders.>"}})
	check(err)
	pass := func(first, last uint64) {
		t.Helper()
		for n := first; n <= last; n++ {
			_, err := js.Publish(t.Context(), "orders.lamp", fmt.Append(nil, n))
			check(err)
		}
		for n := first; n <= last; n++ {
			var bill *jetstream.RawStreamMsg
			await.For(t, "a bill", func() bool { bill, err = bills.GetMsg(t.Context(), n); return err == nil })
			if string(bill.Data) != fmt.Sprint(n) {
				t.Fatalf("bill %d is %s", n, bill.Data)
			}
		}
	}
	pass(1, 20)
	r.stop()
	check(r.end())
	r = s.start()
	pass(21, 30)
	await.For(t, "no lag", func() bool { return r.metric("sidestep_stream_lag_records" + labels + "} 0") })
	await.For(t, "history to name the sink's server", func() bool {
		_, hops := r.get(adminapi.EventsPath)
		return strings.Contains(hops, "nats://"+server+"/bills.new")
	})
	if status := r.post("/default/orders-kn-source", "1"); status != 404 {
		t.Errorf("a post to the source got %d", status)
	}

	admin := &adminapi.Client{URL: r.admin, HTTP: client}
	check(js.DeleteStream(t.Context(), "BILLS"))
	r.post("/default/bills-kn-sink", "2")
	await.For(t, "a run to say why its sink waits", func() bool {
		runs, _ := admin.Runs(t.Context(), adminapi.Choice{ID: "2"}, false)
		return len(runs) == 1 && strings.Contains(runs[0].Because, "no stream stores")
	})
	_, err = admin.Pause(t.Context(), adminapi.Choice{Namespace: "default", Channel: "orders-kn-source"})
	check(err)
	await.For(t, "a paused source's lag", func() bool {
		_, err = js.Publish(t.Context(), "orders.lamp", nil)
		check(err)
		steps, _ := admin.Flows(t.Context(), adminapi.Choice{Channel: "orders-kn-source"})
		return len(steps) == 1 && steps[0].Stream != nil && steps[0].Stream.Lag != nil && *steps[0].Stream.Lag > 0
	})

	s.write("billing.yaml", strings.Replace(file, "initialOffset: earliest", "consumerGroup: other", 1))
	await.For(t, "another group to be refused", func() bool {
		steps, err := admin.Flows(t.Context(), adminapi.Choice{Channel: "orders-kn-source"})
		return err == nil && steps[0].Stream != nil && strings.Contains(steps[0].EditRefused, "consumerGroup cannot change")
	})
}
