package channel

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/flow"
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
// A link with neither is over. Links of release c0a5202b have no wait note, nor has a link that was handed out while the
// store was away: those are open unless a note says otherwise. Their keys are written in lower case, and all others in
// upper case, which that release reads as well.

// needsWaitNote reports whether a link is over without a wait note. key is as in the link.
func needsWaitNote(key string) bool { return key != strings.ToLower(key) }

// waitNote describes the wait behind a link.
type waitNote struct {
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
	// Mailbox is the key of the mailbox, if a workflow's run waits.
	Mailbox string `json:"mailbox,omitempty"`
	// Task and Within are the name and the AnswersWithin of the task or step, which an edit may remove.
	Task   string        `json:"task,omitempty"`
	Within time.Duration `json:"within,omitempty"`
}

// placeAt makes s the host of the wait.
func (n *waitNote) placeAt(s *flow.Step) {
	n.moveTo(s, s.Steps())
}

// moveTo makes host the host of the wait, at which steps lead to its step.
func (n *waitNote) moveTo(host *flow.Step, steps flow.Steps) {
	n.UID, n.Log, n.Name, n.Steps, n.Displaced = host.UID, host.Channel.LogName(), host.Name, steps, steps != host.Steps()
}

// host returns the step whose journal has the wait, or is about to get it back. It is nil while the flow is away.
func (n *waitNote) host(v *View) *flow.Step {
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
func (n *waitNote) namespace() string {
	namespace, _, _ := strings.Cut(n.Log, "/")
	return namespace
}

// isOver reports whether the wait's time is up.
func (n *waitNote) isOver() bool { return n != nil && !n.Until.IsZero() && time.Now().After(n.Until) }

// linkVerdict is the end of a link. The zero value: it has none yet.
type linkVerdict struct {
	state LinkState
	// answer is the Subject of the part that counts; "" if an older release has written the note.
	answer string
}

// linkUnused is LinkOver for a step that has not said 202, and may be called again. Only verdicts have it.
const linkUnused LinkState = "unused"

// linkNotes reads and writes the notes of links. Each call takes publishHorizon at most.
type linkNotes struct{ room *claimcheck.Checkroom }

func (d *Dispatcher) linkNotes() linkNotes { return linkNotes{d.Claims.Room()} }

func linkNoteName(key join.Key) string { return "late-" + key.String() }

// wait returns the wait note of a link, or nil.
func (l linkNotes) wait(ctx context.Context, key join.Key) (*waitNote, error) {
	ctx, cancel := context.WithTimeout(ctx, publishHorizon)
	defer cancel()
	text, err := l.room.GlobalNote(ctx, linkNoteName(key))
	if errors.Is(err, claimcheck.ErrNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, noteError(err)
	}
	n := new(waitNote)
	return n, json.Unmarshal(text, n)
}

// followMove gives n the host that the stored note has: an early answer may have left a removed host while the step was called.
func (l linkNotes) followMove(ctx context.Context, key join.Key, n *waitNote, v *View) {
	// Without the store the event goes to the former host, whose leader hands it on.
	if now, err := l.wait(ctx, key); err == nil && now.host(v) != nil && now.UID != n.UID && !now.host(v).Removed() {
		n.UID, n.Log, n.Name, n.Steps, n.Displaced = now.UID, now.Log, now.Name, now.Steps, now.Displaced
	}
}

// putWait stores a wait note for a wait that lasts so long. It stays a day longer, as the leader may be late.
func (l linkNotes) putWait(ctx context.Context, key join.Key, n *waitNote, lasts time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, publishHorizon)
	defer cancel()
	text, err := json.Marshal(n)
	if err != nil {
		return err
	}
	return noteError(l.room.PutGlobalNote(ctx, linkNoteName(key), text, max(lasts, 0)+claimcheck.NoteTTL))
}

func (l linkNotes) deleteWait(ctx context.Context, key join.Key) error {
	ctx, cancel := context.WithTimeout(ctx, publishHorizon)
	defer cancel()
	return noteError(l.room.DeleteGlobalNote(ctx, linkNoteName(key)))
}

func (l linkNotes) verdict(ctx context.Context, host *flow.Step, key join.Key) (linkVerdict, error) {
	return l.verdictIn(ctx, host.Channel.Namespace, key)
}

func (l linkNotes) verdictIn(ctx context.Context, namespace string, key join.Key) (linkVerdict, error) {
	ctx, cancel := context.WithTimeout(ctx, publishHorizon)
	defer cancel()
	text, err := l.room.Note(ctx, namespace, linkNoteName(key))
	if errors.Is(err, claimcheck.ErrNotFound) {
		err = nil
	}
	state, answer, _ := strings.Cut(string(text), " ")
	return linkVerdict{LinkState(state), answer}, noteError(err)
}

func (l linkNotes) putVerdict(ctx context.Context, host *flow.Step, key join.Key, v linkVerdict) error {
	ctx, cancel := context.WithTimeout(ctx, publishHorizon)
	defer cancel()
	text := strings.TrimSuffix(string(v.state)+" "+v.answer, " ")
	return noteError(l.room.PutNoteSoon(ctx, host.Channel.Namespace, linkNoteName(key), []byte(text)))
}

// end closes a link for good. late is as its event has it, as far as that is known.
func (l linkNotes) end(ctx context.Context, host *flow.Step, key join.Key, late flow.LateAnswer, v linkVerdict) error {
	if err := l.putVerdict(ctx, host, key, v); err != nil {
		return err
	}
	var n waitNote
	n.placeAt(host) // it leads to the verdict if the link's own subscription is gone
	// After a crash the event may come again, and has to find the same step from this host.
	n.Steps = cmp.Or(flow.Steps(late.Steps), n.Steps)
	return l.putOver(ctx, key, late.Key, &n)
}

// putOver stores n as the note of a wait that is over, for as long as the link would be open without it.
func (l linkNotes) putOver(ctx context.Context, key join.Key, written string, n *waitNote) error {
	if n.Until = time.Unix(0, 0); written == "" || needsWaitNote(written) {
		return l.putWait(ctx, key, n, 0)
	}
	return l.putWait(ctx, key, n, join.MaxWithin)
}

func noteError(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w: %w", ErrLinkUnknown, err)
}
