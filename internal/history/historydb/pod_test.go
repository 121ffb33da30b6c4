package historydb

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/history"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// certificate generates a certificate and returns it together with its key.
func certificate() []byte {
	public, key, _ := ed25519.GenerateKey(nil)
	c := &x509.Certificate{NotAfter: time.Now().Add(time.Hour), IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}}
	return slices.Concat(
		pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: must(x509.CreateCertificate(rand.Reader, c, c, public, key))}),
		pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: must(x509.MarshalPKCS8PrivateKey(key))}))
}

func fill(folder string, shown, trusted []byte) string {
	return must(folder, errors.Join(
		os.WriteFile(filepath.Join(folder, CertificateFile), shown, 0o600), os.WriteFile(filepath.Join(folder, TrustFile), trusted, 0o600)))
}

func start(t *testing.T, own []byte) (_ *Server, address string) {
	s := &Server{DB: onSQLite(t).db, Certificates: fill(t.TempDir(), own, own), Logger: slog.New(slog.DiscardHandler)}
	clients, ended := must(net.Listen("tcp", "127.0.0.1:0")), make(chan error)
	go func() { ended <- s.Serve(t.Context(), clients, must(net.Listen("tcp", "127.0.0.1:0"))) }()
	t.Cleanup(func() {
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	return s, clients.Addr().String()
}

func TestAClientAnswersAsTheDatabaseDoes(t *testing.T) {
	s, address := start(t, certificate())
	c, ctx := NewClient(address, s.Certificates), t.Context()
	defer c.Close()
	c.SetMaxBytes(7 << 20)
	done := history.Entry{Key: history.Key{Run: "done"}, Ended: time.Now().UTC(), Status: history.Completed, Input: &history.Data{Body: []byte{0xff}}, Output: new(history.Data)}
	waiting := history.Entry{Key: history.Key{Run: "waiting"}, Ended: time.Now()}
	expired := history.Entry{Key: history.Key{Run: "expired"}, Ended: time.Unix(1, 0), Status: history.Completed}
	if err := errors.Join(c.Write(ctx, &history.Batch{Entries: []history.Entry{done, waiting, expired}}), c.Sweep(ctx)); err != nil {
		t.Fatal(err)
	}
	q := history.Query{Statuses: []history.Status{history.Completed}}
	answers := func(s history.Store) []any {
		return []any{must(s.List(ctx, q)), *must(s.Run(ctx, done.Key)), must(s.RunPage(ctx, done.Key, 1)).Omitted, must(s.Count(ctx, q, history.Grouping{Every: time.Hour})), must(s.Extent(ctx, q))}
	}
	if got, want := answers(c), answers(s.DB); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v\nwant %+v", got, want)
	}
	if got := must(c.Run(ctx, done.Key)).Entries[0]; !reflect.DeepEqual(got, done) {
		t.Errorf("got %+v\nwant %+v", got, done)
	}
	if got := must(s.DB.Extent(ctx, q)).MaxBytes; got != 7<<20 {
		t.Errorf("the cap is %d", got)
	}
	for key, want := range map[history.Key]error{done.Key: nil, waiting.Key: history.ErrUnfinished, expired.Key: history.ErrNotFound} {
		if err := c.Forget(ctx, key); !errors.Is(err, want) {
			t.Errorf("forget %s: got %v, want %v", key.Run, err, want)
		}
	}
}

func TestBothSidesNeedACertificateThatIsTrustedNow(t *testing.T) {
	first, second := certificate(), certificate()
	s, address := start(t, first)
	admitted := func(shown, trusted []byte) bool {
		c := NewClient(address, fill(t.TempDir(), shown, trusted))
		defer c.Close()
		return c.Sweep(t.Context()) == nil
	}
	if !admitted(first, first) || admitted(second, first) || admitted(first, second) {
		t.Error("want only the first certificate to be taken")
	}
	fill(s.Certificates, second, second)
	if !admitted(second, second) || admitted(first, second) {
		t.Error("after a renewal, want only the second certificate to be taken")
	}
}
