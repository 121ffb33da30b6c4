package natsbackend

import (
	"strconv"
	"strings"
	"time"
)

// metadata describes a delivery. It is parsed from the message's reply subject.
type metadata struct {
	sequence  uint64 // the record's stream sequence
	delivery  uint64 // the consumer sequence of this delivery, starting at 1
	delivered uint64 // how many times the record has been delivered, including this time
	stored    time.Time
}

// parseReply parses a delivery's ack subject (NATS ADR-15). A domain and an account may precede the stream in this form:
//
//	$JS.ACK.<stream>.<consumer>.<delivered>.<stream seq>.<consumer seq>.<time>.<pending>
func parseReply(s string) (m metadata, ok bool) {
	rest, found := strings.CutPrefix(s, "$JS.ACK.")
	if !found {
		return m, false
	}
	skip := 2 // stream, consumer
	if strings.Count(rest, ".") >= 8 {
		skip = 4
	}
	for range skip {
		if _, rest, found = strings.Cut(rest, "."); !found {
			return m, false
		}
	}
	var nanos uint64
	for _, field := range []*uint64{&m.delivered, &m.sequence, &m.delivery, &nanos} {
		var text string
		if text, rest, found = strings.Cut(rest, "."); !found {
			return m, false
		}
		n, err := strconv.ParseUint(text, 10, 64)
		if err != nil {
			return m, false
		}
		*field = n
	}
	m.stored = time.Unix(0, int64(nanos))
	return m, true
}
