package backend

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"
)

// The errors a program may act on. Implementations wrap them with the operation that failed;
// callers test with errors.Is and never look at the text.
var (
	// ErrNotFound means that the log or the group does not exist.
	ErrNotFound = errors.New("not found")
	// ErrLost means that the broker restarted without the log or the group, although nobody deleted it. Publish, Subscribe and
	// Receive return ErrLost until EnsureLog on the same Backend has recreated the log. It wraps ErrNotFound.
	ErrLost error = lostError{}
	// ErrTooLarge means that the record exceeds Limits.MaxRecordBytes. Retrying does not help.
	ErrTooLarge = errors.New("record too large")
	// ErrSealed means that the log accepts no more records. Reading and acking still work.
	ErrSealed = errors.New("log sealed")
	// ErrClosed means that the backend or the subscription was closed by its owner.
	ErrClosed = errors.New("closed")
	// ErrUnavailable means that the broker did not confirm the operation, so the record may or may not be stored. Callers should
	// retry with the same Record.Dedup.
	ErrUnavailable = errors.New("backend unavailable")
	// ErrFull means that a quota or the disk is exhausted for now. Nothing was stored. It wraps ErrUnavailable.
	ErrFull error = fullError{}
)

// IgnoreNotFound returns err, or nil if err says that the log or the group does not exist.
func IgnoreNotFound(err error) error {
	if errors.Is(err, ErrNotFound) {
		return nil
	}
	return err
}

// Transient reports whether an immediate retry may succeed. ErrFull is not transient, because freeing space takes longer than a
// client waits.
func Transient(err error) bool { return errors.Is(err, ErrUnavailable) && !errors.Is(err, ErrFull) }

type lostError struct{}

func (lostError) Error() string { return "lost by the broker" }
func (lostError) Unwrap() error { return ErrNotFound }

type fullError struct{}

func (fullError) Error() string { return "backend full" }
func (fullError) Unwrap() error { return ErrUnavailable }

// Backend is a broker that stores logs. All methods are safe for concurrent use.
type Backend interface {
	Admin
	Publisher
	Subscriber

	// Limits returns the size limits, which are fixed for the life of the Backend.
	Limits() Limits

	// Close stops every subscription, returns unacked records to the broker, and frees all resources. It deletes no stored data.
	// A second Close returns nil.
	Close(ctx context.Context) error
}

// Limits are the size limits of a backend.
type Limits struct {
	// MaxRecordBytes bounds Record.Size.
	MaxRecordBytes int
}

// Incarnation is a random ID that a log gets when it is created. It is never reused, so it distinguishes a log from a recreated
// log of the same name, and from a log of that name on another backend.
type Incarnation string

// Log describes a log to create.
type Log struct {
	// Name is the channel's "namespace/name". Distinct names always denote distinct logs, whatever bytes they contain.
	Name string
	// Ordered makes the log deliver records with the same Record.Key in log order, to one member of a group at a time. If that
	// member dies, its unacked records are redelivered first, in order. The setting is fixed when the log is created.
	Ordered bool
	// Replicas is the number of copies of each record. Retention is the age at which a record is deleted, even if unacked (see Forever).
	// Zero means the backend's default.
	//
	// The log's partitions and side logs inherit these settings. A broker that cannot set them per log ignores them.
	Replicas  int
	Retention time.Duration
	// Quiet hints that the log will get few records or none. The backend may defer creating it until the first record.
	Quiet bool
	// Groups lists consumer groups that EnsureLog creates if they are missing. A new log accepts records only after these groups exist, so
	// they miss nothing. EnsureGroup can add more later.
	Groups *Groups
}

// Forever is the Retention of a log whose records must not expire. On a hosted service that forbids unlimited retention, the log
// gets the default instead.
const Forever time.Duration = -1

// Group is a consumer group: a cursor in a log, shared by the consumers that are its members. Each record of the log goes to each
// group, and within a group to one member at a time.
type Group struct {
	// Name is unique within the log: it is the UID of a Subscription. It consists of ASCII letters, digits, '-', '_' and '.'.
	Name string
}

// Groups is a list of consumer groups. Log.Groups is a pointer because a slice field would prevent comparing Log values with ==.
type Groups []Group

// All returns the groups, or nil if g is nil.
func (g *Groups) All() []Group {
	if g == nil {
		return nil
	}
	return *g
}

// Admin creates and deletes logs and groups. Every method is idempotent: an existing log or group is left as it is, and deleting
// a missing one is not an error.
type Admin interface {
	// EnsureLog creates the log if necessary and returns its unique ID. If the log exists, EnsureLog applies l.Retention and adds
	// missing groups. It also lifts the temporary block on publishing that Remover.DeleteIf sets, but does not undo Seal.
	EnsureLog(ctx context.Context, l Log) (Incarnation, error)
	// DeleteLog deletes the log with its groups, records and side logs (see SideKeeper). It never deletes anything that EnsureLog
	// did not create.
	DeleteLog(ctx context.Context, log string) error
	// EnsureGroup creates the group if necessary, positioned at the end of the log. The group receives every record whose Publish
	// began after EnsureGroup returned, even if the first Subscribe comes later. It receives no record published before its
	// creation. EnsureGroup returns ErrNotFound if the log does not exist.
	EnsureGroup(ctx context.Context, log string, g Group) error
	// DeleteGroup removes the group and its position. Its subscriptions
	// end: Receive returns ErrNotFound.
	DeleteGroup(ctx context.Context, log, group string) error
	// Seal makes every later Publish fail with ErrSealed. It returns ErrNotFound if the log does not exist.
	Seal(ctx context.Context, log string) error
	// Lag returns the group's backlog, or ErrNotFound if the log or the group does not exist.
	Lag(ctx context.Context, log, group string) (Lag, error)
}

// OrderTeller is an optional interface that reports whether a log was created as Ordered. EnsureLog does not change that setting
// on an existing log.
type OrderTeller interface {
	Backend
	// IsOrdered reports whether a log is Ordered. It returns ErrNotFound if the log does not exist.
	IsOrdered(ctx context.Context, log string) (bool, error)
}

// Lag is a group's backlog: the records that it has not acked yet.
type Lag struct {
	// Records counts the unacked records, whether delivered or not.
	Records int64
	// Oldest is when the oldest unacked record was stored, or zero if there is none.
	Oldest time.Time
	// Unread counts the records that no member has received, and that a member of this Backend should get as soon as it has room. A
	// backend leaves out the records of which it cannot tell.
	Unread int64
}

// Publisher appends records.
type Publisher interface {
	// Publish returns nil when the record is durable at the broker: it survives the death of any process.
	// Concurrent calls are grouped by the implementation; the order of records whose calls overlap is not
	// defined. r and its slices are not modified, and may be reused once Publish has returned.
	//
	// When ctx ends first the record may or may not be stored; the error is
	// the context's, wrapped together with ErrUnavailable.
	//
	// Errors: ErrNotFound, ErrTooLarge, ErrSealed, ErrFull, ErrUnavailable,
	// ErrClosed.
	Publish(ctx context.Context, log string, r *Record) error

	// Room returns an error that wraps ErrFull if the log is too full to accept new events from outside. Publish may still succeed then,
	// because space is reserved so that already accepted events can finish.
	//
	// Room never blocks or asks the broker about the log. For a log that it does not know, it checks the whole broker's space.
	Room(log string) error
}

// Subscriber opens subscriptions.
type Subscriber interface {
	// Subscribe opens a consumer in the given group. It returns ErrNotFound if the log or the group does not exist. ctx bounds
	// only this call, not the life of the subscription.
	Subscribe(ctx context.Context, log, group string, o Options) (Subscription, error)
}

// Options configures one Subscription.
type Options struct {
	// Window is the maximum number of unacked records that the subscription may hold, including prefetched ones. 0 means 64.
	Window int
	// Buffer limits the bytes of records fetched but not yet received. A single record may exceed it. 0 means 64 KiB.
	Buffer int
	// Affinity says which process should lead an Ordered log. It may be nil, and a backend may ignore it.
	Affinity *Affinity
}

// Subscription is one consumer (member) of a group. Its methods are safe for concurrent use. It reconnects indefinitely, with
// backoff, so the caller sees a broken connection only as a pause.
type Subscription interface {
	// Receive waits for the next record. A call that ends with an error has
	// consumed nothing. Errors: the context's, ErrClosed, ErrNotFound (the
	// group or its log was deleted), ErrUnavailable (only other processes can
	// reach the log: finish the received records, close, and subscribe again).
	Receive(ctx context.Context) (*Delivery, error)
	// Ack marks a delivery as processed, without waiting for the broker. After an orderly close, an acked record is never
	// redelivered. Deliveries may be acked in any order, and more than once. An unacked record is redelivered, to this or another
	// member, when the subscription is closed, its process dies, or its connection stays down. A slow consumer alone never causes
	// redelivery.
	Ack(d *Delivery) error
	// Close leaves the group and returns unacked records to the broker at once. A second Close does nothing.
	Close() error
}

// Rester is a Subscription that notifies the caller when a record is ready, so that no goroutine has to block in Receive. That
// saves a goroutine and its stack for each of possibly thousands of idle subscriptions. The interface is optional.
type Rester interface {
	Subscription
	// Rest asks the subscription to call wake() once, when Receive may have something to return. It replaces any earlier callback. Rest
	// returns true only if Receive would block now. If it returns false, wake() will never run. The caller must then call Receive, which
	// may block.
	//
	// The callback may run on any goroutine, spuriously, or before Rest returns. It must not block or call the subscription.
	Rest(wake func()) bool
}

// Leader is an optional interface for subscriptions to an Ordered log. Such a log delivers all records to one consumer of the group, the
// leader. The interface tells a consumer whether it is the leader.
//
// This helps when an event cannot be delivered yet. A leader can move the event to a separate log, and read it back later without breaking
// the order. Without this interface, an event with an ordering key must wait unacked, and takes up a slot of Options.Window.
type Leader interface {
	Subscription
	// Term returns 0 if this consumer is not the leader. Otherwise it returns an ID for its term: a period in which no other consumer has
	// received records. A term can resume, so around a late heartbeat Term may return 7, then 0, then 7 again.
	//
	// When a term ends, the caller must ack its records or close the subscription. Unacked records may block the next leader.
	//
	// An implementation must switch to a never-used ID whenever another consumer may have received records. It must choose a leader even
	// for an empty log, and must not wait for the broker in Term. A wrapper returns false if the subscription that it wraps is not a
	// Leader.
	Term() (term uint64, known bool)
}

// Giver is an optional Subscription interface for forwarding a record to another consumer in the group.
//
// It lets process A save time by delivering an event while the broker is still storing it. The broker may then hand the stored record to
// process B. B must not deliver the event a second time, so it forwards the record to A. Without Giver, A waits until the event is stored.
type Giver interface {
	Subscription
	// Address returns the address that other members pass to Give, or "" if this member cannot be reached now. The address is
	// unique to this Subscription and contains no white space.
	Address() string
	// Give forwards d to the member at address, which receives it like a normal delivery. It reports whether d was sent; if so,
	// the caller no longer owns d. If that member is gone, the record is redelivered to the group.
	Give(d *Delivery, address string) bool
}

// Prefetcher is an optional interface of a Giver that fetches records before Receive asks for them. Close would have such records
// redelivered, so a caller that wants to Give them first calls StopPrefetching.
type Prefetcher interface {
	// StopPrefetching stops fetching records for good, and waits briefly for those on their way. Receive then returns them without
	// waiting. Ack and Give go on working.
	StopPrefetching(ctx context.Context)
}

// NewTerm returns a random nonzero number for Leader.Term.
func NewTerm() uint64 { return rand.Uint64() | 1 }

// Delivery is a record handed to one Subscription, which owns it until Ack or Close. Record's bytes stay valid as long as the
// Delivery is referenced.
type Delivery struct {
	Record
	Incarnation Incarnation
	// Partition and Offset, together with Incarnation, identify the record permanently.
	Partition int32
	Offset    uint64
	// Redelivered is true if a consumer in the group may have received this record before.
	Redelivered bool
	// Stored is when the broker stored the record.
	Stored time.Time
	// Token is private data of the implementation.
	Token any
}
