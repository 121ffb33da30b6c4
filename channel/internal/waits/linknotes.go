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

// Any dispatcher may receive a request to a link, but only the leader can see the journal. A link's state is therefore kept in
// two notes (small objects in the payload store):
//
//	step is called    202     first answer, or time is up    a day later
//	      |------------+----------------+-------------------------|   wait note: where the wait is, and its terms
//	                                    |-------------------------|   verdict: which answer counts
//
// A link with neither note is closed. Older links are an exception: stored format 3 wrote no wait note, and format 4 wrote none
// while the store was down. Such links are open unless a note closes them, and are recognized by their lower-case keys. Newer
// links have upper-case keys, which the older code can also parse.

// needsWaitNote reports whether a link counts as closed when it has no wait note. key must have the same letter case as in the link.
func needsWaitNote(key string) bool { return key != strings.ToLower(key) }

// LinkWait is a link's wait note: it records where the event waits, and on what terms.
type LinkWait struct {
	// UID, Log and Name identify the subscription whose journal holds the wait. Log and Name stay valid if the flow is recreated.
	UID  string `json:"uid,omitempty"`
	Log  string `json:"log,omitempty"`
	Name string `json:"name,omitempty"`
	// Steps is a snapshot of the flow's steps, used to find the waiting step from the host after an edit.
	Steps flow.Steps `json:"steps,omitempty"`
	// Displaced is set if the step was removed and another subscription adopted its wait. See flow.Step.Home.
	Displaced bool `json:"displaced,omitempty"`
	// Until is the wait's deadline. It is zero until the step responds with 202.
	Until   time.Time `json:"until,omitzero"`
	Choices []string  `json:"choices,omitempty"`
	Text    string    `json:"text,omitempty"`
	// Entry identifies the run, and Promised is the time of the 202 response. Older releases write neither.
	Entry    string    `json:"entry,omitempty"`
	Promised time.Time `json:"promised,omitzero"`
	// Mailbox is the key of the mailbox, if a workflow's run waits.
	Mailbox string `json:"mailbox,omitempty"`
	// Task and Within copy the name and AnswersWithin of the task or step, in case an edit removes it.
	Task   string        `json:"task,omitempty"`
	Within time.Duration `json:"within,omitempty"`
}

// HostAt makes s the host of the wait.
func (n *LinkWait) HostAt(s *flow.Step) {
	n.moveTo(s, s.Steps())
}

// moveTo assigns the wait to host. steps is the snapshot used to find the waiting step from there.
func (n *LinkWait) moveTo(host *flow.Step, steps flow.Steps) {
	n.UID, n.Log, n.Name, n.Steps, n.Displaced = host.UID, host.Channel.LogName(), host.Name, steps, steps != host.Steps()
}

// host returns the step whose journal holds the wait, or will once the flow is restored. It returns nil while the flow is missing.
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

// namespace returns the namespace of the wait's host.
func (n *LinkWait) namespace() string {
	namespace, _, _ := strings.Cut(n.Log, "/")
	return namespace
}

// isOver reports whether the wait's time is up.
func (n *LinkWait) isOver() bool { return n != nil && !n.Until.IsZero() && time.Now().After(n.Until) }

// linkVerdict records how a link was closed. The zero value means that it is still open.
type linkVerdict struct {
	State LinkState
	// Answer is the Subject of the winning answer, or "" if an older release wrote the verdict.
	Answer string
}

// linkUnused is like LinkOver, but the step never responded with 202, so another call may reopen the link. Only verdicts use it.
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

// followMove updates n's host from the stored wait note. An early answer may have moved off a removed host during the step's call.
func (links *Links) followMove(ctx context.Context, key join.Key, n *LinkWait, v *flow.View) {
	// If the store is unavailable, the event goes to the previous host, whose leader forwards it.
	if now, err := links.Wait(ctx, key); err == nil && now.host(v) != nil && now.UID != n.UID && !now.host(v).Removed() {
		n.UID, n.Log, n.Name, n.Steps, n.Displaced = now.UID, now.Log, now.Name, now.Steps, now.Displaced
	}
}

// PutWait stores the wait note for a wait of duration lasts. The note is kept an extra day, in case the leader is late.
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

// verdictIn is like verdict, but needs only the host's namespace.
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

// putVerdict stores a verdict. A failed write is retried in the background.
func (links *Links) putVerdict(ctx context.Context, host *flow.Step, key join.Key, v linkVerdict) error {
	ctx, cancel := context.WithTimeout(ctx, engine.PublishHorizon)
	defer cancel()
	text := strings.TrimSuffix(string(v.State)+" "+v.Answer, " ")
	return linkNoteError(links.Claims.Room().PutNoteSoon(ctx, host.Channel.Namespace, linkNoteName(key), []byte(text)))
}

// end closes a link permanently. late is the link state from the waiting event, and may be incomplete.
func (links *Links) end(ctx context.Context, host *flow.Step, key join.Key, late flow.LateAnswer, v linkVerdict) error {
	if err := links.putVerdict(ctx, host, key, v); err != nil {
		return err
	}
	var n LinkWait
	n.HostAt(host) // lets requests find the verdict even if the subscription named in the link is gone
	// Keep the event's Steps, so that a redelivery after a crash resolves to the same step.
	n.Steps = cmp.Or(flow.Steps(late.Steps), n.Steps)
	return links.putOver(ctx, key, late.Key, &n)
}

// putOver stores n as an expired wait note. An old-format link would reopen without its note, so that note is kept longer.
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

// LatestDeadline returns a link's current deadline, which may have been extended since the run started waiting.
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

// answerGrace is how long a run waits past its deadline for an answer that was accepted in time but has not reached it yet.
const answerGrace = time.Minute

// Close closes the links of a workflow's run. A verdict that cannot be stored now is stored in the background.
func (links *Links) Close(ctx context.Context, s *flow.Step, keys join.Keys, why LinkState) {
	for key := range keys.All() {
		n, err := links.Wait(ctx, key)
		v, _ := links.verdict(ctx, s, key)
		if v.State == LinkOpen || why == LinkCancelled {
			v = linkVerdict{State: why}
		}
		if err == nil && n != nil && n.Until.IsZero() && v.State == LinkOver { // no 202 yet, so a repeated call may reuse the link
			_ = links.deleteWait(ctx, key)
			continue
		}
		_ = links.end(ctx, s, key, flow.LateAnswer{}, v)
	}
}

// Cancel closes a link as cancelled. written is its key as text; Cancel does nothing if that is not a valid key.
func (links *Links) Cancel(ctx context.Context, s *flow.Step, written string) error {
	key, ok := join.ParseKey(written)
	if !ok {
		return nil
	}
	return links.end(ctx, s, key, flow.LateAnswer{Key: written}, linkVerdict{State: LinkCancelled})
}
