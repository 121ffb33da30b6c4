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
//	      |------------+----------------+-------------------------|   wait note: the wait's step, deadline and choices
//	                                    |-------------------------|   verdict: which answer counts
//
// If nothing is stored for a link, it is closed. The exception is a link from an older release, which counts as open. Those releases issued
// links without storing anything: always in stored format 3, and during store outages in format 4.
//
// The key in the URL tells them apart. Old keys are lower case. New keys are upper case, which older releases can also parse.

// needsWaitNote reports whether a callback URL is valid only while its LinkWait is stored. That holds for all URLs except those from older
// releases, whose keys are lower case.
func needsWaitNote(key string) bool { return key != strings.ToLower(key) }

// LinkWait records where and until when an event waits for a late answer. It is kept in the payload store, as the link's "wait note".
type LinkWait struct {
	// UID, Log and Name identify the subscription whose journal holds the wait. Log and Name stay valid if the flow is recreated.
	UID  string `json:"uid,omitempty"`
	Log  string `json:"log,omitempty"`
	Name string `json:"name,omitempty"`
	// Steps lists the flow's steps as they were, so that the waiting step can be found after the flow has changed.
	Steps flow.Steps `json:"steps,omitempty"`
	// Displaced means that an edit removed the step that was called, so the event now waits at another step. See flow.Step.Home.
	Displaced bool `json:"displaced,omitempty"`
	// Until is the wait's deadline. It is zero until the step responds with 202.
	Until   time.Time `json:"until,omitzero"`
	Choices []string  `json:"choices,omitempty"`
	Text    string    `json:"text,omitempty"`
	// Entry is our internal ID of the run. Promised is when the step responded with 202. Older releases leave both empty.
	Entry    string    `json:"entry,omitempty"`
	Promised time.Time `json:"promised,omitzero"`
	// Mailbox is the journal key under which a workflow run waits. It is empty if an ordinary step's event waits.
	Mailbox string `json:"mailbox,omitempty"`
	// Caller is set if the run waits for a flow that it has called. Older releases leave it empty.
	Caller flow.Caller `json:"caller,omitzero"`
	// Task and Within are the name and answer timeout of the waiting task or step. They are copied here in case an edit removes
	// that task or step.
	Task   string        `json:"task,omitempty"`
	Within time.Duration `json:"within,omitempty"`
}

// HostAt records that the wait is stored in the journal of step s.
func (n *LinkWait) HostAt(s *flow.Step) {
	n.moveTo(s, s.Steps())
}

// moveTo records that the wait is stored in the journal of the given step, and sets n.Steps to the given list.
func (n *LinkWait) moveTo(host *flow.Step, steps flow.Steps) {
	n.UID, n.Log, n.Name, n.Steps, n.Displaced = host.UID, host.Channel.LogName(), host.Name, steps, steps != host.Steps()
}

// host returns the step to which answers for this wait must be sent. It returns nil if n is nil or the flow is missing from v.
func (n *LinkWait) host(v *flow.View) *flow.Step {
	if n == nil {
		return nil
	}
	// Look up the step by UID, but ignore a paused step with a different log. That is only a placeholder, which keeps the events of a flow
	// that was deleted on Kubernetes.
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

func (n *LinkWait) namespace() string {
	namespace, _, _ := strings.Cut(n.Log, "/")
	return namespace
}

func (n *LinkWait) isOver() bool { return n != nil && !n.Until.IsZero() && time.Now().After(n.Until) }

// linkVerdict records how a link was closed. The zero value means that it is still open.
type linkVerdict struct {
	State LinkState
	// Answer is the ID (Part.Subject) of the answer that came first, or "" if an older release closed the link.
	Answer string
}

// linkUnused is the stored state of a link that was closed before its step returned 202. Calling the step again reopens such a link.
const linkUnused LinkState = "unused"

func linkNoteName(key join.Key) string { return "late-" + key.String() }

// Wait loads the LinkWait of a link from the payload store. It returns nil if there is none.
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

// followMove points n at the step that now stores the wait. A change to the flow may have moved the wait during the step's call.
func (links *Links) followMove(ctx context.Context, key join.Key, n *LinkWait, v *flow.View) {
	// A failed lookup is harmless: the event goes to the step that stored the wait before, and that step forwards it.
	if now, err := links.Wait(ctx, key); err == nil && now.host(v) != nil && now.UID != n.UID && !now.host(v).Removed() {
		n.UID, n.Log, n.Name, n.Steps, n.Displaced = now.UID, now.Log, now.Name, now.Steps, now.Displaced
	}
}

// PutWait stores n. The given duration is the longest that the wait may take. n is kept a day longer, in case the wait ends late.
func (links *Links) PutWait(ctx context.Context, key join.Key, n *LinkWait, lasts time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, engine.PublishHorizon)
	defer cancel()
	text, err := json.Marshal(n)
	if err != nil {
		return err
	}
	return linkNoteError(links.Claims.Room().PutGlobalNote(ctx, linkNoteName(key), text, max(lasts, 0)+claimcheck.NoteTTL))
}

func (links *Links) deleteWait(ctx context.Context, key join.Key) error {
	ctx, cancel := context.WithTimeout(ctx, engine.PublishHorizon)
	defer cancel()
	return linkNoteError(links.Claims.Room().DeleteGlobalNote(ctx, linkNoteName(key)))
}

// verdict loads the record of how a link was closed. Pass the step that stores the link's wait.
func (links *Links) verdict(ctx context.Context, host *flow.Step, key join.Key) (linkVerdict, error) {
	return links.verdictIn(ctx, host.Channel.Namespace, key)
}

// verdictIn loads the record of how a link in the given namespace was closed. It returns the zero value if there is none.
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

// putVerdict records how a link was closed. A failed write is retried in the background.
func (links *Links) putVerdict(ctx context.Context, host *flow.Step, key join.Key, v linkVerdict) error {
	ctx, cancel := context.WithTimeout(ctx, engine.PublishHorizon)
	defer cancel()
	text := strings.TrimSuffix(string(v.State)+" "+v.Answer, " ")
	return linkNoteError(links.Claims.Room().PutNoteSoon(ctx, host.Channel.Namespace, linkNoteName(key), []byte(text)))
}

// end closes a callback URL permanently, and stores v as the reason. Pass as much of the waiting event's Context.Late as is known, which
// may be nothing.
func (links *Links) end(ctx context.Context, host *flow.Step, key join.Key, late flow.LateAnswer, v linkVerdict) error {
	if err := links.putVerdict(ctx, host, key, v); err != nil {
		return err
	}
	var n LinkWait
	n.HostAt(host) // record the step, so that requests can find the verdict even if the subscription named in the link is gone
	// The flow may have been edited during the wait. Store the event's own list of steps rather than the current one, so that a redelivered
	// copy still goes to the same step.
	n.Steps = cmp.Or(flow.Steps(late.Steps), n.Steps)
	return links.putOver(ctx, key, late.Key, &n)
}

// putOver closes a callback URL, by storing n with a deadline in the past. "written" is the key as it appears in the URL, or "".
func (links *Links) putOver(ctx context.Context, key join.Key, written string, n *LinkWait) error {
	if n.Until = time.Unix(0, 0); written == "" || needsWaitNote(written) {
		return links.PutWait(ctx, key, n, 0)
	}
	// A URL from an older release would count as open again once n expires, so keep n for the longest possible wait.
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

// Close closes the answer links of a workflow run. Failed writes are retried in the background.
func (links *Links) Close(ctx context.Context, s *flow.Step, keys join.Keys, why LinkState) {
	for key := range keys.All() {
		n, err := links.Wait(ctx, key)
		v, _ := links.verdict(ctx, s, key)
		if v.State == LinkOpen || why == LinkCancelled {
			v = linkVerdict{State: why}
		}
		// The step never responded with 202, so the link was never used. Just delete its state. Marking it as closed would keep a retry of
		// the call from using the same link.
		if err == nil && n != nil && n.Until.IsZero() && v.State == LinkOver {
			_ = links.deleteWait(ctx, key)
			continue
		}
		_ = links.end(ctx, s, key, flow.LateAnswer{}, v)
	}
}

// Cancel closes a link as cancelled, given the link's key as text. It does nothing if the text is not a valid key.
func (links *Links) Cancel(ctx context.Context, s *flow.Step, written string) error {
	key, ok := join.ParseKey(written)
	if !ok {
		return nil
	}
	return links.end(ctx, s, key, flow.LateAnswer{Key: written}, linkVerdict{State: LinkCancelled})
}
