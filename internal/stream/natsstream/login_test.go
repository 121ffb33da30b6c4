package natsstream

import (
	"crypto/tls"
	"strings"
	"testing"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/nats-io/nkeys"

	"github.com/sidestep-dev/sidestep/internal/stream"
	"github.com/sidestep-dev/sidestep/internal/stream/internal/access"
	"github.com/sidestep-dev/sidestep/internal/testing/drivertest"
)

// passes writes and reads a message with a Secret whose values were saved on Windows.
func (f *fixture) passes(secret access.Secret) {
	t, a := f.t, drivertest.Access(f.t, map[string]string{})
	for key, value := range secret {
		a.Secret[key] = "\ufeff" + strings.ReplaceAll(value+"\n", "\n", "\r\n")
	}
	r, err := Driver{}.OpenReader(t.Context(), &f.source, a)
	must(t, err)
	defer r.Close()
	w, err := Driver{}.OpenWriter(t.Context(), &stream.Sink{Endpoint: f.source.Endpoint, Subject: "orders.new"}, a)
	must(t, err)
	defer w.Close()
	must(t, w.Write(t.Context(), drivertest.Event("a"), "a"))
	drivertest.Expect(t, r, "a")
}

func tlsOf(t *testing.T, secret access.Secret) *tls.Config {
	config, err := secret.TLS()
	must(t, err)
	return config
}

func TestTLSWithAToken(t *testing.T) {
	t.Parallel()
	ca, key := drivertest.Certificate(t, "server")
	secret := access.Secret{"ca.crt": ca, "token": "sesame"}
	o := &server.Options{TLSConfig: tlsOf(t, access.Secret{"user.crt": ca, "user.key": key}), Authorization: "sesame"}
	f := startFixture(t, jetstream.StreamConfig{}, o, nats.Secure(tlsOf(t, secret)), nats.Token("sesame"))
	f.refused(drivertest.Access(t, access.Secret{"token": "sesame"}), stream.LoginFailed)
	f.refused(drivertest.Access(t, access.Secret{"ca.crt": ca, "token": "wrong"}), stream.LoginFailed)
	f.passes(secret)
}

func TestASecretWithTLSIsNeverSentInPlainText(t *testing.T) {
	f := newFixture(t, jetstream.StreamConfig{})
	a := f.as("source")
	a.Secret["ca.crt"], _ = drivertest.Certificate(t, "server")
	f.refused(a, stream.LoginFailed)
}

func TestClientCertificates(t *testing.T) {
	t.Parallel()
	ca, key := drivertest.Certificate(t, "server")
	ann, annsKey := drivertest.Certificate(t, "ann")
	other, othersKey := drivertest.Certificate(t, "ann")
	config := tlsOf(t, access.Secret{"ca.crt": ann, "user.crt": ca, "user.key": key})
	config.ClientCAs, config.ClientAuth = config.RootCAs, tls.RequireAndVerifyClientCert
	secret := access.Secret{"ca.crt": ca, "user.crt": ann, "user.key": annsKey}
	f := startFixture(t, jetstream.StreamConfig{}, &server.Options{TLSConfig: config}, nats.Secure(tlsOf(t, secret)))
	f.refused(drivertest.Access(t, access.Secret{"ca.crt": ca}), stream.LoginFailed)
	f.refused(drivertest.Access(t, access.Secret{"ca.crt": ca, "user.crt": other, "user.key": othersKey}), stream.LoginFailed)
	f.refused(drivertest.Access(t, access.Secret{"ca.crt": ca, "user.crt": ann, "user.key": othersKey}), stream.SecretUnusable)
	f.passes(secret)
}

func TestCreds(t *testing.T) {
	t.Parallel()
	newKey := func(kind nkeys.PrefixByte) (nkeys.KeyPair, string) {
		pair, err := nkeys.CreatePair(kind)
		must(t, err)
		public, err := pair.PublicKey()
		must(t, err)
		return pair, public
	}
	operator, trusted := newKey(nkeys.PrefixByteOperator)
	accounts := new(server.MemAccResolver)
	newAccount := func(storage int64) (nkeys.KeyPair, string) {
		pair, public := newKey(nkeys.PrefixByteAccount)
		claims := jwt.NewAccountClaims(public)
		claims.Limits.DiskStorage = storage
		token, err := claims.Encode(operator)
		must(t, err)
		must(t, accounts.Store(public, token))
		return pair, public
	}
	newCreds := func(account nkeys.KeyPair) string {
		pair, public := newKey(nkeys.PrefixByteUser)
		token, err := jwt.NewUserClaims(public).Encode(account)
		must(t, err)
		seed, err := pair.Seed()
		must(t, err)
		creds, err := jwt.FormatUserConfig(token, seed)
		must(t, err)
		return string(creds)
	}
	_, system := newAccount(0)
	shop, _ := newAccount(jwt.NoLimit)
	unknown, _ := newKey(nkeys.PrefixByteAccount)
	o := &server.Options{TrustedKeys: []string{trusted}, SystemAccount: system, AccountResolver: accounts}
	f := startFixture(t, jetstream.StreamConfig{}, o, nats.UserCredentialBytes([]byte(newCreds(shop))))
	f.refused(drivertest.Access(t, nil), stream.LoginFailed)
	f.refused(drivertest.Access(t, access.Secret{"creds": newCreds(unknown)}), stream.LoginFailed)
	f.refused(drivertest.Access(t, access.Secret{"creds": "sesame"}), stream.SecretUnusable)
	f.passes(access.Secret{"creds": newCreds(shop)})
}
