// Package circle notices Triggers whose steps answer each other without end.
package circle

import (
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/flow"
)

const (
	// circleFrom is how often an event has gone back to its Broker when the Triggers that answer it are first
	// noted as a circle. circleTold is when the circle is reported: by then all of its Triggers are noted.
	circleFrom = 32
	circleTold = 64
	// circleQuiet is how long after its last answer a circle is forgotten. If it begins again, it is reported
	// again.
	circleQuiet = 10 * time.Minute
	// circleShown is how long after its last answer Of and All still name a circle.
	circleShown = time.Minute
	// maxCircle limits how many Triggers of a circle are named.
	maxCircle = 32
)

// Finder finds the Triggers that answer each other in a circle. Its zero value is ready for use.
type Finder struct {
	mu sync.Mutex
	of map[string]*circle // by the log of the Broker
}

type circle struct {
	triggers []string // "namespace/name", sorted
	answers  int
	last     time.Time
	told     bool
}

// Broker returns the log of the Broker that the answers of s go to: s is a Trigger's, or the last
// step of a Sequence that a Trigger leads to.
func Broker(s *flow.Step) string {
	if of := s.Channel.Trigger; of != nil {
		return of.Broker
	}
	return s.Reply.Channel
}

// Answered notes that the Trigger of s answers an event which has gone back to its Broker went times. It
// returns the names of the circle's Triggers when the circle is to be reported, else nil.
func (c *Finder) Answered(s *flow.Step, went int) (news []string) {
	if went < circleFrom {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	broker, now := Broker(s), time.Now()
	of := c.of[broker]
	if of == nil || now.Sub(of.last) > circleQuiet {
		if c.of == nil {
			c.of = make(map[string]*circle)
		}
		of = new(circle)
		c.of[broker] = of
	}
	of.last = now
	of.answers++ // an event from outside may come with few answers left
	if i, known := slices.BinarySearch(of.triggers, s.FullName()); !known && len(of.triggers) < maxCircle {
		of.triggers = slices.Insert(of.triggers, i, s.FullName())
	}
	if of.told || went < circleTold || of.answers < circleTold-circleFrom {
		return nil
	}
	of.told = true
	return slices.Clone(of.triggers)
}

// Err returns why an answer of s does not go back to its Broker any more.
func (c *Finder) Err(s *flow.Step) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	text := "Triggers answer each other in a circle"
	if of := c.of[Broker(s)]; of != nil {
		text += ": " + strings.Join(of.triggers, ", ")
	}
	return errors.New(text + "; the event went back to their Broker as often as it may")
}

// Of returns the Triggers that answer each other in a circle just now, if s is one of them, else "".
func (c *Finder) Of(s *flow.Subscription) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, one := range c.of {
		if one.running() && slices.Contains(one.triggers, s.FullName()) {
			return strings.Join(one.triggers, ", ")
		}
	}
	return ""
}

// All returns the Triggers that answer each other in a circle just now, by the log of their Broker.
func (c *Finder) All() map[string][]string {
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

func (c *circle) running() bool { return c.told && time.Since(c.last) < circleShown }
