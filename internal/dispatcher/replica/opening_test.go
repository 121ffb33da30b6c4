package replica

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"
)

func TestTheAdminAddressAnswersWhileTheReplicaIsBeingOpened(t *testing.T) {
	c, e := config(t)
	r, err := New(c)
	if err != nil {
		t.Fatal(err)
	}
	_, _, admin := r.Addresses()
	admin = "http://" + admin
	more := map[string]http.Handler{"/more": http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "more") })}
	err = r.Opening(func() string { return "3 of 5 read" }, more, func() error {
		for path, want := range map[string]int{"/healthz": 200, "/readyz": 503, "/metrics": 200, "/more": 200, "/debug/hops": 503} {
			if got := get(t, admin+path); got != want {
				t.Errorf("%s: %d, want %d", path, got, want)
			}
		}
		res, err := http.Get(admin + "/readyz")
		if err != nil {
			return err
		}
		defer res.Body.Close()
		text, err := io.ReadAll(res.Body)
		if got := strings.TrimSpace(string(text)); got != "starting: 3 of 5 read" {
			t.Errorf("/readyz says %q", got)
		}
		return errors.Join(err, r.Open(e))
	})
	if err != nil {
		t.Fatal(err)
	}
	// A request that is sent between Opening and Serve must succeed on the same address.
	began := make(chan int, 1)
	go func() { began <- get(t, admin+"/healthz") }()
	ctx, stop := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- errors.Join(r.Serve(ctx, Life{}), r.Close()) }()
	if got := <-began; got != http.StatusOK {
		t.Errorf("/healthz: %d", got)
	}
	stop()
	http.DefaultClient.CloseIdleConnections()
	if err := <-done; err != nil {
		t.Error(err)
	}
}

func TestOpeningReturnsWhatWentWrong(t *testing.T) {
	c, _ := config(t)
	r, err := New(c)
	if err != nil {
		t.Fatal(err)
	}
	broken := errors.New("broken")
	if err := r.Opening(func() string { return "" }, nil, func() error { return broken }); !errors.Is(err, broken) {
		t.Errorf("got %v", err)
	}
	if err := r.Close(); err != nil {
		t.Error(err)
	}
}
