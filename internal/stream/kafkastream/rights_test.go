//go:build !lean

package kafkastream

import (
	"crypto/x509"
	"encoding/pem"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/sidestep-dev/sidestep/internal/stream"
	"github.com/sidestep-dev/sidestep/internal/stream/driver"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/drivertest"
	"github.com/sidestep-dev/sidestep/internal/testing/kafkabroker"
)

func TestTheRightsOfAConsumerAndAProducerAreEnough(t *testing.T) {
	if os.Getenv("SIDESTEP_LONG") == "" {
		t.Skip("with SIDESTEP_LONG=1: it starts a broker of its own")
	}
	s := httptest.NewTLSServer(nil)
	s.Close()
	key, err := x509.MarshalPKCS8PrivateKey(s.TLS.Certificates[0].PrivateKey)
	must(t, err)
	ca, keystore := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw}), filepath.Join(t.TempDir(), "keystore")
	must(t, os.WriteFile(keystore, append(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}), ca...), 0o600))
	b := kafkabroker.StartForTest(t, kafkabroker.Options{
		Secure: &kafkabroker.Secure{Keystore: keystore, User: "ann", Password: "sesame"},
		Properties: map[string]string{
			"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:ANONYMOUS", "broker.session.timeout.ms": "60000",
		},
	})
	f := &fixture{t: t, topic: "orders", source: stream.Source{Topics: []string{"orders"}, InitialOffset: stream.Earliest}}
	f.source.Endpoint = stream.Endpoint{Namespace: "shop", Name: "orders", BootstrapServers: []string{b.Address}}
	f.admin = f.client()
	f.create("orders", 1)
	f.create("bills", 1)
	f.produce(f.admin, 0, "a")
	f.setOffset(0)
	f.source.BootstrapServers = []string{b.SecureAddress}
	login := func(mechanism, password string) driver.Access {
		return drivertest.Access(t, map[string]string{"protocol": "SASL_SSL", "sasl.mechanism": mechanism, "user": "ann", "password": password, "ca.crt": string(ca)})
	}
	grant := func(operation kmsg.ACLOperation, kind kmsg.ACLResourceType, name string) {
		f.request(&kmsg.CreateACLsRequest{Creations: []kmsg.CreateACLsRequestCreation{{
			ResourceType: kind, ResourceName: name, ResourcePatternType: kmsg.ACLResourcePatternTypeLiteral,
			Principal: "User:ann", Host: "*", Operation: operation, PermissionType: kmsg.ACLPermissionTypeAllow,
		}}})
	}
	for _, mechanism := range []string{"PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"} {
		f.openWith(login(mechanism, "wrong"), stream.LoginFailed)
		f.openWith(login(mechanism, "sesame"), stream.NotAuthorized)
	}
	ann := login("", "sesame")
	grant(kmsg.ACLOperationRead, kmsg.ACLResourceTypeTopic, "orders")
	w, err := Driver{}.OpenWriter(t.Context(), &stream.Sink{Endpoint: f.source.Endpoint, Topic: "bills"}, ann)
	must(t, err)
	defer w.Close()
	drivertest.WantReason(t, w.Check(t.Context()), stream.NotAuthorized)
	f.openWith(ann, stream.NotAuthorized)
	grant(kmsg.ACLOperationRead, kmsg.ACLResourceTypeGroup, f.source.Group())
	grant(kmsg.ACLOperationWrite, kmsg.ACLResourceTypeTopic, "bills")
	await.For(t, "the rights", func() error { return w.Write(t.Context(), drivertest.Event("x"), "k") })
	r := f.openWith(ann, "")
	drivertest.Expect(t, r, "a")
	drivertest.WantProgress(t, r, 0, 0)
}

func TestClientCertificates(t *testing.T) {
	if os.Getenv("SIDESTEP_LONG") == "" {
		t.Skip("with SIDESTEP_LONG=1: it starts a broker of its own")
	}
	ca, key := drivertest.Certificate(t, "broker")
	ann, annsKey := drivertest.Certificate(t, "ann")
	other, othersKey := drivertest.Certificate(t, "ann")
	keystore, truststore := filepath.Join(t.TempDir(), "keystore"), filepath.Join(t.TempDir(), "truststore")
	must(t, os.WriteFile(keystore, []byte(key+ca), 0o600))
	must(t, os.WriteFile(truststore, []byte(ann), 0o600))
	b := kafkabroker.StartForTest(t, kafkabroker.Options{
		Secure: &kafkabroker.Secure{Keystore: keystore, User: "unused", Password: "unused"},
		Properties: map[string]string{
			"listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SECURE:SSL", "broker.session.timeout.ms": "60000",
			"ssl.client.auth": "required", "ssl.truststore.type": "PEM", "ssl.truststore.location": truststore,
		},
	})
	f := &fixture{t: t, topic: "orders", source: stream.Source{Topics: []string{"orders"}}}
	f.source.Endpoint = stream.Endpoint{Namespace: "shop", Name: "orders", BootstrapServers: []string{b.Address}}
	f.admin = f.client()
	f.create("orders", 1)
	f.setOffset(0)
	f.source.BootstrapServers = []string{b.SecureAddress}
	login := func(certificate, key string) driver.Access {
		return drivertest.Access(t, map[string]string{"protocol": "SSL", "ca.crt": ca, "user.crt": certificate, "user.key": key})
	}
	r := f.openWith(login(ann, annsKey), "")
	w, err := Driver{}.OpenWriter(t.Context(), &stream.Sink{Endpoint: f.source.Endpoint, Topic: "orders"}, login(ann, annsKey))
	must(t, err)
	defer w.Close()
	must(t, w.Write(t.Context(), drivertest.Event("a"), "a"))
	drivertest.Expect(t, r, "a")
	f.openWith(login("", ""), stream.LoginFailed)
	f.openWith(login(other, othersKey), stream.LoginFailed)
}
