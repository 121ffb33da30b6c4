package livetest

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/yaml"

	"github.com/sidestep-dev/sidestep/internal/natsserver/store"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/secrets"
	"github.com/sidestep-dev/sidestep/kube/watch"
)

const (
	toBills    = "sink: {ref: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepSink, name: bills}}"
	anyBrokers = "bootstrapServers: ['127.0.0.1:1'], " // no test allows this server, so it is never dialed
)

// object builds an object of one of our kinds from the fields of its spec.
func (w *world) object(kind, name, spec string) *unstructured.Unstructured {
	w.t.Helper()
	u := new(unstructured.Unstructured)
	w.check(yaml.Unmarshal(fmt.Appendf(nil, "{apiVersion: %s, kind: %s, metadata: {namespace: %s, name: %s}, spec: {%s}}",
		v1alpha1.GroupVersion, kind, w.namespace, name, spec), &u.Object))
	return u
}

func (w *world) check(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) create(o *unstructured.Unstructured) *unstructured.Unstructured {
	w.t.Helper()
	w.check(w.client.Create(w.t.Context(), o.DeepCopy()))
	return o
}

func (w *world) patchAs(who client.Client, o client.Object, text string) error {
	return who.Patch(w.t.Context(), o.DeepCopyObject().(client.Object), client.RawPatch(types.MergePatchType, []byte(text)))
}

// statusHas waits until the JSON of an object's status contains all parts, and returns that JSON.
func (w *world) statusHas(o *unstructured.Unstructured, parts ...string) (status string) {
	w.t.Helper()
	await.For(w.t, fmt.Sprintf("%s to say %q", o.GetName(), parts), func() error {
		is := o.DeepCopy()
		w.check(w.client.Get(w.t.Context(), client.ObjectKeyFromObject(o), is))
		text, err := json.Marshal(is.Object["status"])
		status = string(text)
		for _, part := range parts {
			if !strings.Contains(status, part) {
				return fmt.Errorf("its status is %s", status)
			}
		}
		return err
	})
	return status
}

func notReadyFor(reason string) string {
	return `"reason":"` + reason + `","status":"False","type":"Ready"`
}

const isReady = `"status":"True","type":"Ready"`

// usersNATS starts a server with the streams "orders" and "bills". Its login is in the Secret "login", which is labelled for workflows.
func (w *world) usersNATS() (address string, js jetstream.JetStream, login *corev1.Secret) {
	w.t.Helper()
	const user, password = "shop", "correct horse battery"
	c := store.Config{
		Dir: w.t.TempDir(), Name: "s-0", Listen: "127.0.0.1:" + freePort(w.t), Cluster: "127.0.0.1:" + freePort(w.t),
		User: user, PasswordFile: filepath.Join(w.t.TempDir(), "password"),
	}
	w.check(os.WriteFile(c.PasswordFile, []byte(password), 0o600))
	w.inBackground(func(ctx context.Context) error { return store.Run(ctx, c) })
	await.For(w.t, "the server", func() error {
		conn, err := nats.Connect(c.Listen, nats.UserInfo(user, password))
		if err == nil {
			w.t.Cleanup(conn.Close)
			js, err = jetstream.New(conn)
		}
		return err
	})
	for _, name := range []string{"orders", "bills"} {
		await.For(w.t, "a stream", func() error {
			_, err := js.CreateStream(w.t.Context(), jetstream.StreamConfig{Name: name, Subjects: []string{name + ".>"}})
			return err
		})
	}
	login = &corev1.Secret{StringData: map[string]string{"user": user, "password": password}}
	login.ObjectMeta = metav1.ObjectMeta{Namespace: w.namespace, Name: "login", Labels: map[string]string{secrets.WorkflowLabel: "true"}}
	w.check(w.client.Create(w.t.Context(), login))
	return c.Listen, js, login
}

func (w *world) awaitBill(js jetstream.JetStream, data string) {
	w.t.Helper()
	await.For(w.t, "the bill "+data, func() error {
		bills, err := js.Stream(w.t.Context(), "bills")
		if err != nil {
			return err
		}
		m, err := bills.GetLastMsgForSubject(w.t.Context(), "bills.new")
		if err == nil && string(m.Data) != data {
			err = fmt.Errorf("the last bill is %s", m.Data)
		}
		return err
	})
}

func TestASourceFeedsASinkOnceServerSecretAndPolicyAllowIt(t *testing.T) {
	if os.Getenv("SIDESTEP_LONG") == "" {
		t.Skip("waits for several polls of the controller: set SIDESTEP_LONG=1")
	}
	w := beginWithRoles(t)
	w.configMap(watch.FeaturesName, map[string]string{"authentication-oidc": "enabled"})
	server, js, login := w.usersNATS()
	order := func(data string) {
		_, err := js.Publish(t.Context(), "orders.new", []byte(data))
		w.check(err)
	}
	order("1")
	w.dispatcher("d-1", "127.0.0.1")
	w.dispatcher("d-2", "127.0.0.2")
	at := "auth: {secret: {ref: {name: login}}}, nats: {url: 'nats://" + server + "', "
	source := w.create(w.object(v1alpha1.SourceKind, "orders", at+"stream: orders}, initialOffset: earliest, "+toBills))
	w.statusHas(source, notReadyFor("ReferenceUnresolved"))
	sink := w.create(w.object(v1alpha1.SinkKind, "bills", at+"subject: bills.new}"))
	w.statusHas(source, notReadyFor("ServerNotAllowed"), "streams.allowedServers")
	w.policy("bills", "system:serviceaccount:other:sender")
	w.check(w.patchAs(w.client, sink, `{"metadata": {"labels": {"app": "bills"}}}`))
	w.statusHas(sink, `"policies":[`, `"audience":"messaging.sidestep.dev/sidestepsink/`+w.namespace+`/bills"`)

	w.configure(map[string]string{"streams": "allowedServers: {" + w.namespace + ": ['" + server + "']}"})
	w.statusHas(source, notReadyFor("SecretUnusable"), secrets.StreamLabel)
	w.check(w.patchAs(w.client, login, `{"metadata": {"labels": {"`+secrets.StreamLabel+`": "true"}}}`))
	const account = "orders-oidc-messaging.sidestep.dev-sidestepsource"
	w.statusHas(source, notReadyFor("FlowNotReady"), "may not send to SidestepSink bills", account, `"lag":1`)
	w.policy("bills", "system:serviceaccount:"+w.namespace+":"+account)
	w.awaitBill(js, "1")
	w.statusHas(source, isReady, `"lag":0`, `"consumerGroup":"sidestep-source_`+w.namespace+`_orders"`)
	w.statusHas(sink, isReady)

	w.check(w.patchAs(w.client, source, `{"spec": {"nats": {"stream": "two words"}}}`))
	w.statusHas(source, notReadyFor("SpecInvalid"), "spec.nats.stream: want", "The former spec stays in effect")
	order("2")
	w.awaitBill(js, "2")
	w.check(w.patchAs(w.client, source, `{"spec": {"nats": {"stream": "missing"}}}`))
	w.statusHas(source, notReadyFor("TopicNotFound"))
	w.check(w.patchAs(w.client, w.get("orders-kn-source"), `{"metadata": {"annotations": {"sidestep.dev/paused": "true"}}}`))
	w.statusHas(source, isReady, `"reason":"Paused"`)
}

func TestEventsOfADeletedSinkWaitAndCanStillBeWritten(t *testing.T) {
	if os.Getenv("SIDESTEP_LONG") == "" {
		t.Skip("waits for a drain and a move: set SIDESTEP_LONG=1")
	}
	w := begin(t)
	w.configure(map[string]string{"dispatch": "drainOnDelete: 1s"})
	server, js, login := w.usersNATS()
	w.check(w.patchAs(w.client, login, `{"metadata": {"labels": {"`+secrets.StreamLabel+`": "true"}}}`))
	d := w.dispatcher("d-1", "127.0.0.1")
	sink := w.create(w.object(v1alpha1.SinkKind, "bills", "auth: {secret: {ref: {name: login}}}, nats: {url: 'nats://"+server+"', subject: bills.new}"))
	w.statusHas(sink, notReadyFor("ServerNotAllowed"), `"url":"http://bills-kn-sink-kn-channel.`)
	if status := d.post("bills-kn-sink", "1"); status != http.StatusAccepted {
		t.Fatalf("answered %d", status)
	}
	w.check(w.client.Delete(t.Context(), sink))
	w.awaitGone("bills-kn-sink", true)
	w.configure(map[string]string{"streams": "allowedServers: {'*': ['" + server + "']}"})
	user := w.user()
	await.For(t, "the decision", func() error { return user.Decide(t.Context(), w.namespace+"/bills-kn-sink", true) })
	w.awaitBill(js, "x")
}

func TestSourcesAndSinksNeedNewDispatchersARoleAndAValidSpec(t *testing.T) {
	w := beginWithRoles(t)
	d := w.dispatcher("d-1", "127.0.0.1")
	l, err := net.Listen("tcp", net.JoinHostPort("127.0.0.2", w.admin))
	w.check(err)
	older := &http.Server{ReadHeaderTimeout: time.Minute, Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, `{"epoch": 1, "observed": 1, "partitions": true, "workflows": true}`)
	})}
	go older.Serve(l)
	defer older.Close()
	w.pod("d-0", "127.0.0.2")

	author, admin := w.person("author", "sidestep-stream-author"), w.person("admin", "admin", "edit", "sidestep-edit", "sidestep-view")
	sink, source := w.object(v1alpha1.SinkKind, "bills", anyBrokers+"topic: bills"), w.object(v1alpha1.SourceKind, "orders", anyBrokers+"topics: [orders], "+toBills)
	await.For(t, "the author's right", func() error { return author.Create(t.Context(), sink.DeepCopy()) })
	w.check(author.Create(t.Context(), source.DeepCopy()))
	if status := w.statusHas(sink, notReadyFor("OlderDispatcher")); strings.Contains(status, `"url"`) {
		t.Errorf("an older dispatcher would drop the events sent to %s", status)
	}
	w.gone("d-0")
	w.statusHas(source, notReadyFor("ServerNotAllowed"))
	c := w.get("orders-kn-source")
	if status := d.post(c.Name, "1"); status != http.StatusNotFound || c.Status.Address != nil {
		t.Errorf("the source's channel has the address %v, and answers %d", c.Status.Address, status)
	}

	await.For(t, "an admin to pause it", func() error {
		return w.patchAs(admin, c, `{"metadata": {"annotations": {"sidestep.dev/paused": "true"}}}`)
	})
	const notByHand = "is written by Sidestep's controller alone"
	copied := &v1alpha1.SidestepChannel{ObjectMeta: metav1.ObjectMeta{Namespace: w.namespace, Name: "copy"}, Spec: c.Spec}
	for name, try := range map[string]struct {
		err  error
		want string
	}{
		"an admin edits a source":     {w.patchAs(admin, source, `{"spec": {"topics": ["x"]}}`), `resource "sidestepsources"`},
		"an admin edits a sink":       {w.patchAs(admin, sink, `{"spec": {"topic": "x"}}`), `resource "sidestepsinks"`},
		"an admin copies the channel": {admin.Create(t.Context(), copied), notByHand},
		"an admin edits the channel":  {w.patchAs(admin, c, `{"spec": {"stream": {"source": {"topics": ["x"]}}}}`), notByHand},
		"an admin removes the stream": {w.patchAs(admin, c, `{"spec": {"stream": null}}`), notByHand},
		"an admin removes the owner":  {w.patchAs(admin, c, `{"metadata": {"ownerReferences": null}}`), "only users who may update a source"},
		"another group":               {w.patchAs(author, source, `{"spec": {"consumerGroup": "x"}}`), "cannot change"},
		"a URI":                       {w.patchAs(author, source, `{"spec": {"sink": {"uri": "/x"}}}`), "want only a ref"},
		"a Service":                   {w.patchAs(author, source, `{"spec": {"sink": {"ref": {"kind": "Service"}}}}`), "make it the step of a Sequence"},
		"no topics":                   {w.patchAs(author, source, `{"spec": {"topics": null}}`), "want either bootstrapServers and topics"},
		"Kafka and NATS":              {w.patchAs(author, sink, `{"spec": {"nats": {"url": "x", "subject": "x"}}}`), "want either"},
	} {
		if try.err == nil || !strings.Contains(try.err.Error(), try.want) {
			t.Errorf("%s: %v, want %q", name, try.err, try.want)
		}
	}
	w.check(w.patchAs(author, source, `{"spec": {"sink": {"ref": {"namespace": "other"}}}}`))
	w.statusHas(source, notReadyFor("SpecInvalid"), "spec.sink.ref.namespace")
}
