package letters

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/records"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/join"
)

// This file lets a redrive complete a join that timed out. The timeout leaves a dead letter with the answers received so far. Each branch
// that answers later leaves its own dead letter in the same log. The redrive merges those later answers into the first letter.

// A redrive merges a timed-out join with the answers that came too late. It does so in memory, so maxRejoined limits their total bytes.
const maxRejoined = 16 << 20

// lateBranches tracks, during a redrive, the answers that reached their join after it had timed out. Each such answer is a dead letter of
// its own.
type lateBranches struct {
	of     map[string][]lateLetter   // by the key of their join
	joined map[backend.Position]bool // the letters that were redriven as part of another letter
}

// lateLetter locates a dead letter. It includes the previous record's position, because a read starts after the given position.
type lateLetter struct{ previous, at backend.Position }

// joinKey returns the join's key if l is the dead letter of an incomplete join, and "" for any other dead letter.
func (l *Letter) joinKey() string {
	if l.Event == nil || flow.ContextIn(l.Event).Joined != l.ID {
		return ""
	}
	return flow.RunOf(l.Event).LastWait
}

// add reports whether l is a branch's answer that came after its join had ended. If so, it remembers where l is stored.
func (b *lateBranches) add(l *Letter, previous, at backend.Position) bool {
	key := l.joinKey()
	if key == "" || !strings.HasSuffix(l.Reason, join.LateSuffix) {
		return false
	}
	if b.of == nil {
		b.of, b.joined = map[string][]lateLetter{}, map[backend.Position]bool{}
	}
	b.of[key] = append(b.of[key], lateLetter{previous, at})
	return true
}

// addLate fills in the dead letter of a timed-out join with the answers that came after the timeout. Each of those answers is a dead letter
// too. addLate returns the positions of the ones that it used.
func (st *Store) addLate(l *letterLog, at backend.Position, letter *Letter, late *lateBranches) (added []backend.Position, _ error) {
	others, room := late.of[letter.joinKey()], int64(maxRejoined)
	if len(others) == 0 {
		return nil, nil
	}
	parts, err := st.partsOf(letter.Event, &room)
	if parts == nil {
		return nil, err
	}
	for _, other := range others {
		var more []joinedPart
		for rec, err := range records.All(st.Working, st.Backend, l.name, other.previous) {
			if err == nil && rec.Position() == other.at && other.at.Offset > at.Offset && !late.joined[other.at] {
				more, err = st.partsOf(st.letterOf(rec, l).Event, &room)
			}
			if err != nil {
				return nil, err
			}
			break
		}
		if len(more) != len(parts) {
			continue
		}
		for i, p := range more {
			if p.outcome != join.Missing && parts[i].outcome != join.Arrived {
				parts[i] = p
			}
		}
		added = append(added, other.at)
	}
	if added == nil {
		return nil, nil
	}
	texts, complete := make([][]byte, len(parts)), true
	for i, p := range parts {
		texts[i], complete = p.text, complete && p.outcome != join.Missing
	}
	e := *letter.Event.With(event.Attribute{Name: join.CompleteAttribute, Value: strconv.FormatBool(complete)})
	e.Payload, e.Data = nil, slices.Concat([]byte(`{"parts":[`), bytes.Join(texts, []byte(",")), []byte("]}"))
	letter.Event, err = st.Codec.Claims.Rehome(st.Working, l.step.Channel, &e, nil)
	return added, err
}

// joinedPart is an entry in the data of a joined event.
type joinedPart struct {
	text    []byte
	outcome join.Outcome
}

func (p *joinedPart) UnmarshalJSON(text []byte) error {
	var head struct{ Outcome join.Outcome }
	err := json.Unmarshal(text, &head)
	p.text, p.outcome = bytes.Clone(text), head.Outcome
	return err
}

// partsOf decodes the parts of a joined event. *room is a budget in bytes, from which it subtracts the event's size. It returns no parts if
// the data exceeds the budget or is lost.
func (st *Store) partsOf(e *event.Event, room *int64) (_ []joinedPart, err error) {
	if *room -= e.Size(); *room < 0 {
		return nil, nil
	}
	from := io.NopCloser(bytes.NewReader(e.Data))
	if e.Payload != nil {
		from, err = e.Payload.Open(st.Working)
	}
	var whole struct{ Parts []joinedPart }
	if err == nil {
		defer from.Close()
		err = json.NewDecoder(from).Decode(&whole)
	}
	if errors.Is(err, event.ErrPayloadUnavailable) {
		return nil, err
	}
	return whole.Parts, nil
}
