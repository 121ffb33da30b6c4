package flow

import (
	"fmt"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/stream"
)

const (
	// CarryData is a special entry for Channel.Carry. It gives each step a link to the data of the flow's original event, if that
	// data is in the payload store. It cannot clash with an attribute, because CloudEvents reserves the name.
	CarryData = "data"
	// OriginAttribute holds the link to the data of the flow's original event.
	OriginAttribute = "origindataref"
	// MaxCarry limits the number of names in Channel.Carry, and maxCarriedName the length of each.
	MaxCarry       = 12
	maxCarriedName = 32
)

// notCarried are the attributes that describe one event or its data, and would be wrong on another.
var notCarried = []string{
	"specversion", "id", "source", "type", "time", "datacontenttype", "datacontentencoding", "dataschema", "schemaurl",
	"dataref", OriginAttribute, "deliverat", "deliverafter",
}

// CheckCarry returns an error if the given name is not allowed in Channel.Carry.
func CheckCarry(name string) error {
	switch {
	case name == CarryData:
		return nil
	case slices.Contains(notCarried, name):
		return fmt.Errorf("%s belongs to a single event: want subject, an extension attribute, or data", name)
	case event.ValidName(name) != nil || len(name) > maxCarriedName:
		return fmt.Errorf("want the name of an attribute, of up to %d lower-case letters a-z and digits, got %.40q", maxCarriedName, name)
	}
	return nil
}

// Entrance reports whether c is where events enter a flow, as opposed to a channel between two steps.
func (c *Channel) Entrance() bool {
	return !slices.ContainsFunc(c.Subscriptions, func(s *Subscription) bool {
		return s.Part.Parallel && !s.Part.Filter || !s.Part.Parallel && s.Part.Number > 0
	})
}

// Deduplicates reports whether c drops duplicate events. Only a flow's entry channel does. Inner channels inherit the Deduplicate
// setting from the channel template but ignore it, because their event ids are chosen by steps.
func (c *Channel) Deduplicates() bool { return c.Deduplicate > 0 && c.Entrance() }

// CarriesData reports whether each step also gets a URL for downloading the data of the flow's original event.
func (c *Channel) CarriesData() bool {
	if c.Carry == "" {
		return false
	}
	for name := range strings.SplitSeq(c.Carry, ",") {
		if name == CarryData {
			return true
		}
	}
	return false
}

const keyAttributes = "partitionkey," + stream.BinaryKeyAttribute

// Carried lists the attributes that an answer inherits from its step's input, separated by commas. An Ordered channel adds the key to
// Carry, or the order would end at the first step that does not copy the key.
func (c *Channel) Carried() string {
	switch {
	case !c.Ordered:
		return c.Carry
	case c.Carry == "":
		return keyAttributes
	}
	return c.Carry + "," + keyAttributes
}

// CarriedInPods lists the attributes that a sidecar must copy from each step's input to its answer, separated by commas.
func (c *Channel) CarriedInPods() string {
	if c.CarriesData() {
		return c.Carried() + "," + OriginAttribute
	}
	return c.Carried()
}
