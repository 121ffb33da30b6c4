package adminapi

import (
	"fmt"
	"math"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/notation"
	"github.com/sidestep-dev/sidestep/sequence"
)

// Choice says which flows, steps or dead letters are meant. Every field that is set must match.
// Names of a flow, channel or subscription are "namespace/name"; without a slash they are in
// Namespace, or where that is "" in any.
type Choice struct {
	Namespace    string
	Flow         string
	Channel      string
	Subscription string

	// These choose among dead letters. Reason is a cause (see Causes), or a part of the reason in
	// words, in capital or small letters. ID, Source and Type are the event's; the first two may be its sender's.
	Reason, ID, Source, Type string
	// Entry is that of a Run, and is refused where something else is meant.
	Entry string
	// Run tells a run in history from the others with its id, and is refused where something else is meant.
	Run string
	// Task is one of the Tasks of a Run, and is refused where something else is meant.
	Task string
	// OlderThan is how long ago it was given up, at least.
	OlderThan time.Duration
	// Limit is the most that are meant, the oldest first. 0: DefaultLimit where they are listed,
	// or else all.
	Limit int
	// After is the Cursor of a dead letter: only the letters behind it are listed. Actions refuse it.
	After string

	// All must be set for an action on everything.
	All bool

	// NewestDefinition has a redrive give the runs of workflows the definition that these have now. All else refuses it.
	NewestDefinition bool
	// Renames are for such a redrive, and for a migration.
	Renames Renames
	// SkipRemoved has a redrive send on the events whose step was removed, without that step. All else refuses it.
	SkipRemoved bool

	// NamesOnly has flows listed at once, without the numbers that the broker has to be asked for:
	// waiting events and dead letters.
	NamesOnly bool

	// DataBytes is the most data that is shown of a dead letter, where data is asked for. 0:
	// MaxDataBytes; more than that is shown of one alone.
	DataBytes int

	// Events chooses among events that are remembered, and is refused where something else is meant.
	Events EventChoice
}

// Limits on lists of dead letters, which the listing process holds in memory.
const (
	DefaultLimit      = 100
	MaxListed         = 1000
	MaxListedWithData = 100
)

const (
	namesOnly = "names-only"
	dataBytes = "data-bytes"
	after     = "after"
	newest    = "newest"

	skipRemoved = "skip-removed"
)

// Rates of a redrive, in events a second.
const (
	DefaultRate = 100.0
	Unlimited   = -1.0
)

// names returns the parameters that say which flow, channel or subscription is meant.
func (c *Choice) names() []*string { return []*string{&c.Flow, &c.Channel, &c.Subscription} }

// texts returns the parameters that are taken as they are.
func (c *Choice) texts() map[string]*string {
	return map[string]*string{
		"namespace": &c.Namespace, "flow": &c.Flow, "channel": &c.Channel, "subscription": &c.Subscription,
		"reason": &c.Reason, "id": &c.ID, "source": &c.Source, "type": &c.Type,
	}
}

// Query encodes the choice as the routes take it.
func (c Choice) Query() url.Values {
	q := make(url.Values)
	for name, text := range c.texts() {
		if *text != "" {
			q.Set(name, *text)
		}
	}
	if c.OlderThan != 0 {
		q.Set("older-than", c.OlderThan.String())
	}
	if c.Limit != 0 {
		q.Set("limit", strconv.Itoa(c.Limit))
	}
	if c.All {
		q.Set("all", "true")
	}
	if c.NewestDefinition {
		q.Set(newest, "true")
	}
	if c.SkipRemoved {
		q.Set(skipRemoved, "true")
	}
	if c.Renames != "" {
		q.Set(renameParameter, string(c.Renames))
	}
	if c.NamesOnly {
		q.Set(namesOnly, "true")
	}
	if c.DataBytes != 0 {
		q.Set(dataBytes, strconv.Itoa(c.DataBytes))
	}
	if c.After != "" {
		q.Set(after, c.After)
	}
	if c.Entry != "" {
		q.Set(entryParameter, c.Entry)
	}
	if c.Run != "" {
		q.Set(runParameter, c.Run)
	}
	if c.Task != "" {
		q.Set(taskParameter, c.Task)
	}
	c.Events.query(q)
	return q
}

// parseChoice undoes Query. Parameters in also are the caller's; any other is an error, as a
// misspelt parameter would choose too much.
func parseChoice(q url.Values, also ...string) (Choice, error) {
	var c Choice
	texts := c.texts()
	for name, values := range q {
		if len(values) != 1 && name != labelParameter {
			return c, bad("the parameter %.32q is there %d times: give it once", name, len(values))
		}
		value, err := values[0], error(nil)
		switch text := texts[name]; {
		case text != nil:
			*text = value
		case name == "older-than":
			if c.OlderThan, err = notation.ParseDuration(value); err != nil || c.OlderThan < 0 {
				return c, bad("older-than is %.32q: want a duration such as 90s, 30m or 7d", value)
			}
		case name == "limit":
			if c.Limit, err = strconv.Atoi(value); err != nil || c.Limit < 1 {
				return c, bad("limit is %.32q: want a number from 1 on", value)
			}
		case name == "all":
			if c.All, err = strconv.ParseBool(value); err != nil {
				return c, bad("all is %.32q: want true or false", value)
			}
		case slices.Contains(also, name) && name == namesOnly:
			if c.NamesOnly, err = strconv.ParseBool(value); err != nil {
				return c, bad("names-only is %.32q: want true or false", value)
			}
		case slices.Contains(also, name) && name == newest:
			if c.NewestDefinition, err = strconv.ParseBool(value); err != nil {
				return c, bad("newest is %.32q: want true or false", value)
			}
		case slices.Contains(also, name) && name == skipRemoved:
			if c.SkipRemoved, err = strconv.ParseBool(value); err != nil {
				return c, bad("skip-removed is %.32q: want true or false", value)
			}
		case slices.Contains(also, name) && name == renameParameter:
			c.Renames = Renames(value)
			if _, err := c.Renames.Parse(); err != nil {
				return c, bad("rename %v", err)
			}
		case slices.Contains(also, name) && name == after:
			c.After = value
		case slices.Contains(also, name) && name == entryParameter:
			c.Entry = value
		case slices.Contains(also, name) && name == runParameter:
			c.Run = value
		case slices.Contains(also, name) && name == taskParameter:
			c.Task = value
		case slices.Contains(also, name) && name == dataBytes:
			if c.DataBytes, err = strconv.Atoi(value); err != nil || c.DataBytes < 1 || c.DataBytes > MaxWholeData {
				return c, bad("data-bytes is %.32q: want a number from 1 to %d", value, MaxWholeData)
			}
		case slices.Contains(also, name) && slices.Contains(eventParameters, name):
			if err := c.Events.parse(name, value); err != nil {
				return c, err
			}
		case !slices.Contains(also, name):
			return c, bad("there is no parameter %.32q: want one of %s", name, strings.Join(parameters(also), ", "))
		}
	}
	return c, c.settle()
}

func parameters(also []string) []string {
	all := append([]string{"older-than", "limit", "all"}, also...)
	for name := range new(Choice).texts() {
		all = append(all, name)
	}
	slices.Sort(all)
	return all
}

// settle finds the one namespace that the choice is about, if there is one.
func (c *Choice) settle() error {
	for _, name := range c.names() {
		namespace, _, full := strings.Cut(*name, "/")
		switch {
		case !full:
		case c.Namespace == "":
			c.Namespace = namespace
		case c.Namespace != namespace:
			return bad("%.80q is not in namespace %.80q: choose what is in one namespace", *name, c.Namespace)
		}
	}
	return nil
}

// narrow reports whether something is chosen, rather than all.
func (c Choice) narrow() bool {
	c.All, c.NewestDefinition, c.SkipRemoved, c.Renames, c.Limit = false, false, false, "", 0
	return c != Choice{}
}

// Has reports whether a flow, channel and subscription are meant, each "namespace/name" or "".
func (c *Choice) Has(flow, channel, subscription string) bool {
	return (c.Namespace == "" || strings.HasPrefix(channel, c.Namespace+"/")) &&
		named(c.Flow, flow) && named(c.Channel, channel) && named(c.Subscription, subscription)
}

func named(want, full string) bool {
	if want == "" || want == full {
		return true
	}
	_, name, _ := strings.Cut(full, "/")
	return want == name
}

// parseRate reads how many events a second are sent again.
func parseRate(text string) (float64, error) {
	switch text {
	case "":
		return DefaultRate, nil
	case "unlimited":
		return Unlimited, nil
	}
	rate, err := strconv.ParseFloat(text, 64)
	if err != nil || !(rate > 0) || math.IsInf(rate, 0) {
		return 0, bad("rate is %.32q: want events a second, such as 50 or 0.5, or unlimited", text)
	}
	return rate, nil
}

func bad(format string, v ...any) error {
	return &Error{Status: http.StatusBadRequest, Text: fmt.Sprintf(format, v...)}
}

// FlowOfStep tells which flow a step is part of, by its channel and by the channel that gets its
// answers, "namespace/name": a Trigger is part of its Broker, which gets its answers.
func FlowOfStep(channel, reply string) (flow, kind string) {
	_, to, _ := strings.Cut(reply, "/")
	_, own := sequence.OwnerOf(channel)
	if flow, kind = FlowOf(to); kind == sequence.BrokerKind && own == sequence.TriggerKind {
		return flow, kind
	}
	return FlowOf(channel)
}

// FlowOf tells which Sequence, Parallel or Broker a channel is part of, by the name that it was
// given: "" and "" for none, and for a Trigger's channel, which does not name its Broker.
func FlowOf(channel string) (flow, kind string) {
	if flow, kind = sequence.OwnerOf(channel); kind == sequence.TriggerKind {
		return "", ""
	}
	return flow, kind
}
