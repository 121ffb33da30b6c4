package kafkabackend_test

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/kafkabackend"
)

// This example connects to a test broker. Listing some of a cluster's brokers is enough; the others are discovered.
func Example() {
	ctx := context.Background()
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1))
	check(err)
	defer cluster.Close()
	b, err := kafkabackend.Connect(ctx, kafkabackend.Config{Brokers: cluster.ListenAddrs()})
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
