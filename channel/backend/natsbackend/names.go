package natsbackend

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/base32"
	"encoding/binary"
	"fmt"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// names builds the names of our streams and subjects at the broker. They share one prefix, so that
// several installations fit on one broker.
type names struct {
	prefix  string
	streams int // number of streams that logs are spread over
}

// catalogStream returns the name of the stream that records which logs exist.
func (n names) catalogStream() string { return n.prefix + "-catalog" }

// catalogStreamSubjects matches all subjects of the catalog.
func (n names) catalogStreamSubjects() string { return n.prefix + ".catalog.>" }

// logEntry returns the subject of a log's catalog entry. Each log has its own subject, and thus its own revision. The name is
// hashed because it may contain any bytes; the entry stores the full name. Side logs use a separate prefix so that they can be
// listed.
func (n names) logEntry(log string) string {
	if main := backend.MainLog(log); main != log {
		return n.prefix + ".catalog.side." + hashed(main) + "." + hashed(log)
	}
	return n.prefix + ".catalog.log." + hashed(log)
}

// logEntries matches the entries of all logs except side logs.
func (n names) logEntries() string { return n.prefix + ".catalog.log.*" }

// sideEntries matches the entries of all side logs, and sideEntriesOf the entries of one log's side logs.
func (n names) sideEntries() string { return n.prefix + ".catalog.side.>" }

func (n names) sideEntriesOf(log string) string {
	return n.prefix + ".catalog.side." + hashed(log) + ".*"
}

func hashed(log string) string {
	sum := sha256.Sum256([]byte(log))
	return token(sum[:20])
}

// lease returns the subject that stores the named lease.
func (n names) lease(what string) string { return n.prefix + ".catalog.lease." + what }

// streamsNote returns the subject that stores the number of streams over which the logs are spread.
func (n names) streamsNote() string { return n.prefix + ".catalog.streams" }

// olderNote returns the subject of the catalog entry that says "an older Sidestep release may be running until this time".
func (n names) olderNote() string { return n.prefix + ".catalog.older" }

// deletionNote returns the catalog subject that marks a consumer as deleted on purpose, because its group was deleted.
func (n names) deletionNote(consumer string) string { return n.prefix + ".catalog.deleted." + consumer }

// shardStream returns the stream that holds the records of a shard's logs.
func (n names) shardStream(shard int) string { return fmt.Sprintf("%s-%02x", n.prefix, shard) }

// shardNote returns the catalog subject that marks a shard's stream as having been created.
func (n names) shardNote(shard int) string {
	return fmt.Sprintf("%s.catalog.shard.%02x", n.prefix, shard)
}

// anchorSubject returns the subject for a stream's dummy messages (see anchor.go). It also keeps the stream's subject list from being
// empty, in which case NATS would use the stream's name as a subject.
func (n names) anchorSubject(shard int) string { return fmt.Sprintf("%s.anchor.%02x", n.prefix, shard) }

// logSubject returns the subject for a log's records. It uses the log's unique ID and not its name, so a recreated log gets a new subject.
func (n names) logSubject(i backend.Incarnation) string { return n.prefix + ".log." + string(i) }

// givenSubject returns the subject on which the subscriber with this address receives records forwarded by others in its group.
func (n names) givenSubject(address string) string { return n.prefix + ".to." + address }

// consumer returns the name of a group's consumer. The name is sent with every ack, so it is a short hash of 100 bits.
func consumer(i backend.Incarnation, group string) string {
	sum := sha256.Sum256([]byte(string(i) + "/" + group))
	return token(sum[:13])[:20]
}

// shardOf hashes a log's name to a shard number, so that even logs with similar names are spread evenly.
func shardOf(log string) int {
	sum := sha256.Sum256([]byte("shard/" + log))
	return int(binary.LittleEndian.Uint32(sum[:]) % shardCount)
}

// shardOf returns the shard that holds a log's records.
func (n names) shardOf(log string) int { return shardOf(log) % n.streams }

// shardCount must never change: logs are assigned to streams by hashing their names, so existing logs would no longer be found.
// docs/design/jetstream.md has the measurements behind it.
const shardCount = 64

func token(b []byte) string {
	return base32.StdEncoding.WithPadding(base32.NoPadding).EncodeToString(b)
}

// newIncarnation returns 100 random bits.
func newIncarnation() backend.Incarnation { return backend.Incarnation(rand.Text()[:20]) }
