package kafkabackend

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/testing/kafkabroker"
)

// unsigned returns an unsigned token with the given lifetime, which the test broker accepts.
func unsigned(lifetime time.Duration) string {
	part := func(v any) string {
		b, _ := json.Marshal(v)
		return base64.RawURLEncoding.EncodeToString(b)
	}
	now := time.Now()
	claims := map[string]any{"sub": "sidestep", "iat": now.Unix(), "exp": now.Add(lifetime).Unix()}
	return part(map[string]string{"alg": "none"}) + "." + part(claims) + "."
}

// tokenServer gives tokens to a client that knows its secret.
func tokenServer(t *testing.T, lifetime time.Duration) (address string, given *atomic.Int64) {
	t.Helper()
	given = &atomic.Int64{}
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		id, secret, _ := r.BasicAuth()
		if r.Method != http.MethodPost || r.FormValue("grant_type") != "client_credentials" || r.FormValue("scope") != "kafka events" ||
			id != "me" || secret != "geheim" {
			w.WriteHeader(http.StatusUnauthorized)
			fmt.Fprint(w, `{"error":"invalid_client"}`)
			return
		}
		given.Add(1)
		const spare = 6 * time.Second // margin for expiry times rounded down to seconds, and for a slow machine
		fmt.Fprintf(w, `{"access_token":%q,"expires_in":%d}`, unsigned(lifetime+spare), int(lifetime.Seconds()))
	}))
	t.Cleanup(s.Close)
	return s.URL, given
}

// The broker closes a connection when its token expires, so the client must reconnect with a new token before then.
func TestTokensAreRenewedWhileEventsFlow(t *testing.T) {
	if testing.Short() {
		t.Skip("it starts a broker of its own")
	}
	t.Parallel()
	const lifetime = 10 * time.Second
	ca, keystore := certificate(t)
	broker := kafkabroker.StartForTest(t, kafkabroker.Options{
		Secure:     &kafkabroker.Secure{Keystore: keystore, User: "sidestep", Password: "geheim"},
		Properties: map[string]string{"connections.max.reauth.ms": "3600000"},
	})
	at, given := tokenServer(t, lifetime)
	said := &warnings{}
	b := connectTo(t, Config{
		Brokers: []string{broker.SecureAddress}, TLS: true, CAFile: ca, Mechanism: "OAUTHBEARER", RequestTimeout: 20 * time.Second,
		TokenURL: at, UserFile: file(t, "me"), PasswordFile: file(t, "geheim\n"), Scopes: []string{"kafka", "events"}, Logger: said.logger(),
	})
	log := makeLog(t, b, false, "g")
	sub := subscribe(t, b, log, "g", backend.Options{})
	for begun, i := time.Now(), 0; time.Since(begun) < 4*lifetime; i++ {
		publish(t, b, log, fmt.Sprint(i))
		d := receive(t, sub)
		if string(d.Data) != fmt.Sprint(i) {
			t.Fatalf("received %q, want %d", d.Data, i)
		}
		must(t, sub.Ack(d))
		time.Sleep(50 * time.Millisecond)
	}
	if n := given.Load(); n < 3 || n > 10 {
		t.Errorf("%d tokens in four lifetimes", n)
	}
	if text := said.String(); text != "" {
		t.Errorf("connections broke:\n%s", text)
	}

	c := b.config
	c.TokenURL, c.UserFile, c.PasswordFile, c.TokenFile = "", "", "", file(t, unsigned(time.Minute))
	publish(t, connectTo(t, c), log, "from a file")
	c.TokenFile = file(t, "nonsense")
	if _, err := Connect(ctxOf(t), c); err == nil || !strings.Contains(err.Error(), "SASL OAUTHBEARER") || strings.Contains(err.Error(), "nonsense") {
		t.Errorf("a token that is none: %v", err)
	}
	c.TokenFile, c.TokenURL, c.UserFile, c.PasswordFile = "", at, file(t, "me"), file(t, "wrong")
	if _, err := Connect(ctxOf(t), c); err == nil || !strings.Contains(err.Error(), "invalid_client") {
		t.Errorf("a wrong secret: %v", err)
	}
}

// A token that is revoked before it expires is replaced at once.
func TestARevokedTokenIsReplaced(t *testing.T) {
	t.Parallel()
	var given, revoked atomic.Int64
	tokens := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `{"access_token":"%d","expires_in":3600}`, given.Add(1))
	}))
	t.Cleanup(tokens.Close)
	gate := &saslGate{mechanism: "OAUTHBEARER", to: startFake(t, 1).ListenAddrs()[0], check: func(said []byte) ([]byte, error) {
		var token int64
		if _, err := fmt.Sscanf(string(said), "n,,\x01auth=Bearer %d", &token); err != nil || token <= revoked.Load() {
			return nil, fmt.Errorf("invalid token %d: %w", token, err)
		}
		return nil, nil
	}}
	address := gate.start(t)
	var connections sync.Map
	dial := to(address)
	b := connectTo(t, Config{
		Brokers: []string{address}, Mechanism: "OAUTHBEARER", TokenURL: tokens.URL, UserFile: file(t, "me"), PasswordFile: file(t, "geheim"),
		Dial: func(ctx context.Context, network, address string) (net.Conn, error) {
			c, err := dial(ctx, network, address)
			connections.Store(c, nil)
			return c, err
		},
	})
	log := makeLog(t, b, false)
	publish(t, b, log, "1")
	for range 2 {
		revoked.Store(given.Load())
		connections.Range(func(c, _ any) bool { c.(net.Conn).Close(); return true })
		for published := false; !published; {
			err := b.Publish(ctxOf(t), log, &backend.Record{Data: []byte("2")})
			if published = err == nil; !published && (!errors.Is(err, backend.ErrUnavailable) || strings.Contains(err.Error(), "token")) {
				t.Fatalf("after the connections broke: %v", err)
			}
		}
	}
	if n := given.Load(); n != 3 {
		t.Errorf("%d tokens were asked for, want one for each that was revoked, and the first", n)
	}
	revoked.Store(1 << 40)
	if _, err := Connect(ctxOf(t), b.config); err == nil || !strings.Contains(err.Error(), "invalid token") {
		t.Errorf("where no token is good: %v", err)
	}
}

// saslGate is a proxy that handles SASL logins as a hosted service would, and forwards all other requests to a broker.
type saslGate struct {
	mechanism string
	// check returns the response to a client's SASL message, or an error to reject the login.
	check func(said []byte) (answer []byte, err error)
	to    string
}

func (g *saslGate) start(t *testing.T) (address string) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	var serving sync.WaitGroup
	t.Cleanup(serving.Wait)
	t.Cleanup(func() { l.Close() })
	serving.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			serving.Go(func() { g.serve(c) })
		}
	})
	return l.Addr().String()
}

func (g *saslGate) serve(c net.Conn) {
	defer c.Close()
	to, err := net.Dial("tcp", g.to)
	if err != nil {
		return
	}
	defer to.Close()
	go func() {
		_, _ = io.Copy(c, to)
		c.Close()
	}()
	for in := false; !in; {
		var size [4]byte
		if _, err := io.ReadFull(c, size[:]); err != nil {
			return
		}
		frame := make([]byte, binary.BigEndian.Uint32(size[:]))
		if _, err := io.ReadFull(c, frame); err != nil {
			return
		}
		var answer kmsg.Response
		switch key := int16(binary.BigEndian.Uint16(frame)); key {
		case int16(kmsg.ApiVersions):
			_, _ = to.Write(append(size[:], frame...))
			continue
		case int16(kmsg.SASLHandshake), int16(kmsg.SASLAuthenticate):
			answer, in = g.answer(key, frame)
		default:
			return // other requests are not allowed before the login
		}
		said := answer.AppendTo(append([]byte{0, 0, 0, 0}, frame[4:8]...))
		binary.BigEndian.PutUint32(said, uint32(len(said)-4))
		if _, err := c.Write(said); err != nil {
			return
		}
	}
	_, _ = io.Copy(to, c)
}

func (g *saslGate) answer(key int16, frame []byte) (answer kmsg.Response, in bool) {
	r := kmsg.RequestForKey(key)
	r.SetVersion(int16(binary.BigEndian.Uint16(frame[2:])))
	client := int(binary.BigEndian.Uint16(frame[8:]))
	if err := r.ReadFrom(frame[10+client:]); err != nil {
		panic(err)
	}
	answer = r.ResponseKind()
	answer.SetVersion(r.GetVersion())
	switch r := r.(type) {
	case *kmsg.SASLHandshakeRequest:
		if r.Mechanism != g.mechanism {
			answer.(*kmsg.SASLHandshakeResponse).ErrorCode = kerr.UnsupportedSaslMechanism.Code
		}
	case *kmsg.SASLAuthenticateRequest:
		a := answer.(*kmsg.SASLAuthenticateResponse)
		said, err := g.check(r.SASLAuthBytes)
		if a.SASLAuthBytes = said; err != nil {
			why := err.Error()
			a.ErrorCode, a.ErrorMessage = kerr.SaslAuthenticationFailed.Code, &why
		}
		return answer, err == nil
	}
	return answer, false
}

// mskSigned checks a login as Amazon MSK documents it, by computing the signature itself.
func mskSigned(said []byte, key, secret, region string) error {
	var p map[string]string
	if err := json.Unmarshal(said, &p); err != nil {
		return err
	}
	at, err := time.Parse("20060102T150405Z", p["x-amz-date"])
	if err != nil || time.Since(at).Abs() > time.Minute || p["version"] != "2020_10_22" || p["user-agent"] == "" {
		return fmt.Errorf("fields %v: %w", p, err)
	}
	day := at.Format("20060102")
	scope := day + "/" + region + "/kafka-cluster/aws4_request"
	if p["x-amz-credential"] != key+"/"+scope || p["x-amz-signedheaders"] != "host" {
		return fmt.Errorf("credential %s", p["x-amz-credential"])
	}
	query := "Action=kafka-cluster%3AConnect&X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential=" + strings.ReplaceAll(p["x-amz-credential"], "/", "%2F") +
		"&X-Amz-Date=" + p["x-amz-date"] + "&X-Amz-Expires=" + p["x-amz-expires"] + "&X-Amz-SignedHeaders=host"
	nothing := sha256.Sum256(nil)
	canonical := sha256.Sum256([]byte("GET\n/\n" + query + "\nhost:" + p["host"] + "\n\nhost\n" + fmt.Sprintf("%x", nothing)))
	toSign := "AWS4-HMAC-SHA256\n" + p["x-amz-date"] + "\n" + scope + "\n" + fmt.Sprintf("%x", canonical)
	signing := []byte("AWS4" + secret)
	for _, part := range []string{day, region, "kafka-cluster", "aws4_request", toSign} {
		h := hmac.New(sha256.New, signing)
		h.Write([]byte(part))
		signing = h.Sum(nil)
	}
	if p["x-amz-signature"] != fmt.Sprintf("%x", signing) {
		return fmt.Errorf("signature %s, want %x", p["x-amz-signature"], signing)
	}
	return nil
}

func TestLoginsToAmazonMSKAreSigned(t *testing.T) {
	t.Setenv("AWS_EC2_METADATA_DISABLED", "true") // keep the AWS client from finding this machine's credentials
	t.Setenv("AWS_ACCESS_KEY_ID", "")
	t.Setenv("AWS_CONFIG_FILE", file(t, ""))
	gate := &saslGate{mechanism: "AWS_MSK_IAM", to: startFake(t, 1).ListenAddrs()[0], check: func(said []byte) ([]byte, error) {
		return []byte(`{"version":"2020_10_22","request-id":"1"}`), mskSigned(said, "AKID", "geheim", "eu-west-1")
	}}
	address := gate.start(t)
	c := Config{
		Brokers: []string{address}, Dial: to(address), Mechanism: "AWS_MSK_IAM", Region: "eu-west-1",
		CredentialsFile: file(t, "[default]\naws_access_key_id = AKID\naws_secret_access_key = geheim\n"),
	}
	b := connectTo(t, c)
	publish(t, b, makeLog(t, b, false), "1")
	c.CredentialsFile = file(t, "[default]\naws_access_key_id = AKID\naws_secret_access_key = wrong\n")
	if _, err := Connect(ctxOf(t), c); err == nil || !strings.Contains(err.Error(), "signature") {
		t.Errorf("with a wrong secret: %v", err)
	}
}
