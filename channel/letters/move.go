package letters

import (
	"context"
	"errors"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/records"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/claimcheck"
)

// Move empties the side logs of a step that was removed from its flow, so that its log can be deleted. Each dead letter moves to the step
// that is now responsible for it (see flow.Step.Home). Events kept for replay move to the flow's first step.
func (st *Store) Move(s *flow.Step) {
	l := &letterLog{name: sidelog.Name(s, sidelog.DeadLetters), channel: s.Channel.LogName(), sub: s.Subscription, step: s}
	err := st.Sides.Carry(st.Fetching, l.name, records.Options{AtOnce: lettersAtOnce, ByKey: s.Channel.Ordered}, func(moving context.Context, rec *backend.Delivery) error {
		run, _ := flow.StoredRun(&rec.Record)
		to, steps, way := s.Home(flow.RecordedSteps(&rec.Record), run.Way)
		if to == s {
			return records.ErrStays
		}
		return st.moveLetter(moving, l, rec, to, steps, way)
	})
	if err != nil && st.Fetching.Err() == nil {
		st.Logger.Warn("dead letters stay with a step that was removed from its flow", "channel", l.channel, "subscription", s.FullName(), "error", err)
	}
	if err := st.moveRetained(s); err != nil && st.Fetching.Err() == nil {
		st.Logger.Warn("retained events stay with a step that was removed from its flow; trying again", "channel", l.channel, "subscription", s.FullName(), "error", err)
	}
}

func (st *Store) moveRetained(s *flow.Step) error {
	first := s.First()
	if s.Channel.Retain <= 0 || first == nil || s.Part.Number == 0 || !st.Sides.Possible() {
		return nil
	}
	g := sidelog.Group{Log: s.Channel.LogName(), UID: s.UID}
	names, err := st.Sides.ListOf(st.Fetching, []sidelog.Group{g})
	for _, name := range names {
		if !RetainsFor(name, g) {
			continue
		}
		_, _, purpose, _ := backend.ParseSideLog(name)
		p, _ := parsePart(purpose)
		p.from = s.Part.Number
		// In order, so that a replay still sends the oldest first.
		err = errors.Join(err, st.Sides.Carry(st.Fetching, name, records.InOrderOf(name), func(moving context.Context, rec *backend.Delivery) error {
			r, err := st.retainedIn(first.Channel, s, rec)
			if err != nil {
				return err
			}
			return st.Sides.Publish(st.pipelined(moving), first, p.purpose(), r)
		}))
	}
	return err
}

// MoveRetained hands a removed step's delivered events to the flow's first step, so that they can still be replayed. Pass the name of the
// removed step's side log, and the step's former number in the flow. It works even if no dispatcher knows the step any more.
func MoveRetained(ctx context.Context, b backend.Backend, room *claimcheck.Checkroom, name string, number int, first sidelog.Group) error {
	_, group, purpose, _ := backend.ParseSideLog(name)
	p, _ := parsePart(purpose)
	p.from = number
	to := backend.SideLog(first.Log, first.UID, p.purpose())
	if err := backend.EnsureSideLog(ctx, b, to); err != nil {
		return err
	}
	return records.Carry(ctx, b, name, group, records.InOrderOf(name), func(ctx context.Context, rec *backend.Delivery) error {
		r := records.Again(rec)
		if err := payload.Reassign(ctx, room, name, to, r); err != nil {
			return err
		}
		return b.Publish(ctx, to, r)
	})
}

// retainedIn re-encodes a step's retained record for another channel, and extends its payload's lifetime. A record that cannot be
// decoded or has lost its payload is returned unchanged.
func (st *Store) retainedIn(c *flow.Channel, s *flow.Step, rec *backend.Delivery) (*backend.Record, error) {
	same := records.Again(rec)
	e, err := st.Codec.Decode(&rec.Record, s.Channel.LogName())
	if err != nil || payload.Lost(e.Payload) != nil {
		return same, nil
	}
	headers := flow.RecordedSteps(&rec.Record).AppendTo(nil)
	for _, h := range rec.Header {
		if h.Name == deliveredHeader || h.Name == ownHeader {
			headers = append(headers, h)
		}
	}
	r, err := st.Codec.Encode(st.Working, c, e, headers...)
	if errors.Is(err, event.ErrPayloadGone) {
		return same, nil
	}
	r.Dedup = same.Dedup
	return &r, err
}

// moveLetter copies a dead letter from l to the dead letter log of another step in the flow.
func (st *Store) moveLetter(moving context.Context, l *letterLog, rec *backend.Delivery, to *flow.Step, steps flow.Steps, way flow.Way) error {
	letter := st.letterOf(rec, l)
	if letter.Event == nil {
		return records.ErrStays
	}
	if payload.Lost(letter.Event.Payload) != nil {
		return records.ErrStays
	}
	entered, answer, answered := flow.Disclose(&rec.Record)
	headers := steps.AppendTo([]backend.Header{CauseHeader(letter.Cause)})
	if p, _ := st.Codec.Signer.Progress(&entered, letter.Event, l.sub.UID); p != nil {
		headers = append(headers, st.Codec.Signer.Header(letter.Event, to.UID, p))
	}
	r, err := st.Codec.Encode(st.Working, to.Channel, way.On(letter.Event), headers...)
	if err != nil {
		return err
	}
	if answered {
		// Re-encode the answer, because a payload claim is valid in only one channel. An unreadable answer is moved unchanged.
		if reply, err := st.Codec.Decode(&answer, l.channel); err == nil && payload.Lost(reply.Payload) == nil {
			if answer, err = st.Codec.Encode(st.Working, to.Channel, reply); err != nil {
				return err
			}
		}
		flow.Enclose(&r, &answer)
	}
	r.Dedup = records.Again(rec).Dedup
	if err := st.Sides.Publish(st.pipelined(moving), to, sidelog.DeadLetters, &r); err != nil {
		return err
	}
	st.Stored(to, &r)
	st.kept.taken(l.name, int64(rec.Size()))
	return nil
}
