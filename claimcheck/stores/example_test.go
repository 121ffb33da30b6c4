package stores_test

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/sidestep-dev/sidestep/claimcheck/stores"
)

// This example uses an in-memory store. For a folder use "file:///var/lib/claims", and for S3 "s3://bucket?region=eu-west-1".
func Example() {
	ctx := context.Background()
	store, err := stores.Open(ctx, "mem://", stores.Options{})
	if err != nil {
		fmt.Println(err)
		return
	}
	defer store.Close()
	if err := store.Put(ctx, "greeting", strings.NewReader("hello, world")); err != nil {
		fmt.Println(err)
		return
	}
	r, err := store.Open(ctx, "greeting", 7, 5)
	if err != nil {
		fmt.Println(err)
		return
	}
	defer r.Close()
	data, err := io.ReadAll(r)
	fmt.Println(string(data), err)
	// Output: world <nil>
}
