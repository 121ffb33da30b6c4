package letters

import (
	"context"
	"fmt"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/records"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/join"
)

// InnerAttribute lists, in a workflow run's dead letter, the calls whose answers the run still needs, as join.Keys. It needs no signature,
// because it selects only letters that the same accepted event has caused in the same namespace.
const InnerAttribute = "sidestepinner"

// maxNesting is how deeply workflows can call each other.
const maxNesting = 255

// innerCall identifies a workflow run's call of another flow.
type innerCall struct {
	namespace, entry string
	key              join.Key
}

// neededCalls holds the calls whose answers dead runs still need.
type neededCalls map[innerCall]bool

func (n neededCalls) has(l *Letter) bool {
	if l.Event == nil || l.InJoin {
		return false
	}
	of := flow.ContextIn(l.Event)
	return n[innerCall{namespaceOf(l.Channel), of.Run.Entry, join.KeyOf(of.Caller.Namespace, of.Caller.ID)}]
}

func (n neededCalls) lacks(l *Letter) bool { return !n.has(l) }

func namespaceOf(log string) string {
	namespace, _, _ := strings.Cut(log, "/")
	return namespace
}

// clearInnerFirst clears the chosen letters, and before them the letters of the flows that the chosen runs still need. A run that was
// redriven first would get its inner flow's old failure. A failure that the run has caught is left alone, as the run may have made up for it.
func (st *Store) clearInnerFirst(ctx context.Context, c *clearing, choice LetterChoice, depth int) error {
	needed, namespaces, err := st.innerCalls(ctx, choice)
	if err != nil {
		return err
	}
	if len(needed) > 0 && depth < maxNesting {
		if err := st.clearInnerFirst(ctx, c, st.lettersIn(namespaces).and(needed.has), depth+1); err != nil {
			return err
		}
		choice = choice.and(needed.lacks)
	}
	c.choice = choice
	return st.clear(ctx, c)
}

// dropWithInner drops the chosen letters that no dead run needs, and then reports the chosen letters that are still needed.
func (st *Store) dropWithInner(ctx context.Context, choice LetterChoice, c *clearing) error {
	logs, err := st.letterLogs(ctx, &choice)
	if err != nil {
		return err
	}
	namespaces := map[string]bool{}
	for _, l := range logs {
		namespaces[namespaceOf(l.channel)] = true
	}
	needed, _, err := st.innerCalls(ctx, st.lettersIn(namespaces))
	if err != nil {
		return err
	}
	if len(needed) == 0 {
		c.choice = choice
		return st.clear(ctx, c)
	}
	if err := st.clearInnerFirst(ctx, c, choice.and(needed.lacks), 0); err != nil || choice.Limit > 0 && c.progress.at.Done > 0 {
		return err
	}
	c.choice = choice.and(needed.has)
	drop := c.act
	c.act = func(moving context.Context, l *letterLog, rec *backend.Delivery, letter *Letter) error {
		if l.step != nil { // otherwise the flow is gone, and can give no answer
			return fmt.Errorf("%w, as the dead run %q needs its answer: drop or redrive that run, which covers this letter", errStays, flow.RunOf(letter.Event).ID)
		}
		return drop(moving, l, rec, letter)
	}
	return st.clear(ctx, c)
}

// lettersIn chooses the letters of all flows in the given namespaces.
func (st *Store) lettersIn(namespaces map[string]bool) LetterChoice {
	return LetterChoice{Stored: true, Of: func(log string, _ *flow.Subscription) bool {
		channel := st.Tables.Current().ByLog(log)
		return namespaces[namespaceOf(log)] && channel != nil && !channel.Moved
	}}
}

// and narrows c to the letters that also pass the given test.
func (c LetterChoice) and(test func(*Letter) bool) LetterChoice {
	fits := c.Fits
	c.Fits = func(l *Letter) bool { return test(l) && (fits == nil || fits(l)) }
	return c
}

// innerCalls reads the InnerAttribute of the chosen letters.
func (st *Store) innerCalls(ctx context.Context, c LetterChoice) (calls neededCalls, namespaces map[string]bool, _ error) {
	calls, namespaces = neededCalls{}, map[string]bool{}
	logs, err := st.letterLogs(ctx, &c)
	chosen := 0
	for _, l := range logs {
		if l.step == nil || l.step.Workflow == nil {
			continue
		}
		for rec, err := range records.All(ctx, st.Backend, l.name, backend.Position{}) {
			if err != nil || c.Limit > 0 && chosen == c.Limit {
				return calls, namespaces, err
			}
			letter := st.letterOf(rec, &l)
			if letter.Event == nil || !l.has(&c, &letter) {
				continue
			}
			chosen++
			if letter.Answered {
				continue
			}
			namespace, entry := namespaceOf(l.channel), strings.Clone(flow.RunOf(letter.Event).Entry)
			for key := range join.Keys(letter.Event.Get(InnerAttribute)).All() {
				calls[innerCall{namespace, entry, key}], namespaces[namespace] = true, true
			}
		}
	}
	return calls, namespaces, err
}
