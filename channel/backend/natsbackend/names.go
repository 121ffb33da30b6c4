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
	streams int // that logs are spread over
}

// catalogStream returns the stream that is the authority on logs.
func (n names) catalogStream() string { return n.prefix + "-catalog" }

// catalogStreamSubjects matches all subjects of the catalog.
func (n names) catalogStreamSubjects() string { return n.prefix + ".catalog.>" }

// logEntry returns the subject of a log's entry: a subject per log, so that each has a revision of
// its own. Names are hashed since they may hold any bytes; the entry has the name in full. Side
// logs are apart, so that they can be listed.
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

// streamsNote returns the subject that stores how many streams logs are spread over.
func (n names) streamsNote() string { return n.prefix + ".catalog.streams" }

// olderNote returns the subject that stores until when older processes are expected.
func (n names) olderNote() string { return n.prefix + ".catalog.older" }

// deletionNote returns the subject that records that a consumer was deleted with its group.
func (n names) deletionNote(consumer string) string { return n.prefix + ".catalog.deleted." + consumer }

// shardStream returns the stream that holds the records of a shard's logs.
func (n names) shardStream(shard int) string { return fmt.Sprintf("%s-%02x", n.prefix, shard) }

// shardNote returns the subject that records that a shard's stream was made.
func (n names) shardNote(shard int) string {
	return fmt.Sprintf("%s.catalog.shard.%02x", n.prefix, shard)
}

// anchorSubject returns the subject of a shard's anchor. It also keeps the list of subjects from
// being empty, which would mean the stream's name to the server.
func (n names) anchorSubject(shard int) string { return fmt.Sprintf("%s.anchor.%02x", n.prefix, shard) }

// logSubject returns the subject for the records of one life of a log. The name of the log is no
// part of it: another life has another subject.
func (n names) logSubject(i backend.Incarnation) string { return n.prefix + ".log." + string(i) }

// givenSubject returns the subject on which the member at an address is given records.
func (n names) givenSubject(address string) string { return n.prefix + ".to." + address }

// consumer returns the name of a group's consumer. It is part of every ack, and so kept short: 100
// bits of hash.
func consumer(i backend.Incarnation, group string) string {
	sum := sha256.Sum256([]byte(string(i) + "/" + group))
	return token(sum[:13])[:20]
}

// shardOf spreads logs evenly, even if their names are similar.
func shardOf(log string) int {
	sum := sha256.Sum256([]byte("shard/" + log))
	return int(binary.LittleEndian.Uint32(sum[:]) % shardCount)
}

// shardOf returns the shard that holds a log's records.
func (n names) shardOf(log string) int { return shardOf(log) % n.streams }

// shardCount is fixed: a log's shard follows from its name.
// docs/design/jetstream.md has the measurements.
const shardCount = 64

func token(b []byte) string {
	return base32.StdEncoding.WithPadding(base32.NoPadding).EncodeToString(b)
}

// newIncarnation returns 100 random bits.
func newIncarnation() backend.Incarnation { return backend.Incarnation(rand.Text()[:20]) }
