package natsbackend

import (
	"fmt"
	"reflect"
	"testing"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// If a server upgrade broke direct reads, Browse would silently fall back to slow requests. This test catches that.
func TestTheEmbeddedServersStoreShowsWhatItsProtocolDoes(t *testing.T) {
	t.Parallel()
	s, err := StartServer(ServerConfig{Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close(t.Context())
	b, err := Connect(t.Context(), Config{Server: s})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close(t.Context())
	const log = "ns/c"
	_, err = b.EnsureLog(t.Context(), backend.Log{Name: log, Groups: &backend.Groups{{Name: "g"}}})
	for i := 0; i < 9 && err == nil; i++ {
		r := &backend.Record{Key: fmt.Sprint(i % 2), Data: fmt.Append(nil, i)}
		if i%3 > 0 {
			r.Header = []backend.Header{{Name: "ce-id", Value: fmt.Sprint(i)}}
		}
		err = b.Publish(t.Context(), log, r)
	}
	if err != nil {
		t.Fatal(err)
	}
	e, err := b.entryOf(t.Context(), log)
	if err != nil {
		t.Fatal(err)
	}
	want, err := b.recordsFrom(t.Context(), &e, 1, maxBrowseRequests)
	if err != nil || len(want) != 9 {
		t.Fatalf("the protocol shows %d records: %v", len(want), err)
	}
	if got, err := b.storedFrom(&e, 1, browseBatch); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("the store has %+v, %v; want %+v", got, err, want)
	}
}
