package letters

import (
	"context"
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

func namespaceOf(log string) string {
	namespace, _, _ := strings.Cut(log, "/")
	return namespace
}

// clearInnerFirst clears the chosen letters, and before them the letters of the flows that the chosen runs still need. A run that was
// redriven first would get its inner flow's old failure. A failure that the run has caught is left alone, as the run may have made up for it.
func (st *Store) clearInnerFirst(ctx context.Context, c *clearing, choice LetterChoice, depth int) error {
	fits := func(l *Letter) bool { return choice.Fits == nil || choice.Fits(l) }
	needed, namespaces, err := st.innerCalls(ctx, choice)
	if err != nil {
		return err
	}
	outer := choice
	if len(needed) > 0 && depth < maxNesting {
		isInner := func(l *Letter) bool {
			if l.Event == nil || l.InJoin {
				return false
			}
			of := flow.ContextIn(l.Event)
			return needed[innerCall{namespaceOf(l.Channel), of.Run.Entry, join.KeyOf(of.Caller.Namespace, of.Caller.ID)}]
		}
		inner := LetterChoice{Stored: true, Fits: isInner, Of: func(log string, _ *flow.Subscription) bool {
			channel := st.Tables.Current().ByLog(log)
			return namespaces[namespaceOf(log)] && channel != nil && !channel.Moved
		}}
		if err := st.clearInnerFirst(ctx, c, inner, depth+1); err != nil {
			return err
		}
		outer.Fits = func(l *Letter) bool { return !isInner(l) && fits(l) }
	}
	c.choice = outer
	return st.clear(ctx, c)
}

// innerCalls reads the InnerAttribute of the chosen letters.
func (st *Store) innerCalls(ctx context.Context, c LetterChoice) (calls map[innerCall]bool, namespaces map[string]bool, _ error) {
	calls, namespaces = map[innerCall]bool{}, map[string]bool{}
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
