package backend_test

import (
	"context"
	"fmt"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
)

// Two members of a group share the records of a log. When one leaves, its unacked records are redelivered to the other.
func Example() {
	ctx := context.Background()
	var b backend.Backend = membackend.New(membackend.Options{})
	defer b.Close(ctx)
	_, err := b.EnsureLog(ctx, backend.Log{Name: "default/greetings"})
	check(err)
	check(b.EnsureGroup(ctx, "default/greetings", backend.Group{Name: "readers"}))
	check(b.Publish(ctx, "default/greetings", &backend.Record{Data: []byte("hello")}))

	for range 2 {
		member, err := b.Subscribe(ctx, "default/greetings", "readers", backend.Options{})
		check(err)
		d, err := member.Receive(ctx)
		check(err)
		fmt.Printf("%s, again: %v\n", d.Data, d.Redelivered)
		if d.Redelivered {
			check(member.Ack(d))
		}
		check(member.Close())
	}
	lag, err := b.Lag(ctx, "default/greetings", "readers")
	check(err)
	fmt.Println("left:", lag.Records)
	// Output:
	// hello, again: false
	// hello, again: true
	// left: 0
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
