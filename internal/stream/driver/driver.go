// Package driver is the seam between the engine and the clients for the user's own topics and streams.
//
// An error that users can act on wraps a *stream.Problem. Every method returns soon after its context ends. The context of an Open
// method limits only the opening.
package driver

import (
	"context"
	"errors"
	"log/slog"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/stream"
)

// Config is what a dispatcher needs to run sources and sinks. Each field may be nil.
type Config struct {
	Kafka, NATS Driver
	// Secrets returns the keys of a Secret that sources and sinks may use. It is polled, and has the contract of flow.Secrets.
	Secrets func(ctx context.Context, namespace, name string) (map[string]string, error)
	// Allow returns an error, which says what to do, unless the namespace may reach the server ("host:port"). It is polled for the
	// servers in use, and must not block. If it is nil, all servers are allowed.
	Allow func(namespace, server string) error
}

// Driver connects to one kind of server. The specs are valid.
type Driver interface {
	// OpenReader returns once the group has a committed position in every partition. It fetches no record yet.
	OpenReader(context.Context, *stream.Source, Access) (Reader, error)
	// Lag returns Progress.Lag without changing anything on the server. It fails if the group has no position yet.
	Lag(context.Context, *stream.Source, Access) (int64, error)
	OpenWriter(context.Context, *stream.Sink, Access) (Writer, error)
}

// Access is all that a client may use. Only Secret and TopicIDs may be nil.
type Access struct {
	// Secret has the keys of the object's Secret.
	Secret map[string]string
	// Allow must be asked before each connection, also to an advertised server ("host:port"). Its error is a *stream.Problem.
	Allow func(server string) error
	// Reserve waits for bytes of the namespace's memory, for a response or a decompressed batch. A caller may hold several reservations.
	Reserve func(ctx context.Context, bytes int64) (release func(), err error)
	Logger  *slog.Logger
	// TopicIDs is the Progress.TopicIDs of the source's previous Reader.
	TopicIDs map[string]string
}

// Reader reads from a group's committed positions onwards. One goroutine calls Read, and another calls Commit and Check. After any
// error the caller may still Commit. It then closes the Reader, and opens another.
type Reader interface {
	// Read waits for the next batch. Within a partition, offsets only rise: a Reader never returns a record twice.
	Read(context.Context) (Batch, error)
	// Commit says, for some partitions, that every record that Read returned with a lower offset is stored.
	Commit(context.Context, map[Partition]int64) error
	// Check is called after opening and then every few seconds, even while Read is not. It also does the periodic work: finding added
	// partitions, and keeping idle offsets and unacked messages from expiring.
	Check(context.Context) (Progress, error)
	// Close is called once no other call runs. It releases all memory, and waits for the Reader's goroutines.
	Close()
}

// Partition is a series of records. A JetStream stream has a single partition, whose offsets are the stream's sequence numbers.
type Partition struct {
	Topic  string
	Number int32
}

// Batch is consecutive records of a partition: a few hundred at most, and about 1 MiB unless one record is larger. The caller owns it.
type Batch struct {
	Partition Partition
	// Records is empty if there were only transaction markers, aborted records or gaps.
	Records []Record
	// Next is the offset to commit once this batch and all earlier batches are stored.
	Next int64
}

// Record is a record as an event.
type Record struct {
	Offset int64
	// Name is the same each time that the record is read, and differs for any other record, even in a recreated topic.
	Name string
	// Event is always a valid event, with its data in memory.
	Event *event.Event
	// Wrapped is set unless the record itself is a CloudEvent.
	Wrapped bool
	// Invalid says why the record must become a dead letter. Event then wraps the record like plain bytes.
	Invalid error
	// HeadersOmitted is set if Event lacks some of the record's headers.
	HeadersOmitted bool
}

// Progress is the result of Reader.Check.
type Progress struct {
	// Lag is the sum over all partitions, as the server's own tools count it.
	Lag int64
	// Expired counts the records that were found deleted unread since the previous successful Check, or since the opening.
	Expired int64
	// Stopped says why some partition is not read while the others are, or is nil.
	Stopped error
	// Subjects lists the subjects that a JetStream source reads: its own filters, or else the stream's subjects.
	Subjects []string
	// TopicIDs has the IDs of a Kafka source's topics, by name.
	TopicIDs map[string]string
}

// ErrRejected is wrapped by Writer.Write if the server will never take this event, for example because of its size.
var ErrRejected = errors.New("the record is rejected")

// Writer writes to a topic or subject. It is safe for concurrent use, and reconnects by itself.
type Writer interface {
	// Write returns nil once the server has stored e, whose data is in memory. The caller retries all errors but ErrRejected, and
	// writes one event of a key at a time.
	Write(ctx context.Context, e *event.Event, idempotencyKey string) error
	// Check returns an error if the login fails, or if the topic or a stream for the subject is missing. It writes nothing.
	Check(context.Context) error
	// Close is called once no other call runs.
	Close()
}
