package workflows

import (
	"errors"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/internal/engine/workflow"
)

// Sort returns a part for each filter of the workflow s that wants an event of its Broker.
func (t visit) Sort(s *flow.Step, e *event.Event, heard time.Time) (parts []join.Part, _ error) {
	if s.Workflow == nil {
		return nil, nil // another object has taken its name
	}
	c, err := t.computerFor(toHear, s, e)
	if err != nil {
		return nil, err
	}
	reserved := reservation{of: t.memoryAt(s)}
	defer reserved.release()
	data, err := readData(t.Context(), e, workflow.MaxData, &reserved)
	if errors.Is(err, egress.ErrAnswerTooLarge) {
		return nil, workflow.TooLarge("the event")
	}
	if err == nil {
		defer t.Release()
		_, err = reserved.of.expect(t.Context(), data)
	}
	if err != nil {
		return nil, err
	}
	message := messageOf(e, data)
	for _, l := range s.Workflow.Listens {
		var f *workflow.Filter
		var name string
		c.compute(func() {
			if f, err = t.room.filter(l.Filter); err == nil {
				name = f.Name(message, time.Now, t.room.gate)
			}
		})
		if err != nil {
			return nil, err
		}
		if key, wanted := join.ParseKey(name); wanted {
			until := time.Now()
			if f.Correlates() {
				until = until.Add(workflow.EarlyEvent)
			}
			parts = append(parts, join.PartFor(key, join.EventRole, key, e.Source, e.ID, heard, until))
		}
	}
	return parts, nil
}
