package natsbackend_test

import (
	"context"
	"fmt"
	"os"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/natsbackend"
)

// This example starts an embedded JetStream server and connects to it. To use external servers, set URL instead of Server.
func Example() {
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "sidestep-")
	check(err)
	defer os.RemoveAll(dir)
	server, err := natsbackend.StartServer(natsbackend.ServerConfig{Dir: dir})
	check(err)
	defer server.Close(ctx)
	b, err := natsbackend.Connect(ctx, natsbackend.Config{Server: server})
	check(err)
	defer b.Close(ctx)

	_, err = b.EnsureLog(ctx, backend.Log{Name: "default/greetings"})
	check(err)
	check(b.EnsureGroup(ctx, "default/greetings", backend.Group{Name: "readers"}))
	check(b.Publish(ctx, "default/greetings", &backend.Record{Data: []byte("hello")}))
	lag, err := b.Lag(ctx, "default/greetings", "readers")
	check(err)
	fmt.Println("to be read:", lag.Records)
	// Output: to be read: 1
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
