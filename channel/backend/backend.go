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
	// ErrNotFound: the log or the group does not exist (any more).
	ErrNotFound = errors.New("not found")
	// ErrLost: the broker has come back without the log or the group, though nobody has deleted it.
	// Publish, Subscribe and Receive return it until EnsureLog of the same Backend has made the log
	// anew. It wraps ErrNotFound.
	ErrLost error = lostError{}
	// ErrTooLarge: the record exceeds Limits.MaxRecordBytes. Trying again is
	// of no use.
	ErrTooLarge = errors.New("record too large")
	// ErrSealed: the log takes no more records. Reading and acking go on.
	ErrSealed = errors.New("log sealed")
	// ErrClosed: the backend or the subscription was closed by its owner.
	ErrClosed = errors.New("closed")
	// ErrUnavailable: the broker did not confirm. The record may or may not
	// have been stored. Trying again is right, with the same Dedup.
	ErrUnavailable = errors.New("backend unavailable")
	// ErrFull: no room for more records just now (a quota, or the disk).
	// Nothing was stored. It wraps ErrUnavailable.
	ErrFull error = fullError{}
)

// IgnoreNotFound returns err, or nil if err says that the log or the group does not exist.
func IgnoreNotFound(err error) error {
	if errors.Is(err, ErrNotFound) {
		return nil
	}
	return err
}

// Transient reports whether trying again at once may help. A full backend does not get room within the time that a
// client waits.
func Transient(err error) bool { return errors.Is(err, ErrUnavailable) && !errors.Is(err, ErrFull) }

type lostError struct{}

func (lostError) Error() string { return "lost by the broker" }
func (lostError) Unwrap() error { return ErrNotFound }

type fullError struct{}

func (fullError) Error() string { return "backend full" }
func (fullError) Unwrap() error { return ErrUnavailable }

// Backend is a broker that keeps logs. All methods may be called from any
// number of goroutines at once.
type Backend interface {
	Admin
	Publisher
	Subscriber

	// Limits are fixed for the life of the Backend.
	Limits() Limits

	// Close stops every subscription (their unacked records go back) and
	// frees all resources. A second Close returns nil. It does not delete
	// anything that was stored.
	Close(ctx context.Context) error
}

// Limits are the size limits of a backend.
type Limits struct {
	// MaxRecordBytes bounds Record.Size.
	MaxRecordBytes int
}

// Incarnation identifies one life of a log: a random id given when the log is
// made and never reused. A log that is deleted and made again under the same
// name has another one, as has the log of the same name on another backend.
type Incarnation string

// Log describes a log to be made.
type Log struct {
	// Name is the channel's, "namespace/name". Any two distinct names are
	// distinct logs, whatever bytes they hold.
	Name string
	// Ordered logs deliver the records of one Record.Key in log order to
	// one member of a group at a time, also after that member died: its
	// unacked records come first, in order. Fixed when the log is made.
	Ordered bool
	// Replicas and Retention override the backend's defaults, if the broker can set them for one log.
	// Each record is stored on Replicas machines, and is deleted at the age of Retention, acked or
	// not. 0: the default; see also Forever. The log's partitions and side logs use the same values.
	Replicas  int
	Retention time.Duration
	// Quiet: expect few records or none. The backend may create the log's resources with the first record.
	Quiet bool
	// Groups are made with the log, or added to it: a new log takes no record before it has them.
	// Other groups come later, by EnsureGroup.
	Groups *Groups
}

// Forever is the Retention of a log whose records must outlive the backend's default. A service that keeps nothing
// for ever gives the log the default.
const Forever time.Duration = -1

// Group is a cursor in a log, shared by its members. Each record of the log
// goes to each group, and within a group to one member at a time.
type Group struct {
	// Name is unique within the log; a Subscription's UID. ASCII letters,
	// digits, '-', '_' and '.'.
	Name string
}

// Groups is a list of groups. A Log points to its list, so that two Logs can be compared.
type Groups []Group

// All returns the groups, none for a nil list.
func (g *Groups) All() []Group {
	if g == nil {
		return nil
	}
	return *g
}

// Admin makes and removes logs and groups. Every method is idempotent: an existing log or group is
// left as it is, and deleting a missing one is no error.
type Admin interface {
	// EnsureLog makes the log unless it exists and returns its incarnation.
	// A sealed log stays sealed, but a fence is lifted: see Remover. An existing log gets l's Retention, and the
	// Groups that it lacks.
	EnsureLog(ctx context.Context, l Log) (Incarnation, error)
	// DeleteLog removes the log, its groups and its records. It never removes anything that EnsureLog
	// did not make. Side logs go with it: see SideKeeper.
	DeleteLog(ctx context.Context, log string) error
	// EnsureGroup makes the group unless it exists, with an explicit start
	// position: every record whose Publish began after EnsureGroup returned
	// is delivered to it, even if the first Subscribe comes later. It gets
	// none that were published before it was made. ErrNotFound: no such log.
	EnsureGroup(ctx context.Context, log string, g Group) error
	// DeleteGroup removes the group and its position. Its subscriptions
	// end: Receive returns ErrNotFound.
	DeleteGroup(ctx context.Context, log, group string) error
	// Seal makes every Publish that begins afterwards fail with ErrSealed.
	// ErrNotFound: no such log.
	Seal(ctx context.Context, log string) error
	// Lag returns the group's backlog. ErrNotFound: no such log or group.
	Lag(ctx context.Context, log, group string) (Lag, error)
}

// OrderTeller is a Backend that tells whether a log was made Ordered, which EnsureLog does not change. It is
// optional.
type OrderTeller interface {
	Backend
	// IsOrdered reports whether a log is Ordered. ErrNotFound: there is no such log.
	IsOrdered(ctx context.Context, log string) (bool, error)
}

// Lag is a group's backlog: the records that it has not settled yet.
type Lag struct {
	// Records not acked yet, delivered or not.
	Records int64
	// Oldest is when the oldest of them was stored; zero if there is none.
	Oldest time.Time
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

	// Room returns an error that wraps ErrFull if a log should take no new records from outside now,
	// or else nil. It never blocks, and does not look the log up: for an unknown log it answers for
	// the broker as a whole. Publish may still succeed after an error: the remaining space is
	// reserved for events already in a flow, so that their records can be settled.
	Room(log string) error
}

// Subscriber opens cursors.
type Subscriber interface {
	// Subscribe joins a group as one more member. ErrNotFound: no such log
	// or group. The subscription outlives ctx, which bounds only the call.
	Subscribe(ctx context.Context, log, group string, o Options) (Subscription, error)
}

// Options of one member of a group.
type Options struct {
	// Window is the most unacked records that the member may hold, including records fetched but not
	// yet received. At least 1; 0 means 64.
	Window int
	// Buffer is the most bytes of records fetched but not yet received;
	// one record may exceed it. 0 means 64 KiB.
	Buffer int
}

// Subscription is one member of a group. Its methods may be called from any
// goroutine. Broken connections are mended for ever, with backoff, without the
// caller noticing more than a pause.
type Subscription interface {
	// Receive waits for the next record. A call that ends with an error has
	// consumed nothing. Errors: the context's, ErrClosed, ErrNotFound (the
	// group or its log was deleted).
	Receive(ctx context.Context) (*Delivery, error)
	// Ack settles a delivery: it does not come back, on an orderly reopen at the latest. Deliveries
	// are acked in any order; acking twice does no harm. It does not wait for the broker. An unacked
	// record comes back, to this or another member, when the subscription is closed, its process
	// dies, or its connection stays cut; never merely because the holder is slow.
	Ack(d *Delivery) error
	// Close leaves the group. Unacked records go back at once. A second
	// Close does nothing.
	Close() error
}

// Rester is a Subscription that says when there is something to receive, so that
// no goroutine has to wait for that in Receive. A process with thousands of
// subscriptions, most of them idle, pays for a goroutine with its stack for each
// otherwise. It is optional: without it a caller waits in Receive.
type Rester interface {
	Subscription
	// Rest returns true only if Receive would block now. wake is then called once, from any
	// goroutine, when a record or an error may be ready; the call may be spurious, and may come
	// before Rest returns. wake is not called if Rest returns false (Receive may block even so), or
	// after a later call of Rest has replaced it. wake must not block, nor call the subscription.
	Rest(wake func()) bool
}

// Leader is a Subscription to an Ordered log that reports whether its member is the leader, which
// gets all records. The leader also looks after the waiting events in the side logs. It is
// optional: without it, a waiting event with a key stays in the member's window.
type Leader interface {
	Subscription
	// Term is not 0 only while this member gets all records of the log, also while there are none. It
	// changes to a number that no member has had before whenever other members may have got records
	// meanwhile. It must not wait for the broker. known is false if the subscription wraps others
	// that are no Leaders.
	//
	// A member that holds records when its term is over may keep the next from getting any. It has
	// to settle them, or to close its subscription.
	Term() (term uint64, known bool)
}

// Giver is a Subscription that can give a record to another member of its group: to the member that began
// to work on the event before it was stored. It is optional: without it no chain gets a head start.
type Giver interface {
	Subscription
	// Address is where others can give records to this member, "" if they cannot just now. It is for
	// this Subscription alone, and has no white space.
	Address() string
	// Give has the member at an address receive d as if it had been delivered there, and reports
	// whether that was sent. If so, d is no longer the caller's. If that member is gone, the record
	// comes back to the group like any record of a dead member.
	Give(d *Delivery, address string) bool
}

// NewTerm makes a number for Leader.Term.
func NewTerm() uint64 { return rand.Uint64() | 1 }

// Delivery is a record handed to one member. The member owns it until Ack or
// Close; Record's bytes stay valid as long as the Delivery is referenced.
type Delivery struct {
	Record
	Incarnation Incarnation
	// Partition and Offset name the record within the incarnation, for ever.
	Partition int32
	Offset    uint64
	// Redelivered: some member may have held this record before.
	Redelivered bool
	// Stored is when the broker took the record.
	Stored time.Time
	// Token belongs to the implementation.
	Token any
}
