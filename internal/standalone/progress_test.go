package standalone

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/dispatcher/backends"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// Opening the embedded server must ignore the usual timeout for backends, because reading a full log can take longer.
func TestTheEmbeddedServerOpensHoweverLongItTakes(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithDeadline(t.Context(), time.Now())
	defer cancel()
	logger := slog.New(new(logbook))
	b, err := openEmbedded(t.Context(), t.TempDir(), newProgress(logger))(ctx, backends.Spec{Kind: manifest.BackendEmbedded}, logger)
	if err != nil {
		t.Fatal(err)
	}
	if err := b.Close(t.Context()); err != nil {
		t.Error(err)
	}
}

func TestAStartGoesOnWhileThereIsProgress(t *testing.T) {
	t.Parallel()
	late := fmt.Errorf("make log: %w", context.DeadlineExceeded)
	other := errors.New("refused")
	for name, tt := range map[string]struct {
		done []int64
		errs []error
		want error
	}{
		"at once":              {[]int64{5}, []error{nil}, nil},
		"slowly":               {[]int64{0, 3, 4, 5}, []error{late, late, late, nil}, nil},
		"no more than before":  {[]int64{3, 3}, []error{late, late}, late},
		"less than before":     {[]int64{3, 2}, []error{late, late}, late},
		"for another reason":   {[]int64{3}, []error{other}, other},
		"at last, for another": {[]int64{3, 4}, []error{late, other}, other},
	} {
		tries := 0
		err := retryWhileProgressing(t.Context(), func() int64 { return tt.done[tries-1] }, func() error { tries++; return tt.errs[tries-1] })
		if !errors.Is(err, tt.want) || tries != len(tt.errs) {
			t.Errorf("%s: %v after %d tries, want %v after %d", name, err, tries, tt.want, len(tt.errs))
		}
	}
}

// A server that does not answer yet stands in for an embedded server that is reading its log.
func TestReadyzSaysThatItStartsWhileABackendIsOpened(t *testing.T) {
	t.Parallel()
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	s := newSite(t)
	s.write("a.yaml", channelYAML+"---\napiVersion: v1\nkind: ConfigMap\nmetadata: {name: config-sidestep}\ndata:\n"+
		"  backend: nats\n  nats: 'url: nats://"+silent.Addr().String()+"'\n")
	r := s.begin()
	await.For(t, "the admin address", func() bool {
		res, err := client.Get(r.admin + "/healthz")
		if err == nil {
			res.Body.Close()
		}
		return err == nil
	})
	if status, text := r.get("/readyz"); status != http.StatusServiceUnavailable || !strings.Contains(text, "starting") {
		t.Errorf("/readyz says %d %s", status, text)
	}
	r.stop()
	if err := r.end(); err != nil {
		t.Error(err)
	}
}

func TestProgressIsLoggedNowAndThen(t *testing.T) {
	t.Parallel()
	logs := new(logbook)
	p := newProgress(slog.New(logs))
	p.reading(412<<20, 1134<<20)
	if p.String() != "about 412 of 1134 MiB of the log read" || logs.String() != "" {
		t.Errorf("at first: %q, %q", p, logs)
	}
	p.next.Store(0)
	p.ensuring(3, 5)
	p.ensuring(4, 5)
	p.next.Store(0)
	p.end()
	p.ensuring(6, 7)
	if got := logs.String(); got != "INFO still starting progress=3 of 5 channels have their logs" {
		t.Errorf("it logs %q", got)
	}
}
