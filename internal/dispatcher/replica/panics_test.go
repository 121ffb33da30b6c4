package replica

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
)

func TestAPanicAtTheAdminAddressOrAtALinkIsA500(t *testing.T) {
	buggy := http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(panics.Injected{}) })
	c, e := config(t)
	r, err := open(c, e)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	r.engine.Links = buggy
	ctx, stop := context.WithCancel(t.Context())
	begun, done := make(chan struct{}), make(chan error, 1)
	go func() {
		done <- r.Serve(ctx, Life{Handlers: map[string]http.Handler{"/bug": buggy}, Begun: func() error { close(begun); return nil }})
	}()
	<-begun
	events, _, admin := r.Addresses()
	secure := httptest.NewServer(r.secure())
	defer secure.Close()
	for _, url := range []string{
		fmt.Sprint("http://", admin, "/bug"), fmt.Sprint("http://", events, claimcheck.LinkPath, "x"), secure.URL + claimcheck.LinkPath + "x",
	} {
		if got := get(t, url); got != http.StatusInternalServerError {
			t.Errorf("%s: got %d", url, got)
		}
	}
	http.DefaultClient.CloseIdleConnections()
	stop()
	if err := <-done; err != nil {
		t.Error(err)
	}
}

func TestALoopThatPanicsIsRunAgain(t *testing.T) {
	c, e := config(t)
	r, err := open(c, e)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	runs, before := 0, panics.Count()
	err = r.Serve(ctx, Life{Run: []func(context.Context){func(context.Context) {
		if runs++; runs == 1 {
			panic(panics.Injected{})
		}
		stop()
	}}})
	if err != nil || runs != 2 || panics.Count() == before {
		t.Errorf("it ran %d times, %d panics were counted, and the replica ended with %v", runs, panics.Count()-before, err)
	}
}
