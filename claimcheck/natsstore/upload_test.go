package natsstore_test

import (
	"bytes"
	"errors"
	"io"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/claimcheck/natsstore"
	"github.com/sidestep-dev/sidestep/internal/base/disk"
)

// The store reuses the SHA-256 that claimcheck computed. The NATS client library must accept it as the object's digest.
func TestEachWayIntoTheStoreMakesTheSameObject(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	conn := connect(t, startServer(t))
	s := open(t, conn, natsstore.Config{Bucket: "claims"})
	defer s.Close()
	js, err := jetstream.New(conn)
	must(err)
	objects, err := js.ObjectStore(t.Context(), "claims")
	must(err)
	keys, err := claimcheck.NewKeys(bytes.Repeat([]byte("k"), 32))
	must(err)
	data := bytes.Repeat([]byte("0123456789a"), 150_000)
	size := int64(len(data))
	for name, way := range map[string]struct {
		cache        int
		disk, length int64
		early        bool
	}{
		"directly":            {0, 0, size, false},
		"through the cache":   {4 << 20, 0, size, true},
		"through the spool":   {0, 4 * size, size, true},
		"through a full disk": {0, size, -1, false},
	} {
		config := claimcheck.Config{Stores: map[string]claimcheck.Store{"main": s}, Current: "main", Keys: keys, Keep: way.cache}
		room, err := claimcheck.New(config)
		must(err)
		disk := disk.NewSpool(t.TempDir())
		disk.SetRoom(way.disk)
		if _, _, err := room.Begin(t.Context(), claimcheck.Payload{Owner: "ns/c", Head: data[1:], Length: size}, disk); !errors.Is(err, claimcheck.ErrLength) {
			t.Errorf("%s: a cut payload gave %v", name, err)
		}
		claim, upload, err := room.Begin(t.Context(), claimcheck.Payload{Owner: "ns/c", Head: data, Length: way.length}, disk)
		must(err)
		wantData := func(r io.ReadCloser, err error) {
			must(err)
			defer r.Close()
			if got, err := io.ReadAll(r); err != nil || !bytes.Equal(got, data) {
				t.Errorf("%s: read %d of %d bytes, %v", name, len(got), size, err)
			}
		}
		if (upload != nil) != way.early {
			t.Fatalf("%s: the Upload is %v", name, upload)
		}
		if way.early {
			wantData(upload.Open(t.Context()))
			upload.Release()
			wantData(upload.Open(t.Context()))
			must(upload.Wait(t.Context()))
		}
		other, err := claimcheck.New(config)
		must(err)
		wantData(other.Open(t.Context(), claim))
		if _, err := objects.GetBytes(t.Context(), claim.Object); err != nil || disk.Used() != 0 {
			t.Errorf("%s: the library says %v, and %d bytes are left in the spool", name, err, disk.Used())
		}
	}
}
