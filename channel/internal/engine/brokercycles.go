package engine

import (
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/flow"
)

// This file detects reply loops: Triggers whose answers trigger each other endlessly.

const (
	// These depths count how often an event has returned to its Broker. From cycleNoteDepth on, we collect the names of the Triggers that
	// answer the event. At cycleReportDepth, we report those Triggers as a loop.
	cycleNoteDepth   = 32
	cycleReportDepth = 64
	// cycleForgetAfter is how long an idle loop is remembered. A loop that resumes after that is reported again.
	cycleForgetAfter = 10 * time.Minute
	// cycleShowFor is how long CircleOf and Circles keep listing a loop after its last answer.
	cycleShowFor = time.Minute
	// maxCycleTriggers limits the number of Trigger names recorded per loop.
	maxCycleTriggers = 32
)

// cycleFinder detects reply loops among Triggers. Its zero value is ready for use.
type cycleFinder struct {
	mu sync.Mutex
	of map[string]*cycle // keyed by the Broker's log name
}

type cycle struct {
	triggers []string // "namespace/name", sorted
	answers  int
	last     time.Time
	reported bool
}

// cycleBroker returns the log of the Broker to which s replies. s is a Trigger's subscriber, or the last step of a Trigger's Sequence.
func cycleBroker(s *flow.Step) string {
	if of := s.Channel.Trigger; of != nil {
		return of.Broker
	}
	return s.Reply.Channel
}

// noteAnswer records that s answered an event that has already returned to its Broker "depth" times. If this reveals a reply loop that has
// not been reported yet, it returns the names of the loop's Triggers.
func (c *cycleFinder) noteAnswer(s *flow.Step, depth int) (news []string) {
	if depth < cycleNoteDepth {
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
	// Count the answers too. A high depth alone does not prove a loop, because a sender can fake it by posting an event with a low
	// TTL.
	of.answers++
	if i, known := slices.BinarySearch(of.triggers, s.FullName()); !known && len(of.triggers) < maxCycleTriggers {
		of.triggers = slices.Insert(of.triggers, i, s.FullName())
	}
	if of.reported || depth < cycleReportDepth || of.answers < cycleReportDepth-cycleNoteDepth {
		return nil
	}
	of.reported = true
	return slices.Clone(of.triggers)
}

// refusal returns the error for an answer of s that has returned to its Broker too many times.
func (c *cycleFinder) refusal(s *flow.Step) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	text := "Triggers answer each other in a circle"
	if of := c.of[cycleBroker(s)]; of != nil {
		text += ": " + strings.Join(of.triggers, ", ")
	}
	return errors.New(text + "; the event went back to their Broker as often as it may")
}

// CircleOf returns the comma-separated names of the Triggers that currently form a reply loop with s, or "" if there is no loop.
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

// Circles returns the Triggers that currently form reply loops, keyed by their Broker's log name.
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

func (c *cycle) running() bool { return c.reported && time.Since(c.last) < cycleShowFor }
