package natsstore_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"go.uber.org/goleak"

	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/claimcheck/natsstore"
	"github.com/sidestep-dev/sidestep/claimcheck/storetest"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
)

func TestMain(m *testing.M) {
	if brokertest.IsBroker() {
		os.Exit(brokertest.Serve())
	}
	goleak.VerifyTestMain(m)
}

func startServer(t *testing.T) *server.Server {
	t.Helper()
	return startServerWith(t, 0)
}

// startServerWith starts a server with the given message size limit; 0 means 1 MiB.
func startServerWith(t *testing.T, maxPayload int32) *server.Server {
	t.Helper()
	s, err := server.NewServer(&server.Options{
		Host: "127.0.0.1", Port: -1, JetStream: true, StoreDir: t.TempDir(), MaxPayload: maxPayload, NoLog: true, NoSigs: true,
	})
	if err != nil {
		t.Fatal(err)
	}
	s.Start()
	if !s.ReadyForConnections(10 * time.Second) {
		t.Fatal("the server does not start")
	}
	t.Cleanup(func() {
		s.Shutdown()
		s.WaitForShutdown()
	})
	return s
}

func connect(t *testing.T, s *server.Server) *nats.Conn {
	t.Helper()
	conn, err := nats.Connect(s.ClientURL())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(conn.Close)
	return conn
}

func open(t *testing.T, conn *nats.Conn, c natsstore.Config) claimcheck.Store {
	t.Helper()
	s, err := natsstore.Open(t.Context(), conn, c)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestStore(t *testing.T) { testStore(t, startServer(t), replicated) }

func TestStoreOfLargeMessages(t *testing.T) {
	if testing.Short() {
		t.Skip("it takes as long as TestStore")
	}
	testStore(t, startServerWith(t, 8<<20), nil)
}

func testStore(t *testing.T, srv *server.Server, replicated func(*testing.T) (claimcheck.Store, func())) {
	t.Helper()
	conn := connect(t, srv)
	var buckets atomic.Int64
	var bucket string // the most recently opened bucket
	storetest.Run(t, storetest.Harness{
		Open: func(t *testing.T) claimcheck.Store {
			bucket = fmt.Sprintf("claims-%d", buckets.Add(1))
			return open(t, conn, natsstore.Config{Bucket: bucket})
		},
		Replicated: replicated,
		Down: func(t *testing.T) claimcheck.Store {
			other := startServer(t)
			s := open(t, connect(t, other), natsstore.Config{Bucket: "claims", Timeout: time.Second})
			other.Shutdown()
			other.WaitForShutdown()
			return s
		},
		Interrupt: func(t *testing.T, _ claimcheck.Store, _ string) {
			// Simulate an interrupted Put: write a chunk but no metadata. The request returns once the chunk is stored.
			if _, err := conn.RequestWithContext(t.Context(), "$O."+bucket+".C.TORN", []byte("torn")); err != nil {
				t.Fatal(err)
			}
		},
	})
}

func TestAFullBucketIsErrFullAndLeavesNothing(t *testing.T) {
	conn := connect(t, startServer(t))
	s := open(t, conn, natsstore.Config{Bucket: "small", MaxBytes: 4 << 20})
	defer s.Close()
	for range 3 {
		if err := s.Put(t.Context(), "large", bytes.NewReader(make([]byte, 8<<20))); !errors.Is(err, claimcheck.ErrFull) {
			t.Errorf("got %v, want ErrFull", err)
		}
		if err := s.Put(t.Context(), "fits", bytes.NewReader(make([]byte, 2<<20))); err != nil {
			t.Errorf("what fits: %v", err)
		}
		if err := s.Delete(t.Context(), "fits"); err != nil {
			t.Error(err)
		}
	}
	for o, err := range s.List(t.Context(), "") {
		t.Errorf("left: %+v, %v", o, err)
	}
}

// Large chunks must be used if the server allows them, because each message may cost a disk sync.
func TestAnObjectIsInFewMessagesWhereTheyMayBeLarge(t *testing.T) {
	const size = 5 << 20
	data := make([]byte, size)
	for i := range data {
		data[i] = byte(i >> 10)
	}
	srv := startServerWith(t, 8<<20)
	conn := connect(t, srv)
	s := open(t, conn, natsstore.Config{Bucket: "claims"})
	defer s.Close()
	if err := s.Put(t.Context(), "object", bytes.NewReader(data)); err != nil {
		t.Fatal(err)
	}
	js, err := jetstream.New(conn)
	if err != nil {
		t.Fatal(err)
	}
	stream, err := js.Stream(t.Context(), "OBJ_claims")
	if err != nil {
		t.Fatal(err)
	}
	if n := stream.CachedInfo().State.Msgs; n != 6 {
		t.Errorf("it is in %d messages, want 5 chunks and the entry", n)
	}
	for _, from := range []int64{0, 1, 1<<20 - 1, 1 << 20, 3<<20 + 5, size - 1, size} {
		r, err := s.Open(t.Context(), "object", from, 1<<20)
		if err != nil {
			t.Fatal(err)
		}
		got, err := io.ReadAll(r)
		if want := data[from:min(size, from+1<<20)]; err != nil || !bytes.Equal(got, want) {
			t.Errorf("from %d on: %d bytes of %d, or others; %v", from, len(got), len(want), err)
		}
		r.Close()
	}
}

// Other NATS tools can read our objects, and we can read theirs.
func TestObjectsAreThoseOfTheClientLibrary(t *testing.T) {
	conn := connect(t, startServer(t))
	s := open(t, conn, natsstore.Config{Bucket: "claims"})
	defer s.Close()
	js, err := jetstream.New(conn)
	if err != nil {
		t.Fatal(err)
	}
	objects, err := js.ObjectStore(t.Context(), "claims")
	if err != nil {
		t.Fatal(err)
	}
	data := bytes.Repeat([]byte("0123456789abcdef"), 50_000)
	if err := s.Put(t.Context(), "ours", bytes.NewReader(data)); err != nil {
		t.Fatal(err)
	}
	if got, err := objects.GetBytes(t.Context(), "ours"); err != nil || !bytes.Equal(got, data) {
		t.Errorf("ours, read by the library: %d bytes of %d, %v", len(got), len(data), err)
	}
	if _, err := objects.PutBytes(t.Context(), "theirs", data); err != nil {
		t.Fatal(err)
	}
	r, err := s.Open(t.Context(), "theirs", 300_000, -1)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	if got, err := io.ReadAll(r); err != nil || !bytes.Equal(got, data[300_000:]) {
		t.Errorf("the library's, read by us: %d bytes, %v", len(got), err)
	}
}

// List must yield each name once, even if names are deleted meanwhile (as in a sweep) and its consumer loses messages.
func TestManyNamesAreListedOnceEachWhileSomeAreDeletedAndSomeGetLost(t *testing.T) {
	conn := connect(t, startServer(t))
	s := open(t, conn, natsstore.Config{Bucket: "names"})
	lose := func() {
		js, _ := jetstream.New(conn)
		stream, err := js.Stream(t.Context(), "OBJ_names")
		if err != nil {
			t.Fatal(err)
		}
		lost := 0
		for info := range stream.ListConsumers(t.Context()).Info() {
			if c, err := stream.Consumer(t.Context(), info.Name); err == nil { // steal a message from the listing's consumer
				if _, err := c.Next(); err == nil {
					lost++
				}
			}
		}
		if lost != 1 {
			t.Fatalf("%d messages were taken from the list", lost)
		}
	}
	const names = 2100
	for i := range names {
		if err := claimcheck.Create(t.Context(), s, fmt.Sprint("note/ns/once-", i), []byte("x")); err != nil {
			t.Fatal(err)
		}
	}
	listed := make(map[string]int)
	for o, err := range s.List(t.Context(), "") {
		if listed[o.Name]++; err != nil || listed[o.Name] > 1 {
			t.Fatalf("%q was listed %d times, %v", o.Name, listed[o.Name], err)
		}
		if len(listed) == 1 {
			lose()
		}
		if len(listed)%100 == 0 {
			if err := s.Delete(t.Context(), o.Name); err != nil {
				t.Fatal(err)
			}
		}
	}
	if len(listed) != names {
		t.Errorf("%d of %d names were listed", len(listed), names)
	}
}

// The server stores an object's new metadata, but the ack is lost. Put must then keep the chunks that the metadata points to.
func TestAPutWithoutAnAnswerLeavesAWholeObject(t *testing.T) {
	srv := startServer(t)
	conn := connect(t, srv)
	s := open(t, conn, natsstore.Config{Bucket: "claims"})
	defer s.Close()
	if err := s.Put(t.Context(), "x", strings.NewReader("old")); err != nil {
		t.Fatal(err)
	}
	// Simulate a lost ack: a second subscriber replies to the metadata message with nonsense, racing the real ack.
	other := connect(t, srv)
	if _, err := other.Subscribe("$O.claims.M.>", func(m *nats.Msg) { _ = m.Respond([]byte("lost")) }); err != nil || other.Flush() != nil {
		t.Fatal(err)
	}
	await.For(t, "a put that fails", func() bool { return s.Put(t.Context(), "x", strings.NewReader("new")) != nil })
	other.Close()
	r, err := s.Open(t.Context(), "x", 0, -1)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	if got, err := io.ReadAll(r); err != nil || len(got) != 3 {
		t.Errorf("got %q, %v", got, err)
	}
}
