package swapbackend_test

import (
	"errors"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/faultbackend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
)

// notFoundError matches backend.ErrNotFound. Its callback runs whenever errors.Is inspects the error.
type notFoundError struct{ meanwhile func() }

func (*notFoundError) Error() string { return "not found" }

func (e *notFoundError) Is(target error) bool {
	e.meanwhile()
	return target == backend.ErrNotFound
}

func TestAMoveThatEndsJustAfterItsLogWasMissedIsFollowed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, log := t.Context(), backend.Log{Name: "ns/log", Ordered: true}
		b := swapbackend.New(swapbackend.Config{Home: func(string) string { return "a" }})
		defer b.Close(ctx)
		must := func(errs ...error) {
			t.Helper()
			if err := errors.Join(errs...); err != nil {
				t.Fatal(err)
			}
		}
		gone := &notFoundError{sync.OnceFunc(func() {
			must(b.Set(log.Name, swapbackend.Place{Home: "b", Ordered: true}))
			synctest.Wait()
		})}
		plan := faultbackend.Script(faultbackend.Rule{Op: faultbackend.Receive, First: 1, Fault: faultbackend.Fault{Do: faultbackend.Fail, Err: gone}})
		must(b.Add("a", faultbackend.New(membackend.New(membackend.Options{}), plan)), b.Add("b", membackend.New(membackend.Options{})))
		must(b.Prepare(ctx, log, []string{"g"}, "a"), b.Prepare(ctx, log, []string{"g"}, "b"))
		must(b.Set(log.Name, swapbackend.Place{Home: "b", Former: []string{"a"}, Ordered: true}))
		s, err := b.Subscribe(ctx, log.Name, "g", backend.Options{})
		must(err, b.Publish(ctx, log.Name, &backend.Record{Data: []byte("x")}))
		defer s.Close()
		if d, err := s.Receive(ctx); err != nil || string(d.Data) != "x" {
			t.Errorf("received %v, %v", d, err)
		}
	})
}
