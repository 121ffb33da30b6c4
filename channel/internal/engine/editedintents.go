package engine

import (
	"context"
	"errors"
	"fmt"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/flow"
)

// checkCutOffCall dead-letters an event whose unrepeatable call was cut off, if an edit has since removed the step or made it repeatable.
// A step that is still unrepeatable needs no such check, because its next attempt finds the intent.
func (t *task) checkCutOffCall(s *flow.Step) Outcome {
	if t.r.eng.intents == nil || t.at.Leg != flow.ToStep || t.at.Travel != flow.Stored || t.in.ahead != nil || s.Workflow != nil {
		return Outcome{}
	}
	at, way, redelivered := t.at, flow.WayOf(t.at.Event), t.in.rec.Redelivered
	if !redelivered && s.Unedited(at.Steps, way) || t.sender.noIntentIn == t.view.Epoch() || s.StoppedHere() || flow.ContextIn(at.Event).Returning {
		return Outcome{}
	}
	if s.Part.Flow != "" && !t.recallVersions(s, way) {
		return t.awaitStore(s)
	}
	for n, former := range s.FormerSteps(at.Steps, way) {
		replaced := n == 0 && (former.Now == nil || former.Now.Identity() != former.Identity)
		if former.Now != nil && former.Now.Unrepeatable || !replaced && !redelivered {
			continue
		}
		i, timeout := t.sender.newIntent(s, flow.RunOf(at.Event).Key(former.Identity), at.Tried.Attempts), ShortWait
		if replaced {
			timeout = noteTimeout
		}
		ctx, cancel := context.WithTimeout(t.r.work, timeout)
		first, err := t.r.eng.intents.read(ctx, i.note.intentName)
		// Wait for the store only if the event's own step was replaced. Otherwise its outage would hold up every redelivery.
		if cancel(); err != nil && replaced {
			return Outcome{Verdict: StoreAway}
		} else if err != nil {
			break
		} else if first == nil {
			continue
		}
		if i.err = i.yieldTo(t.r.work, first); i.Waits() {
			return Outcome{Verdict: OthersAway}
		}
		res := egress.Result{Err: i.err, Body: []byte(i.err.Error()), Attempts: at.Tried.Attempts + 1}
		if i.End(&res, false); errors.Is(i.err, ErrCopyFinished) {
			return EndAs(flow.Repeated)
		}
		if now := former.Now; now != nil {
			return FailedAt("", res).At(now, Position{Event: at.Event, Steps: now.Steps(), Travel: flow.Stored})
		}
		res.Err = fmt.Errorf("%w (%w)", res.Err, flow.ErrStepRemoved)
		return FailedAt(s.Channel.URL, res).At(s, Position{Event: at.Event, Steps: former.Steps, Travel: flow.Stored})
	}
	t.sender.noIntentIn = t.view.Epoch()
	return Outcome{}
}

// checkCutOffReply dead-letters a redelivered event whose unrepeatable reply was cut off, if an edit has since replaced the reply, turned it
// into a step or made it repeatable. It looks before any step runs, because an event that is stored anew no longer counts as redelivered.
func (t *task) checkCutOffReply(s *flow.Step) Outcome {
	if t.r.eng.intents == nil || t.in.ahead != nil || !t.in.rec.Redelivered || t.sender.noReplyIntent || s.Workflow != nil || s.Channel.Trigger != nil ||
		t.at.Leg != flow.ToStep && t.at.Leg != flow.ToReply || s.StoppedHere() || flow.ContextIn(t.at.Event).Returning {
		return Outcome{}
	}
	t.sender.noReplyIntent = true
	last := t.exitStep(s)
	if last == nil || isUnrepeatable(last, flow.ToReply) { // the next attempt at such a reply finds the intent
		return Outcome{}
	}
	i := t.sender.newSinkIntent(s, flow.RunOf(t.at.Event).After(last).Key("reply"))
	ctx, cancel := context.WithTimeout(t.r.work, ShortWait)
	first, _ := t.r.eng.intents.read(ctx, i.note.intentName) // an outage of the store must not hold up every redelivery
	if cancel(); first == nil {
		return Outcome{}
	}
	if i.err = i.yieldTo(t.r.work, first); i.Waits() {
		t.sender.noReplyIntent = false
		return Outcome{Verdict: BackendAway} // wait in memory, so that the record still counts as redelivered
	}
	res := egress.Result{Err: fmt.Errorf("the flow's former reply: %w", errIntentCutOff), Body: []byte(errIntentCutOff.Error()), Attempts: 1}
	// A nested flow returns only after its reply, so a finished reply does not prove that the outer flow has gone on.
	if i.End(&res, false); errors.Is(i.err, ErrCopyFinished) && !IsNested(t.at.Event) {
		return EndAs(flow.Repeated)
	}
	t.sender.noReplyIntent = false // look again if the task starts over
	return FailedAt(s.Channel.URL, res)
}

// exitStep follows the answers from s to the step whose answer leaves the flow. It returns nil if there is no single such step.
func (t *task) exitStep(s *flow.Step) *flow.Step {
	for seen := map[*flow.Step]bool{}; s != nil && s.Exit() == ""; s = t.view.Step(s.ReplyChannel.Subscriptions[0].UID) {
		if seen[s] || s.ReplyChannel == nil || len(s.ReplyChannel.Subscriptions) != 1 {
			return nil
		}
		seen[s] = true
	}
	return s
}
