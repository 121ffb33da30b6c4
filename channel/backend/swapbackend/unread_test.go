package swapbackend_test

import (
	"context"
	"testing"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
)

type oneUnread struct{ backend.Backend }

func (oneUnread) Lag(context.Context, string, string) (backend.Lag, error) {
	return backend.Lag{Records: 1, Unread: 1}, nil
}

func TestAMovingLogCountsUnreadRecordsWhereItIsRead(t *testing.T) {
	for ordered, want := range map[bool]int64{false: 2, true: 1} {
		tn := newFixtureOn(t, ordered, 1, func(string) backend.Backend { return oneUnread{membackend.New(membackend.Options{})} })
		p := tn.processes[0]
		if err := p.Set(tn.log.Name, swapbackend.Place{Former: []string{"a"}, Home: "b", Ordered: ordered}); err != nil {
			t.Fatal(err)
		}
		if lag, err := p.Lag(t.Context(), tn.log.Name, "g1"); err != nil || lag.Unread != want {
			t.Errorf("ordered %v: %+v, %v", ordered, lag, err)
		}
	}
}
