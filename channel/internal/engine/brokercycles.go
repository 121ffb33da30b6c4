package engine

import (
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/flow"
)

// This file notices Triggers whose steps answer each other without end.

const (
	// cycleNoteDepth is how often an event has gone back to its Broker when the Triggers that answer it are first
	// noted as a circle. cycleReportDepth is when the circle is reported: by then all of its Triggers are noted.
	cycleNoteDepth   = 32
	cycleReportDepth = 64
	// cycleForgetAfter is how long after its last answer a circle is forgotten. If it begins again, it is reported
	// again.
	cycleForgetAfter = 10 * time.Minute
	// cycleShowFor is how long after its last answer CircleOf and Circles still name a circle.
	cycleShowFor = time.Minute
	// maxCycleTriggers limits how many Triggers of a circle are named.
	maxCycleTriggers = 32
)

// cycleFinder finds the Triggers that answer each other in a circle. Its zero value is ready for use.
type cycleFinder struct {
	mu sync.Mutex
	of map[string]*cycle // by the log of the Broker
}

type cycle struct {
	triggers []string // "namespace/name", sorted
	answers  int
	last     time.Time
	told     bool
}

// cycleBroker returns the log of the Broker that the answers of s go to: s is a Trigger's, or the last
// step of a Sequence that a Trigger leads to.
func cycleBroker(s *flow.Step) string {
	if of := s.Channel.Trigger; of != nil {
		return of.Broker
	}
	return s.Reply.Channel
}

// noteAnswer notes that the Trigger of s answers an event which has gone back to its Broker went times. It
// returns the names of the circle's Triggers when the circle is to be reported, else nil.
func (c *cycleFinder) noteAnswer(s *flow.Step, went int) (news []string) {
	if went < cycleNoteDepth {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	broker, now := cycleBroker(s), time.Now()
	of := c.of[broker]
	if of == nil || now.Sub(of.last) > cycleForgetAfter {
		if c.of == nil {
			c.of = make(map[string]*cycle)
		}
		of = new(cycle)
		c.of[broker] = of
	}
	of.last = now
	of.answers++ // an event from outside may come with few answers left
	if i, known := slices.BinarySearch(of.triggers, s.FullName()); !known && len(of.triggers) < maxCycleTriggers {
		of.triggers = slices.Insert(of.triggers, i, s.FullName())
	}
	if of.told || went < cycleReportDepth || of.answers < cycleReportDepth-cycleNoteDepth {
		return nil
	}
	of.told = true
	return slices.Clone(of.triggers)
}

// refusal returns why an answer of s does not go back to its Broker any more.
func (c *cycleFinder) refusal(s *flow.Step) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	text := "Triggers answer each other in a circle"
	if of := c.of[cycleBroker(s)]; of != nil {
		text += ": " + strings.Join(of.triggers, ", ")
	}
	return errors.New(text + "; the event went back to their Broker as often as it may")
}

// CircleOf returns the Triggers that answer each other in a circle just now, if s is one of them, else "".
func (eng *Engine) CircleOf(s *flow.Subscription) string {
	c := &eng.cycles
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, one := range c.of {
		if one.running() && slices.Contains(one.triggers, s.FullName()) {
			return strings.Join(one.triggers, ", ")
		}
	}
	return ""
}

// Circles returns the Triggers that answer each other in a circle just now, by the log of their Broker.
func (eng *Engine) Circles() map[string][]string {
	c := &eng.cycles
	c.mu.Lock()
	defer c.mu.Unlock()
	all := make(map[string][]string)
	for broker, one := range c.of {
		if one.running() {
			all[broker] = slices.Clone(one.triggers)
		}
	}
	return all
}

func (c *cycle) running() bool { return c.told && time.Since(c.last) < cycleShowFor }
