package waits

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/internal/base/notation"
)

// Offer is the link of one attempt.
type Offer struct {
	Key  join.Key
	Wait LinkWait
	// Settled: the event has come twice, and its first copy has begun the wait or ended it.
	Settled bool
}

// Offer opens a link before it is handed out, unless a copy of its event has. It completes l.
func (links *Links) Offer(ctx context.Context, view *flow.View, s *flow.Step, l *Offer, within time.Duration) error {
	earlier, err := links.Wait(ctx, l.Key)
	if err != nil {
		return err
	}
	v, err := links.Verdict(ctx, s, l.Key)
	if err == nil && v.State == LinkUnused { // the step is called again, as after a crash, and may say 202 this time
		v = LinkVerdict{}
		err = links.PutVerdict(ctx, s, l.Key, v)
	}
	// After an edit, an earlier answer or copy of the event is still in the journal of the step's former subscription.
	if host := earlier.Host(view); host != nil && (!host.Removed() || v.State != LinkOpen) {
		l.Wait = *earlier
	}
	if l.Settled = v.State != LinkOpen || !l.Wait.Until.IsZero(); err != nil || l.Settled {
		return err
	}
	return links.PutWait(ctx, l.Key, &l.Wait, within)
}

// IsPromise reports whether a step that answers late has said that its answer will come.
func IsPromise(res *egress.Result) bool { return res.Err == nil && res.Status == http.StatusAccepted }

// TermFields are the headers of a 202 in which a step sets the terms of its link: see ReadTerms.
var TermFields = []string{"sidestep-answer-within", "sidestep-answer-choices", "sidestep-answer-text"}

// ReadTerms reads the terms that the step s has set in its 202, and returns how long the wait lasts. Choices that cannot be read
// are an error, as the link would take any answer.
func (links *Links) ReadTerms(s *flow.Step, most time.Duration, res *egress.Result, n *LinkWait) (within time.Duration, err error) {
	var fields [3]string
	copy(fields[:], res.Fields)
	if within = most; fields[0] != "" {
		if promised, err := notation.ParseDuration(fields[0]); err == nil && promised > 0 {
			within = min(within, promised)
		} else if links.Logger.MayWarn(s.UID) {
			links.Logger.Warn("a step's Sidestep-Answer-Within cannot be read, so its events wait for as long as its annotation says: want a time such as 90s, 2h or 3d",
				"subscription", s.FullName(), "step", s.StepName(), "value", fmt.Sprintf("%.64s", fields[0]))
		}
	}
	if n.Choices, err = notation.ParseChoices(fields[1]); err != nil {
		return 0, fmt.Errorf("%w: Sidestep-Answer-Choices: %w", egress.ErrReply, err)
	}
	if n.Text, err = url.PathUnescape(fields[2]); err != nil {
		n.Text = fields[2] // as in "10% off"
	}
	n.Text = strings.ToValidUTF8(n.Text[:min(len(n.Text), maxLinkText)], "")
	return within, nil
}
