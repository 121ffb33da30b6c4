package faultbackend_test

import (
	"context"
	"errors"
	"fmt"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/faultbackend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
)

// The confirmation of the second record is lost, so the caller cannot know whether it was stored.
func Example() {
	ctx := context.Background()
	b := faultbackend.New(membackend.New(membackend.Options{}), faultbackend.Script(faultbackend.Rule{
		Op: faultbackend.Publish, First: 2, Fault: faultbackend.Fault{Do: faultbackend.LoseConfirmation},
	}))
	defer b.Close(ctx)
	_, err := b.EnsureLog(ctx, backend.Log{Name: "default/greetings"})
	fmt.Println(err)
	for range 3 {
		err := b.Publish(ctx, "default/greetings", &backend.Record{Data: []byte("hello")})
		fmt.Println(err, errors.Is(err, backend.ErrUnavailable))
	}
	// Output:
	// <nil>
	// <nil> false
	// publish 2: fault injected: backend unavailable true
	// <nil> false
}
