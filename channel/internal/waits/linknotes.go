package waits

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/claimcheck"
)

// Any dispatcher may get the request for a link, and only the leader knows the journal. So two notes in the payload store
// say how a link stands:
//
//	step is called    202     first answer, or time is up    a day later
//	      |------------+----------------+-------------------------|   wait note: where the wait is, and its terms
//	                                    |-------------------------|   verdict: which answer counts
//
// A link with neither is over. Links of release c0a5202b have no wait note, nor have those that 53ad2099 handed out while the
// store was away: those are open unless a note says otherwise. Their keys are written in lower case, and all others in
// upper case, which that release reads as well.

// needsWaitNote reports whether a link is over without a wait note. key is as in the link.
func needsWaitNote(key string) bool { return key != strings.ToLower(key) }

// LinkWait describes the wait behind a link.
type LinkWait struct {
	// UID, Log and Name identify the subscription whose journal has the wait. The last two outlast a deletion of the flow.
	UID  string `json:"uid,omitempty"`
	Log  string `json:"log,omitempty"`
	Name string `json:"name,omitempty"`
	// Steps are the flow's steps at a time when that subscription called the step.
	Steps flow.Steps `json:"steps,omitempty"`
	// Displaced: the step was removed, and the subscription has only taken the wait in: see flow.Step.Home.
	Displaced bool `json:"displaced,omitempty"`
	// Until is when the wait ends; zero until the step has said 202.
	Until   time.Time `json:"until,omitzero"`
	Choices []string  `json:"choices,omitempty"`
	Text    string    `json:"text,omitempty"`
	// Entry is the run's, and Promised is the time of the 202. Older releases write neither.
	Entry    string    `json:"entry,omitempty"`
	Promised time.Time `json:"promised,omitzero"`
	// Mailbox is the key of the mailbox, if a workflow's run waits.
	Mailbox string `json:"mailbox,omitempty"`
	// Task and Within are the name and the AnswersWithin of the task or step, which an edit may remove.
	Task   string        `json:"task,omitempty"`
	Within time.Duration `json:"within,omitempty"`
}

// HostAt makes s the host of the wait.
func (n *LinkWait) HostAt(s *flow.Step) {
	n.moveTo(s, s.Steps())
}

// moveTo makes host the host of the wait, at which steps lead to its step.
func (n *LinkWait) moveTo(host *flow.Step, steps flow.Steps) {
	n.UID, n.Log, n.Name, n.Steps, n.Displaced = host.UID, host.Channel.LogName(), host.Name, steps, steps != host.Steps()
}

// host returns the step whose journal has the wait, or is about to get it back. It is nil while the flow is away.
func (n *LinkWait) host(v *flow.View) *flow.Step {
	if n == nil {
		return nil
	}
	// On a cluster the events of a deleted flow are held in another channel, under the same UID.
	if s := v.Step(n.UID); s != nil && (s.Channel.LogName() == n.Log || !s.Paused) {
		return s
	}
	if c := v.ByLog(n.Log); c != nil && n.Name != "" {
		for _, s := range c.Subscriptions {
			if s.Name == n.Name {
				return v.Step(s.UID)
			}
		}
	}
	return nil
}

// namespace returns that of the wait's host.
func (n *LinkWait) namespace() string {
	namespace, _, _ := strings.Cut(n.Log, "/")
	return namespace
}

// isOver reports whether the wait's time is up.
func (n *LinkWait) isOver() bool { return n != nil && !n.Until.IsZero() && time.Now().After(n.Until) }

// linkVerdict is the end of a link. The zero value: it has none yet.
type linkVerdict struct {
	State LinkState
	// Answer is the Subject of the part that counts; "" if an older release has written the note.
	Answer string
}

// linkUnused is LinkOver for a step that has not said 202, and may be called again. Only verdicts have it.
const linkUnused LinkState = "unused"

func linkNoteName(key join.Key) string { return "late-" + key.String() }

// Wait returns the wait note of a link, or nil.
func (links *Links) Wait(ctx context.Context, key join.Key) (*LinkWait, error) {
	ctx, cancel := context.WithTimeout(ctx, engine.PublishHorizon)
	defer cancel()
	text, err := links.Claims.Room().GlobalNote(ctx, linkNoteName(key))
	if errors.Is(err, claimcheck.ErrNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, linkNoteError(err)
	}
	n := new(LinkWait)
	return n, json.Unmarshal(text, n)
}

// followMove gives n the host that the stored note has: an early answer may have left a removed host while the step was called.
func (links *Links) followMove(ctx context.Context, key join.Key, n *LinkWait, v *flow.View) {
	// Without the store the event goes to the former host, whose leader hands it on.
	if now, err := links.Wait(ctx, key); err == nil && now.host(v) != nil && now.UID != n.UID && !now.host(v).Removed() {
		n.UID, n.Log, n.Name, n.Steps, n.Displaced = now.UID, now.Log, now.Name, now.Steps, now.Displaced
	}
}

// PutWait stores a wait note for a wait that lasts so long. It stays a day longer, as the leader may be late.
func (links *Links) PutWait(ctx context.Context, key join.Key, n *LinkWait, lasts time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, engine.PublishHorizon)
	defer cancel()
	text, err := json.Marshal(n)
	if err != nil {
		return err
	}
	return linkNoteError(links.Claims.Room().PutGlobalNote(ctx, linkNoteName(key), text, max(lasts, 0)+claimcheck.NoteTTL))
}

// deleteWait deletes the wait note of a link.
func (links *Links) deleteWait(ctx context.Context, key join.Key) error {
	ctx, cancel := context.WithTimeout(ctx, engine.PublishHorizon)
	defer cancel()
	return linkNoteError(links.Claims.Room().DeleteGlobalNote(ctx, linkNoteName(key)))
}

// verdict returns the verdict on a link whose wait is at host.
func (links *Links) verdict(ctx context.Context, host *flow.Step, key join.Key) (linkVerdict, error) {
	return links.verdictIn(ctx, host.Channel.Namespace, key)
}

// verdictIn is Verdict for a host of which only the namespace is known.
func (links *Links) verdictIn(ctx context.Context, namespace string, key join.Key) (linkVerdict, error) {
	ctx, cancel := context.WithTimeout(ctx, engine.PublishHorizon)
	defer cancel()
	text, err := links.Claims.Room().Note(ctx, namespace, linkNoteName(key))
	if errors.Is(err, claimcheck.ErrNotFound) {
		err = nil
	}
	state, answer, _ := strings.Cut(string(text), " ")
	return linkVerdict{LinkState(state), answer}, linkNoteError(err)
}

// putVerdict stores a verdict. After an error it is tried again in the background.
func (links *Links) putVerdict(ctx context.Context, host *flow.Step, key join.Key, v linkVerdict) error {
	ctx, cancel := context.WithTimeout(ctx, engine.PublishHorizon)
	defer cancel()
	text := strings.TrimSuffix(string(v.State)+" "+v.Answer, " ")
	return linkNoteError(links.Claims.Room().PutNoteSoon(ctx, host.Channel.Namespace, linkNoteName(key), []byte(text)))
}

// end closes a link for good. late is as its event has it, as far as that is known.
func (links *Links) end(ctx context.Context, host *flow.Step, key join.Key, late flow.LateAnswer, v linkVerdict) error {
	if err := links.putVerdict(ctx, host, key, v); err != nil {
		return err
	}
	var n LinkWait
	n.HostAt(host) // it leads to the verdict if the link's own subscription is gone
	// After a crash the event may come again, and has to find the same step from this host.
	n.Steps = cmp.Or(flow.Steps(late.Steps), n.Steps)
	return links.putOver(ctx, key, late.Key, &n)
}

// putOver stores n as the note of a wait that is over, for as long as the link would be open without it.
func (links *Links) putOver(ctx context.Context, key join.Key, written string, n *LinkWait) error {
	if n.Until = time.Unix(0, 0); written == "" || needsWaitNote(written) {
		return links.PutWait(ctx, key, n, 0)
	}
	return links.PutWait(ctx, key, n, join.MaxWithin)
}

func linkNoteError(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w: %w", ErrLinkUnknown, err)
}

// LatestDeadline returns until when a run waits at a link whose first deadline has passed: it may have been given more time.
func (links *Links) LatestDeadline(ctx context.Context, s *flow.Step, name string) (time.Time, error) {
	key, _ := join.ParseKey(name)
	n, err := links.Wait(ctx, key)
	if err != nil || n == nil {
		return time.Time{}, err
	}
	v, err := links.verdict(ctx, s, key)
	if v.State == LinkAnswered {
		return n.Until.Add(answerGrace), err
	}
	return n.Until, err
}

// answerGrace is how long a run waits past its deadline for an answer that has come in time.
const answerGrace = time.Minute

// Close closes the links of a workflow's run. A verdict that cannot be stored now is stored in the background.
func (links *Links) Close(ctx context.Context, s *flow.Step, keys join.Keys, why LinkState) {
	for key := range keys.All() {
		n, err := links.Wait(ctx, key)
		v, _ := links.verdict(ctx, s, key)
		if v.State == LinkOpen || why == LinkCancelled {
			v = linkVerdict{State: why}
		}
		if err == nil && n != nil && n.Until.IsZero() && v.State == LinkOver { // its call has not promised, and may be made again
			_ = links.deleteWait(ctx, key)
			continue
		}
		_ = links.end(ctx, s, key, flow.LateAnswer{}, v)
	}
}

// Cancel closes the link whose key is written so, if there is one.
func (links *Links) Cancel(ctx context.Context, s *flow.Step, written string) error {
	key, ok := join.ParseKey(written)
	if !ok {
		return nil
	}
	return links.end(ctx, s, key, flow.LateAnswer{Key: written}, linkVerdict{State: LinkCancelled})
}
