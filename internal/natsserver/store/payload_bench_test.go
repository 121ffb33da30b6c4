package store

import (
	"bytes"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/claimcheck/natsstore"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
)

// BenchmarkStoreAPayload alternates between storing 16 MiB as a dispatcher does and writing it directly to the same disk.
func BenchmarkStoreAPayload(b *testing.B) {
	dir, data := b.TempDir(), make([]byte, 16<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data)
	room := checkroomIn(b, filepath.Join(dir, "store"))
	ways := []struct {
		unit string
		run  func(file string) error
		ms   []float64
	}{
		{unit: "ms/store", run: func(string) error {
			_, err := room.Store(b.Context(), claimcheck.Payload{Owner: "ns/c", Rest: bytes.NewReader(data), Length: int64(len(data))})
			return err
		}},
		{unit: "ms/file-synced-once", run: func(file string) error { return writeSynced(file, data, len(data)) }},
		{unit: "ms/file-synced-each-MiB", run: func(file string) error { return writeSynced(file, data, 1<<20) }},
	}
	for files := 0; b.Loop(); {
		for i := range ways {
			files++
			began := time.Now()
			if err := ways[i].run(filepath.Join(dir, strconv.Itoa(files))); err != nil {
				b.Fatal(err)
			}
			ways[i].ms = append(ways[i].ms, time.Since(began).Seconds()*1000)
		}
	}
	for _, w := range ways {
		slices.Sort(w.ms)
		b.ReportMetric(w.ms[len(w.ms)/2], w.unit)
	}
}

// checkroomIn starts a store configured as on Kubernetes, and returns a payload store (Checkroom) backed by it.
func checkroomIn(b *testing.B, dir string) *claimcheck.Checkroom {
	c := Config{
		Dir: dir, Name: "s-0", Listen: brokertest.FreeAddress(b), Cluster: brokertest.FreeAddress(b),
		User: "sidestep", PasswordFile: passwordFile(b, password), SyncAlways: true,
	}
	c.Peers = []string{c.Cluster}
	start(b, c)
	conn, err := connect(b, c.Listen, password)
	if err != nil {
		b.Fatal(err)
	}
	keys, err := claimcheck.NewKeys(bytes.Repeat([]byte("k"), 32))
	if err != nil {
		b.Fatal(err)
	}
	room, err := claimcheck.New(claimcheck.Config{Stores: map[string]claimcheck.Store{"s": bucket(b, conn)}, Current: "s", Keys: keys})
	if err != nil {
		b.Fatal(err)
	}
	return room
}

// bucket opens a bucket, once the store has elected its leader.
func bucket(b *testing.B, conn *nats.Conn) claimcheck.Store {
	for end := time.Now().Add(time.Minute); ; time.Sleep(100 * time.Millisecond) {
		objects, err := natsstore.Open(b.Context(), conn, natsstore.Config{Bucket: "payloads"})
		if err == nil {
			b.Cleanup(func() { _ = objects.Close() })
			return objects
		}
		if time.Now().After(end) {
			b.Fatal(err)
		}
	}
}

func writeSynced(name string, data []byte, every int) error {
	f, err := os.Create(name)
	if err != nil {
		return err
	}
	defer f.Close()
	for part := range slices.Chunk(data, every) {
		if _, err := f.Write(part); err != nil {
			return err
		}
		if err := f.Sync(); err != nil {
			return err
		}
	}
	return nil
}
