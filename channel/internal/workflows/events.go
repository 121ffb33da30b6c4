package workflows

import (
	"errors"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// Sort matches a Broker event against the listen filters of workflow s. It returns one join.Part for each key under which a run
// could be waiting for the event.
func (t runTask) Sort(s *flow.Step, e *event.Event, heard time.Time) (parts []join.Part, _ error) {
	if s.Workflow == nil {
		return nil, nil // the workflow was replaced by another kind of object with the same name
	}
	c, err := t.computerFor(toHear, s, e)
	if err != nil {
		return nil, err
	}
	reserved := memoryReservation{of: t.memoryAt(s)}
	defer reserved.release()
	data, err := readData(t.Context(), e, workflow.MaxData, &reserved)
	if errors.Is(err, egress.ErrAnswerTooLarge) {
		return nil, workflow.TooLarge("the event")
	}
	if err == nil {
		defer t.Release()
		_, err = reserved.of.expect(t.Context(), &c, data)
	}
	if err != nil {
		return nil, err
	}
	message, eventMemory := messageOf(e, data), int(reserved.of.data)
	for _, l := range s.Workflow.Listens {
		var f *workflow.Filter
		var names []string
		c.computeLong(func(leave leaveCPU) {
			if f, err = t.rt.filter(s.Channel.Namespace, l.Filter); err != nil {
				return
			}
			names = f.Names(message, time.Now, t.rt.gate, func(p workflow.Pause) bool {
				p.Memory += eventMemory
				reserved.of.pause(t.Context(), leave, p)
				return t.Context().Err() == nil
			})
			reserved.of.fit(eventMemory)
		})
		if err != nil {
			return nil, err
		}
		until := time.Now()
		if f.Correlates() {
			until = until.Add(workflow.EarlyEvent)
		}
		for _, name := range names {
			key, _ := join.ParseKey(name)
			usual, _ := join.ParseKey(names[0])
			parts = append(parts, join.EventPart(key, usual, e.Source, e.ID, heard, until))
		}
	}
	return parts, nil
}

func (runTask) EarlyEvent() time.Duration { return workflow.EarlyEvent }

func parseEvent(effect *workflow.Effect) (*event.Event, error) {
	e, err := event.FromFields([]event.Attribute{{Name: "content-type", Value: event.StructuredContentType}}, effect.Event)
	if err != nil {
		return nil, workflow.ConfigurationError("%v", err)
	}
	if effect.File != nil {
		e.Data = effect.File.Data
	}
	return e, nil
}

func messageOf(e *event.Event, data []byte) workflow.Message {
	attributes := map[string]string{"specversion": e.SpecVersion, "id": e.ID, "source": e.Source, "type": e.Type}
	if e.DataContentType != "" {
		attributes["datacontenttype"] = e.DataContentType
	}
	for _, a := range e.Attributes {
		attributes[a.Name] = a.Value
	}
	return workflow.Message{ContentType: e.DataContentType, Data: data, Attributes: attributes}
}

// eventOf builds the event that a workflow task sends. The event belongs to the same run, but the steps that it reaches get idempotency
// keys of their own. Their answers do not go to a client that waits for the workflow's result.
func (w *activation) eventOf(effect *workflow.Effect) (*event.Event, error) {
	e, err := parseEvent(effect)
	if err == nil && effect.File != nil {
		e.Payload, err = w.files().Payload(effect.File, true)
	}
	if err != nil {
		return nil, err
	}
	if w.Chain().RepliesLeft <= 1 {
		return nil, workflow.LimitError("events have started each other %d times: is there a circle?", engine.MaxReplies)
	}
	if !w.mayStart(effect) {
		return nil, workflow.LimitError("runs of this workflow have started each other with more than %d events: does it start itself twice?", MaxBreadth)
	}
	e.Continue(w.At().Event)
	return flow.RunOf(w.At().Event).Within(w.step.Identity(), effect.Key).On(e), nil
}
