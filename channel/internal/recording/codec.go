package recording

import (
	"encoding/binary"
	"errors"
	"time"

	"github.com/sidestep-dev/sidestep/internal/history"
)

// A backlog record is a sequence of items. Each item has a tag, a four-byte length, and fields encoded as varints and strings.
// JSON would be three times as large, and would cost more CPU than the rest of this package. Later releases may add tags and
// append fields to an item.
const (
	entryTag      = 'e'
	definitionTag = 'd'
	gapTag        = 'g'
	headBytes     = 5
)

var errDamaged = errors.New("a record of the backlog cannot be read")

// coder encodes fields into c.data, or decodes them from c.text. Each type has one method for both directions, so that encoding
// and decoding cannot diverge.
type coder struct {
	data    []byte
	text    string
	reading bool
	damaged bool
}

func (c *coder) putEntry(e *history.Entry) { c.put(entryTag, func() { c.entry(e) }) }

func (c *coder) putDefinition(d *history.Definition) {
	c.put(definitionTag, func() { c.definition(d) })
}

func (c *coder) putGap(g *history.Gap) { c.put(gapTag, func() { c.gap(g) }) }

func (c *coder) put(tag byte, fields func()) {
	head := len(c.data)
	c.data = append(c.data, tag, 0, 0, 0, 0)
	fields()
	binary.BigEndian.PutUint32(c.data[head+1:], uint32(len(c.data)-head-headBytes))
}

// decode appends the items of a record to a batch. The namespace comes from the log, not from the record, so that write access to
// one namespace's backend cannot be used to forge another namespace's history.
func decode(data []byte, namespace string, to *history.Batch) error {
	for len(data) > 0 {
		if len(data) < headBytes || int64(binary.BigEndian.Uint32(data[1:])) > int64(len(data)-headBytes) {
			return errDamaged
		}
		end := headBytes + int(binary.BigEndian.Uint32(data[1:]))
		c, before := coder{text: string(data[headBytes:end]), reading: true}, *to
		switch data[0] {
		case entryTag:
			to.Entries = append(to.Entries, history.Entry{Key: history.Key{Namespace: namespace}})
			c.entry(&to.Entries[len(to.Entries)-1])
		case definitionTag:
			to.Definitions = append(to.Definitions, history.Definition{Namespace: namespace})
			c.definition(&to.Definitions[len(to.Definitions)-1])
		case gapTag:
			to.Gaps = append(to.Gaps, history.Gap{Namespace: namespace})
			c.gap(&to.Gaps[len(to.Gaps)-1])
		}
		if data = data[end:]; c.damaged {
			*to = before
			return errDamaged
		}
	}
	return nil
}

func (c *coder) entry(e *history.Entry) {
	c.texts(&e.Flow, &e.Run, &e.Activation, &e.Branch, &e.ID, &e.Source, &e.Type, &e.Caller, &e.WorkflowID, &e.Kind, &e.Definition, &e.Version, (*string)(&e.Status))
	number(c, &e.Seq)
	number(c, &e.Keep)
	c.times(&e.Accepted, &e.Began, &e.Ended)
	c.pairs(&e.Labels)
	for i := range list(c, &e.Opens, 1) {
		c.texts(&e.Opens[i])
	}
	const minStepBytes = 16
	for i := range list(c, &e.Steps, minStepBytes) {
		c.step(&e.Steps[i])
	}
	c.outcome(&e.Error, &e.Input, &e.Output)
	if c.atEnd() {
		return
	}
	for i := range e.Steps {
		c.texts(&e.Steps[i].Caller)
	}
	if f := optional(c, &e.Files); f != nil {
		for i := range list(c, &f.Own, 1) {
			c.texts(&f.Own[i])
		}
		number(c, &f.Others)
		c.times(&f.LinkedUntil)
	}
	if c.atEnd() {
		return
	}
	for i := range e.Steps {
		number(c, &e.Steps[i].ColdStart)
		c.texts(&e.Steps[i].Pod)
	}
	if !c.atEnd() {
		c.times(&e.Labelled)
	}
	for i := 0; i < len(e.Steps) && !c.atEnd(); i++ {
		number(c, &e.Steps[i].Queued)
	}
	for i := 0; i < len(e.Steps) && !c.atEnd(); i++ {
		c.travel(&e.Steps[i])
	}
	for i := 0; i < len(e.Steps) && !c.atEnd(); i++ {
		c.texts(&e.Steps[i].Round, &e.Steps[i].Sent)
	}
}

func (c *coder) travel(s *history.Step) {
	c.texts(&s.Travel)
	c.flag(&s.Reference)
	number(c, &s.Bytes)
}

// atEnd reports whether the item being decoded has no more fields. Items in stored format 5 end early: they lack the newer fields.
func (c *coder) atEnd() bool { return c.reading && c.text == "" }

// tapedStep encodes or decodes one history step for a workflow's call log, from which the run is replayed after a crash.
func (c *coder) tapedStep(s *history.Step) {
	if c.step(s); !c.atEnd() {
		c.texts(&s.Caller)
	}
	if !c.atEnd() {
		number(c, &s.ColdStart)
		c.texts(&s.Pod)
	}
	if !c.atEnd() {
		number(c, &s.Queued)
	}
	if !c.atEnd() {
		c.travel(s)
	}
	if !c.atEnd() {
		c.texts(&s.Round, &s.Sent)
	}
}

func (c *coder) step(s *history.Step) {
	c.texts((*string)(&s.Kind), &s.Task, &s.Subscription, &s.Method, &s.Target, &s.For)
	c.times(&s.At, &s.Until)
	number(c, &s.Took, &s.Pause)
	number(c, &s.Times, &s.Attempt, &s.Status)
	c.flag(&s.Again)
	c.flag(&s.Abandoned)
	c.outcome(&s.Error, &s.Input, &s.Output)
}

func (c *coder) outcome(failure **history.Error, data ...**history.Data) {
	if e := optional(c, failure); e != nil {
		c.texts(&e.Type, &e.Title, &e.Task, &e.Detail)
		number(c, &e.Status)
	}
	for _, field := range data {
		if d := optional(c, field); d != nil {
			body := string(d.Body)
			if c.texts(&d.ContentType, &body); c.reading && body != "" {
				d.Body = []byte(body)
			}
			c.pairs(&d.Attributes)
			c.flag(&d.Cut)
			number(c, &d.Size)
		}
	}
}

func (c *coder) definition(d *history.Definition) { c.texts(&d.Flow, &d.Digest, &d.Text) }

func (c *coder) gap(g *history.Gap) {
	c.texts(&g.Flow, &g.Reason)
	c.times(&g.From, &g.Until)
	number(c, &g.Entries)
}

func number[N ~int | ~int64](c *coder, fields ...*N) {
	for _, n := range fields {
		if !c.reading {
			c.data = binary.AppendVarint(c.data, int64(*n))
		} else if value, size := binary.Varint([]byte(c.text[:min(len(c.text), binary.MaxVarintLen64)])); size > 0 {
			*n, c.text = N(value), c.text[size:]
		} else {
			c.damaged = true
		}
	}
}

// length encodes or decodes an element count. minBytes, the smallest element size, bounds allocations for a damaged record.
func (c *coder) length(n, minBytes int) int {
	if number(c, &n); c.reading && (n < 0 || n > len(c.text)/minBytes) {
		c.damaged = true
		return 0
	}
	return n
}

func (c *coder) texts(fields ...*string) {
	for _, text := range fields {
		if n := c.length(len(*text), 1); c.reading {
			*text, c.text = c.text[:n], c.text[n:]
		} else {
			c.data = append(c.data, *text...)
		}
	}
}

func (c *coder) times(fields ...*time.Time) {
	for _, t := range fields {
		var micros int64
		if !t.IsZero() {
			micros = t.UnixMicro()
		}
		if number(c, &micros); c.reading && micros != 0 {
			*t = time.UnixMicro(micros).UTC()
		}
	}
}

func (c *coder) flag(is *bool) {
	n := 0
	if *is {
		n = 1
	}
	if number(c, &n); c.reading {
		*is = n != 0
	}
}

func (c *coder) pairs(all *map[string]string) {
	n := c.length(len(*all), 2)
	for name, value := range *all {
		c.texts(&name, &value)
	}
	if !c.reading || n == 0 {
		return
	}
	*all = map[string]string{}
	for range n {
		var name, value string
		c.texts(&name, &value)
		(*all)[name] = value
	}
}

func list[T any](c *coder, items *[]T, minBytes int) int {
	if n := c.length(len(*items), minBytes); c.reading && n > 0 {
		*items = make([]T, n)
	}
	return len(*items)
}

func optional[T any](c *coder, field **T) *T {
	there := *field != nil
	if c.flag(&there); there && c.reading {
		*field = new(T)
	}
	return *field
}
