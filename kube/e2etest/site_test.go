package e2etest

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/kube/internal/ordershop"
)

const (
	inSystem     = "kubectl -n " + system + " "
	awaitRollout = inSystem + "rollout status statefulset/sidestep-{store,history} deployment/sidestep-{controller,dispatcher} --timeout=5m"
)

// site is a dedicated cluster for one test, plus a simulated shop. The shop runs in the test process, to outlive the cluster.
type site struct {
	shell

	shop      *ordershop.Shop
	decisions chan struct{} // each value lets the shop approve, refuse or cancel one order
	mux       *http.ServeMux
	url       string
	ended     sync.Map // sizes of the events received at /end, keyed by event ID

	dispatchers atomic.Value // address of the dispatchers' Service; "" makes dial fail
}

// newSite boots a cluster with Knative, and without Sidestep.
func newSite(t *testing.T) *site {
	if os.Getenv("RENEW") == "" {
		t.Skip(`destroys its cluster: run "make test-store"`)
	}
	orders, err := strconv.Atoi(envOr("ORDERS", "2000"))
	if err != nil {
		t.Fatal(err)
	}
	c := &site{shell: shell{t: t, dir: t.TempDir()}, decisions: make(chan struct{}, orders), mux: http.NewServeMux()}
	c.sh("$RENEW")
	c.shop = &ordershop.Shop{
		Orders: orders, Every: 10 * time.Millisecond,
		Client: &http.Client{Timeout: 30 * time.Second, Transport: &http.Transport{MaxConnsPerHost: 16, MaxIdleConnsPerHost: 16, DialContext: c.dial}},
		Think: func(ctx context.Context) {
			select {
			case <-c.decisions:
			case <-ctx.Done():
			}
		},
	}
	c.mux.Handle("/", c.shop)
	c.mux.HandleFunc("/end", func(_ http.ResponseWriter, r *http.Request) {
		if size, err := io.Copy(io.Discard, r.Body); err == nil {
			c.ended.Store(r.Header.Get("Ce-Id"), int(size))
		}
	})
	listener, err := net.Listen("tcp", envOr("NODE_IP", "10.244.0.1")+":0")
	if err != nil {
		t.Fatal(err)
	}
	server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: c.mux}}
	server.Start()
	c.url = server.URL
	t.Cleanup(func() {
		server.CloseClientConnections()
		if server.Close(); t.Failed() {
			t.Log(c.sh("kubectl get pods,pvc,sidestepchannels -A; " + inSystem + "logs -l app.kubernetes.io/name=sidestep --prefix --tail=20 | grep -v INFO || true"))
		}
	})
	return c
}

// dial replaces the cluster's DNS by connecting every address to the dispatchers.
func (c *site) dial(ctx context.Context, network, _ string) (net.Conn, error) {
	if address, _ := c.dispatchers.Load().(string); address != "" {
		return (&net.Dialer{Timeout: time.Second}).DialContext(ctx, network, address+":80")
	}
	return nil, net.ErrClosed
}

// namespace makes a namespace, with a Sequence "plain" that leads to /end.
func (c *site) namespace(name string) *scene {
	c.t.Helper()
	c.sh("kubectl create namespace " + name)
	s := connect(c.t)
	s.ns, s.disposable = name, true
	s.apply(`
apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: plain}
spec:
  channelTemplate: {apiVersion: ` + ourVersion + `, kind: SidestepChannel}
  steps: [{uri: "` + c.url + `/end", delivery: ` + patient + `}]
`)
	s.ready("flows.knative.dev/v1", "Sequence", "plain")
	return s
}

func (s *scene) plainURL() string {
	return s.status("flows.knative.dev/v1", "Sequence", "plain", "address", "url")
}

// applyShop applies the shop's flows, and lets the test's clients connect to the dispatchers.
func (c *site) applyShop() *scene {
	c.t.Helper()
	s := c.namespace("shop")
	s.apply("apiVersion: eventing.knative.dev/v1\nkind: Broker\nmetadata: {name: news, annotations: {eventing.knative.dev/broker.class: Sidestep}}")
	s.workflow("refund", ordershop.Refund(c.url))
	s.workflow("order", ordershop.Order(c.url, 1))
	s.ready("eventing.knative.dev/v1", "Broker", "news")
	c.prints(inSystem+`get configmap sidestep-state -o 'jsonpath={.metadata.annotations.sidestep\.dev/history}'`, "^on$")
	c.dispatchers.Store(c.sh(inSystem + "get service sidestep-dispatcher -o 'jsonpath={.spec.clusterIP}'"))
	return s
}

// buy posts the orders in the background.
func (c *site) buy(s *scene) {
	c.shop.Workflow = s.status(ourVersion, "SidestepWorkflow", "order", "address", "url")
	c.shop.Broker = s.status("eventing.knative.dev/v1", "Broker", "news", "address", "url")
	var buying sync.WaitGroup
	c.t.Cleanup(buying.Wait)
	buying.Go(func() { c.shop.Run(c.t.Context()) })
}

func (c *site) decide(orders int) {
	for range orders {
		c.decisions <- struct{}{}
	}
}

// reaches waits until the given numbers of orders have asked for approval and have ended as expected.
func (c *site) reaches(asked, ended int) {
	c.t.Helper()
	var r ordershop.Report
	await.Within(c.t, 2*guard, "the orders", func() error {
		if r = c.shop.Report(); r.Asked < asked || r.Ended < ended {
			return fmt.Errorf("%d have asked and %d have ended, want %d and %d", r.Asked, r.Ended, asked, ended)
		}
		return nil
	})
	if c.say(r.Asked, "orders have asked, and", r.Ended, "have ended"); len(r.Wrong) > 0 {
		c.t.Fatalf("%d orders have ended otherwise than the reference, such as %s", len(r.Wrong), r.Wrong[0])
	}
}

func (c *site) post(url, body string, header http.Header) (res *http.Response, text string) {
	c.t.Helper()
	r, err := http.NewRequest(http.MethodPost, url, strings.NewReader(body))
	if err == nil {
		r.Header = header
		res, err = c.shop.Client.Do(r)
	}
	if err != nil {
		c.t.Fatal(err)
	}
	defer res.Body.Close()
	all, _ := io.ReadAll(res.Body)
	return res, string(all)
}

// send posts an event with about size bytes of JSON, and returns the response's status and body.
func (c *site) send(url, id string, size int) (int, string) {
	c.t.Helper()
	res, text := c.post(url, strconv.Quote(strings.Repeat("x", size)), http.Header{
		"Ce-Specversion": {"1.0"}, "Ce-Id": {id}, "Ce-Source": {"/test"}, "Ce-Type": {"t"}, "Content-Type": {"application/json"},
	})
	return res.StatusCode, text
}

func (c *site) mustSend(url, id string, size int) {
	c.t.Helper()
	await.For(c.t, id+" to be accepted", func() error {
		if status, text := c.send(url, id, size); status != http.StatusAccepted {
			return fmt.Errorf("%d %s", status, text)
		}
		return nil
	})
}

// ends waits until an event has arrived at /end with all its data.
func (c *site) ends(id string, size int) {
	c.t.Helper()
	await.Within(c.t, guard, "the end of "+id, func() bool { got, _ := c.ended.Load(id); return got == size+len(`""`) })
}
