package letters

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
)

// part identifies one of the side logs that hold a subscription's retained events.
type part struct {
	begin  time.Time
	length time.Duration // the time span that the side log covers
	number int
	large  bool
	// from is set if these events were inherited from a removed step, and is that step's former position in the flow. It is 0 for a step's
	// own events.
	from int
}

const (
	largeSuffix = "-large"
	fromInfix   = "-from-" // older releases cannot parse such a name, and leave its events alone
)

func (p part) purpose() string {
	name := fmt.Sprintf("%s%d-%d-%d", backend.RetainedPrefix, p.begin.Unix(), int64(p.length/time.Second), p.number)
	if p.from > 0 {
		name += fromInfix + strconv.Itoa(p.from)
	}
	if p.large {
		name += largeSuffix
	}
	return name
}

// parsePart parses the result of part.purpose.
func parsePart(purpose string) (p part, ok bool) {
	rest, is := strings.CutPrefix(purpose, backend.RetainedPrefix)
	rest, p.large = strings.CutSuffix(rest, largeSuffix)
	rest, from, _ := strings.Cut(rest, fromInfix)
	p.from, _ = strconv.Atoi(from) // the round-trip check below rejects invalid numbers
	var begin, seconds int64
	_, err := fmt.Sscanf(rest, "%d-%d-%d", &begin, &seconds, &p.number)
	p.begin, p.length = time.Unix(begin, 0), time.Duration(seconds)*time.Second
	if !is || err != nil || p.purpose() != purpose {
		return part{}, false
	}
	return p, true
}

// RetainsFor reports whether the named side log holds retained events of group g.
func RetainsFor(name string, g sidelog.Group) bool {
	log, uid, purpose, _ := backend.ParseSideLog(name)
	_, is := parsePart(purpose)
	return is && log == g.Log && uid == g.UID
}

func (p part) end() time.Time { return p.begin.Add(p.length) }

func (p part) compare(o part) int {
	return cmp.Or(p.begin.Compare(o.begin), cmp.Compare(p.number, o.number), strings.Compare(p.purpose(), o.purpose()))
}

// partNow returns the side log that starts the current time span. The retention period is divided into retainParts time spans, each of
// which starts a new log. Spans are whole seconds, because they appear in the log's name.
func partNow(keep time.Duration, large bool) part {
	length := max(time.Second, (keep / retainParts).Truncate(time.Second))
	return part{begin: time.Unix(time.Now().Unix(), 0).Truncate(length), length: length, large: large}
}
