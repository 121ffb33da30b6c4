package swapbackend_test

import (
	"context"
	"fmt"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
)

// A log moves to another broker while its record waits to be read.
func Example() {
	ctx := context.Background()
	b := swapbackend.New(swapbackend.Config{Home: func(string) string { return "old" }})
	defer b.Close(ctx)
	check(b.Add("old", membackend.New(membackend.Options{})))
	check(b.Add("new", membackend.New(membackend.Options{})))
	log, group := backend.Log{Name: "default/greetings"}, backend.Group{Name: "readers"}
	_, err := b.EnsureLog(ctx, log)
	check(err)
	check(b.EnsureGroup(ctx, log.Name, group))
	check(b.Publish(ctx, log.Name, &backend.Record{Data: []byte("hello")}))
	member, err := b.Subscribe(ctx, log.Name, group.Name, backend.Options{})
	check(err)

	for place := b.Place(log.Name); place.Moving() || place.Home != "new"; {
		// A real program persists each placement before calling Set, so that it can resume after a crash.
		place, err = b.Step(ctx, log, []string{group.Name}, "new")
		check(err)
		check(b.Set(log.Name, place))
		fmt.Printf("home: %s, next: %q, former: %v\n", place.Home, place.Next, place.Former)
		if len(place.Former) > 0 { // the move finishes only after the old broker's records are acked
			d, err := member.Receive(ctx)
			check(err)
			check(member.Ack(d))
		}
	}
	// Output:
	// home: old, next: "new", former: []
	// home: new, next: "", former: [old]
	// home: new, next: "", former: []
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
