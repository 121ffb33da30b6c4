package workflow

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"net/url"
	"slices"
	"time"
)

// ErrOtherWay means that a replay diverged. The recording is from another run, or from a release that behaves differently.
var ErrOtherWay = errors.New("the recorded results do not fit the run")

// Replayer feeds a tape (a recording of a run's inputs) to the run in its Run field. That run must be in the same state as when
// the recording began, and must have recording turned off.
type Replayer struct {
	Run *Run
	// Clock is only used to decide when to yield the CPU.
	Clock func() time.Time
	// Noted is called for each entry recorded by Run.Note, and Delivered for each replayed outcome.
	Noted     func(kind byte, text []byte)
	Delivered func(*Effect, Outcome)

	// Step is the result of the last Advance.
	Step Step

	rest   []byte
	broken bool
}

// Replay applies recorded inputs, as returned by one call of TakeTape, to the run. Like Advance, it can be CPU-intensive.
func (p *Replayer) Replay(data []byte) error {
	r := p.Run
	for p.rest = data; len(p.rest) > 0 && !p.broken; {
		switch op := p.number(); op {
		case opAdvance:
			p.advance()
		case opDeliver, opDeliverFile:
			e, o := p.effect(), p.outcome()
			if op == opDeliverFile {
				p.json(&o.File)
			}
			if !p.broken {
				r.Deliver(e, o)
				p.Delivered(e, o)
			}
		case opPromise:
			e, promised := p.effect(), new(promise)
			if p.json(promised); !p.broken {
				e.frame.effect, e.frame.Promise = nil, promised
			}
		case opAttempts:
			e, a := p.effect(), tapedAttempts{}
			if p.json(&a); !p.broken && a.Refresh {
				e.frame.stale = true
			} else if !p.broken {
				r.SetAttempts(e, a.Attempts)
			}
		case opNote:
			p.Noted(byte(p.number()), p.text())
		default:
			p.broken = true
		}
	}
	if p.broken {
		return ErrOtherWay
	}
	return nil
}

// HasUnseenMail reports whether the run has received late answers or events that are not in the replayed recording.
func (p *Replayer) HasUnseenMail() bool { return len(p.Run.tape.unseen) > 0 }

// Resume ends the replay, so that the run continues live and records its inputs again. It pauses the timeouts of pending calls. Callbacks
// and events that were not in the recording were hidden during the replay; Resume now hands them to the run.
func (p *Replayer) Resume() {
	r := p.Run
	r.state.Root.walk(func(f *frame) { f.taped = f.timers() })
	for _, e := range p.Step.Effects {
		if e.frame.effect == e {
			r.StopClock(e)
			r.Doubt(e)
		}
	}
	for _, l := range r.tape.unseen {
		if !slices.Contains(r.state.Heard, l.Event) {
			r.state.Mail = append(r.state.Mail, l)
		}
	}
	r.Record(true)
}

func (p *Replayer) advance() {
	r, t := p.Run, &p.Run.tape
	r.startMeter(p.Clock)
	r.now, r.Draining = moment(p.number()).time(), p.flag()
	number, changed := int64(0), p.number()
	r.state.Root.walk(func(f *frame) {
		if number++; number != changed {
			return
		}
		f.Deadline, f.Left = moment(p.number()), moment(p.number())
		if until := moment(p.number()); f.Promise != nil {
			f.Promise.Until = until
		}
		changed = p.number()
	})
	p.replaceMail()
	t.readings = nil
	for tick := p.number(); tick != 0; tick = p.number() {
		t.readings = append(t.readings, clockReading{int(tick), moment(p.number())})
	}
	if p.broken = p.broken || changed != 0; !p.broken {
		t.replaying = true
		p.Step = r.advance()
		t.replaying = false
	}
}

// replaceMail replaces the run's unprocessed callbacks and events by the recorded ones, so that the replay sees what the original run saw.
// Callbacks and events that are not in the recording wait in tape.unseen until the replay ends.
func (p *Replayer) replaceMail() {
	r, t := p.Run, &p.Run.tape
	r.state.Mail = slices.DeleteFunc(r.state.Mail, func(l *bufferedMail) bool {
		if l.Opened == 0 {
			t.unseen = append(t.unseen, l)
		}
		return l.Opened == 0
	})
	for p.flag() {
		seen := new(bufferedMail)
		p.json(seen)
		r.state.Mail = append(r.state.Mail, seen)
		t.unseen = slices.DeleteFunc(t.unseen, func(l *bufferedMail) bool { return l.For == seen.For && l.Event == seen.Event })
	}
	r.sortMail()
}

func (p *Replayer) effect() *Effect {
	number, sum := p.number(), p.number()
	if all := p.Step.Effects; number >= 0 && number < int64(len(all)) && checksumOf(all[number]) == sum {
		return all[number]
	}
	p.broken = true
	return nil
}

func (p *Replayer) outcome() Outcome {
	o := Outcome{Status: int(p.number()), RetryAfter: time.Duration(p.number()), Request: &Request{URL: new(url.URL)}}
	if p.flag() {
		fault := new(Error)
		p.json(fault)
		o.Err = fault
		return o
	}
	o.Header, o.Attributes, o.ContentType = p.fields(), p.fields(), string(p.text())
	if p.flag() { // store the recorded URL in Opaque to avoid parsing it; URL.String returns Opaque verbatim
		o.Request.Method, o.Request.URL.Opaque, o.Request.Header = string(p.text()), string(p.text()), p.fields()
	}
	o.Data = p.text()
	return o
}

// number reads a varint from the recording. After any corrupt data it always returns 0, so that the loops that read lists end.
func (p *Replayer) number() int64 {
	n, length := binary.Varint(p.rest)
	if p.broken = p.broken || length <= 0; p.broken {
		return 0
	}
	p.rest = p.rest[length:]
	return n
}

func (p *Replayer) flag() bool { return p.number() != 0 }

func (p *Replayer) text() (text []byte) {
	n := p.number()
	if p.broken = p.broken || n < 0 || n > int64(len(p.rest)); !p.broken {
		text, p.rest = p.rest[:n], p.rest[n:]
	}
	return text
}

func (p *Replayer) fields() map[string]string {
	if !p.flag() {
		return nil
	}
	all := map[string]string{}
	for n := p.number(); n > 0 && !p.broken; n-- {
		name := string(p.text())
		all[name] = string(p.text())
	}
	return all
}

func (p *Replayer) json(into any) {
	if json.Unmarshal(p.text(), into) != nil {
		p.broken = true
	}
}
