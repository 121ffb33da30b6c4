package waits

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/internal/base/budget"
)

// This file reads the parts of a wait and builds the joined event's data. Memory is reserved from the budget before a part is
// read. If the parts do not fit in memory together, they are read one at a time, in two passes:
//
//  1. The first pass collects their attributes, and computes the length of the joined event.
//  2. The second pass streams their data to the payload store, as the joined event's data.

// partCopies is how many copies of a part's data are in memory during a join: one in its record, and one in the joined event.
const partCopies = 2

func (t joinTask) readWhole(s *flow.Step) (w *join.Whole, err error) {
	t.releaseParts(t.lease().charged) // release any memory that a failed attempt still has reserved
	parts, size, largest := t.lease().Size()
	need := partCopies * size
	spare := budget.Replies{Budget: t.co.Budget}
	switch claims := t.co.Claims; {
	// Read all parts into memory if there is no payload store to stream them to, or if they are few or small. Do the same for callback
	// answers, workflows and removed joins, which need all the data in memory anyway.
	case claims == nil, parts <= 2, s.Workflow != nil, isUnjoined(s), size <= int64(claims.Threshold()):
		if err := t.chargeParts(need); err != nil {
			return nil, err
		}
	case spare.Take(need):
		t.countParts(need)
	default:
		return t.readAttributes(s, parts, largest)
	}
	recs, err := t.lease().term.Read(t.Context(), t.lease().Claim)
	if err != nil {
		t.releaseParts(need)
		return nil, err
	}
	return t.co.assemble(s, recs), nil
}

// readAttributes reads a wait's parts one at a time, and keeps only their attributes in memory. Their data is read from the journal again
// when the joined event is stored.
func (t joinTask) readAttributes(s *flow.Step, parts int, largest int64) (*join.Whole, error) {
	if err := t.chargeParts(partCopies * largest); err != nil {
		return nil, err
	}
	defer t.releaseParts(partCopies * largest)
	pieces := make([]join.Piece, parts)
	var text []byte
	for i := range pieces {
		r, err := t.lease().term.ReadPart(t.Context(), t.lease().Claim, i)
		if err != nil {
			return nil, err
		}
		headers := join.WithoutData(r)
		t.co.Budget.Force(int64(headers.Size()))
		t.countParts(int64(headers.Size()))
		p := &pieces[i]
		if *p = t.co.pieceFor(s, r); p.Outcome == join.Arrived && p.Event.Payload == nil {
			text = event.AppendStructured(text[:0], p.Event)
			*p = t.co.pieceFor(s, headers)
			p.Event.Payload = nil // the data is in the record, so ignore any stray payload header, which would look like a lost payload
			p.Structured, p.StructuredSize = t.structuredPart(s, i), int64(len(text))
		}
	}
	return wholeFor(s, pieces), nil
}

// structuredPart returns a lazy reader for the i-th leased part, encoded as a structured-mode CloudEvent.
func (t joinTask) structuredPart(s *flow.Step, i int) *journalPart {
	c := t.lease()
	return &journalPart{read: func() ([]byte, error) {
		rec, err := c.term.ReadPart(t.Context(), c.Claim, i)
		if err != nil {
			return nil, err
		}
		return event.AppendStructured(nil, t.co.pieceFor(s, rec).Event), nil
	}}
}

// journalPart is an io.Reader that loads its content on the first Read and frees it at EOF. Reading after EOF starts over.
type journalPart struct {
	read func() ([]byte, error)
	text *bytes.Reader
}

func (p *journalPart) Read(b []byte) (int, error) {
	if p.text == nil {
		text, err := p.read()
		if err != nil {
			return 0, err
		}
		p.text = bytes.NewReader(text)
	}
	n, err := p.text.Read(b)
	if err != nil {
		p.text = nil
	}
	return n, err
}

// chargeParts reserves n more bytes of the memory budget, and blocks until they are available.
func (t joinTask) chargeParts(n int64) error {
	err := t.budget.Grow(n)
	if err == nil {
		t.countParts(n)
	}
	return err
}

func (t joinTask) releaseParts(n int64) {
	if n > 0 {
		t.co.Budget.Release(n)
		t.countParts(-n)
	}
}

func (t joinTask) countParts(n int64) {
	t.budget.Charge(n)
	t.lease().charged += n
}

// fill builds the joined event's data. If a part's payload is gone, it marks that part Lost, and the caller must try again.
func (t joinTask) fill(s *flow.Step, e *event.Event, w *join.Whole) (again bool, err error) {
	var sources []*partData
	var inJournal bool
	for i := range w.Pieces {
		switch p := &w.Pieces[i]; {
		case p.Structured != nil:
			inJournal = true
		case p.Outcome == join.Arrived && p.Event.Payload != nil:
			data := &partData{ctx: t.Context(), piece: p}
			p.Data, sources = data, append(sources, data)
			defer data.close()
		}
	}
	data, length := w.Data()
	if len(sources) == 0 && !inJournal || t.co.Claims == nil {
		e.Data = make([]byte, length)
		_, err = io.ReadFull(data, e.Data)
	} else {
		e.Payload, err = t.storeJoined(event.Incoming{Owner: s.ReplyOwner(), ContentType: e.DataContentType, Rest: data, Length: length})
	}
	if i := slices.IndexFunc(sources, func(d *partData) bool { return d.lost }); i >= 0 {
		sources[i].piece.Outcome = join.Lost
		return true, nil
	}
	if err != nil { // free the memory while the task waits; the retry reads the parts again
		t.releaseParts(t.lease().charged)
	}
	return false, err
}

func (t joinTask) storeJoined(data event.Incoming) (event.Payload, error) {
	_, _, largest := t.lease().Size()
	need := partCopies*largest + t.co.Claims.Memory(data.Length)
	if err := t.chargeParts(need); err != nil {
		return nil, err
	}
	defer t.releaseParts(need)
	p, err := t.co.Claims.StoreAccepted(t.Context(), data)
	if err == nil {
		t.writer.Payloads().Answered(nil, p)
	}
	return p, err
}

// partData reads a part's payload. It opens the payload on the first Read and closes it at EOF.
type partData struct {
	ctx   context.Context
	piece *join.Piece
	from  io.ReadCloser
	ended bool
	lost  bool
}

func (d *partData) Read(p []byte) (n int, err error) {
	if d.ended {
		return 0, io.EOF
	}
	if d.from == nil {
		d.from, err = d.piece.Event.Payload.Open(d.ctx)
	}
	if err == nil {
		n, err = d.from.Read(p)
	}
	if d.ended = err == io.EOF; d.ended { // not errors.Is: a wrapped io.EOF is an error
		d.close()
	}
	d.lost = errors.Is(err, event.ErrPayloadGone)
	return n, err
}

func (d *partData) close() {
	if d.from != nil {
		d.from.Close()
		d.from = nil
	}
}

// assemble decodes records from the journal of step s, and combines them into a join.Whole.
func (co *Coordinator) assemble(s *flow.Step, recs []*backend.Record) *join.Whole {
	pieces := make([]join.Piece, len(recs))
	for i, r := range recs {
		pieces[i] = co.pieceFor(s, r)
	}
	return wholeFor(s, pieces)
}

// pieceFor decodes a record from the journal of step s. If that fails, the result has the outcome join.Lost.
func (co *Coordinator) pieceFor(s *flow.Step, r *backend.Record) join.Piece {
	p, err := co.pieceOf(r, s.Channel.LogName())
	if err != nil {
		p.Event, p.Outcome, p.Reason = new(event.Event), join.Lost, err.Error()
	}
	return p
}

func wholeFor(s *flow.Step, pieces []join.Piece) *join.Whole {
	return join.Assemble(pieces, SlotNames(s, pieces))
}

// SlotNames returns the branch names or event types that a wait at step s expects, by index. It returns nil if they are unknown.
func SlotNames(s *flow.Step, pieces []join.Piece) []string {
	if s.Join == nil || pieces[0].IsLate() {
		return nil
	}
	names := s.Join.Names
	if i := slices.IndexFunc(pieces, func(p join.Piece) bool { return p.Branches != "" }); i >= 0 && s.Steps().Len() == len(names) {
		if were := flow.Steps(pieces[i].Branches); were != s.Steps() {
			names = slices.Repeat([]string{RemovedBranch}, were.Len())
			for slot := range names {
				if now, ok := were.Find(slot, s.Steps()); ok {
					names[slot] = s.Join.Names[now]
				}
			}
			return names
		}
	}
	for i := range pieces { // if the names have changed since the parts were stored, return nil rather than wrong names
		if slot := pieces[i].ID.Slot(); slot >= len(names) || join.Short(names[slot]) != pieces[i].Name {
			return nil
		}
	}
	return names
}
