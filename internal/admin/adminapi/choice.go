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

// Choice selects flows, steps or dead letters. Every field that is set must match. Flows, channels and subscriptions are named
// "namespace/name". A name without a slash is looked up in Namespace, or in all namespaces if Namespace is empty.
type Choice struct {
	Namespace    string
	Flow         string
	Channel      string
	Subscription string

	// These fields filter dead letters. Reason is one of Causes, or a case-insensitive substring of the error text. ID, Source and Type
	// are CloudEvent attributes. ID and Source match either the failed event or the event as it was first sent.
	Reason, ID, Source, Type string
	// Entry selects a run by its Run.Entry. Only the routes for runs accept it.
	Entry string
	// Run picks one run when several recorded runs have the same id. Only the history routes accept it.
	Run string
	// Task selects the runs that are at this workflow task. Only RunsPath accepts it.
	Task string
	// OlderThan is the minimum age, such as the time since an event became a dead letter.
	OlderThan time.Duration
	// Limit caps the number of matches, taking the oldest first. Zero means DefaultLimit for lists, and no limit for actions.
	Limit int
	// After continues a list after the item with this Cursor. Routes that perform an action reject this field.
	After string

	// All confirms that an action without any filter is meant to apply to everything.
	All bool

	// NewestDefinition makes failed workflow runs resume with the workflow's current definition. Only a redrive accepts it.
	NewestDefinition bool
	// Renames maps old task names to new ones, for a migration or a redrive with NewestDefinition.
	Renames Renames
	// SkipRemoved lets a dead letter skip the step at which it failed, if that step has since been removed. Only a redrive accepts it.
	SkipRemoved bool

	// NamesOnly lists flows quickly by omitting the counts that need a broker query: waiting events and dead letters.
	NamesOnly bool

	// DataBytes caps the data returned per dead letter. Zero means MaxDataBytes; larger values require a Limit of 1.
	DataBytes int

	// Events filters the recent events that a process keeps in memory. Routes that do not support this filter reject it.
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

// Redrive rates, in events per second.
const (
	DefaultRate = 100.0
	Unlimited   = -1.0
)

// names returns the fields that name a flow, channel or subscription.
func (c *Choice) names() []*string { return []*string{&c.Flow, &c.Channel, &c.Subscription} }

// texts returns the string fields that need no parsing, keyed by query parameter.
func (c *Choice) texts() map[string]*string {
	return map[string]*string{
		"namespace": &c.Namespace, "flow": &c.Flow, "channel": &c.Channel, "subscription": &c.Subscription,
		"reason": &c.Reason, "id": &c.ID, "source": &c.Source, "type": &c.Type,
	}
}

// Query encodes the choice as URL query parameters.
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

// parseChoice is the inverse of Query. The "also" argument names extra query parameters that the route accepts. Unknown
// parameters are an error, because ignoring a misspelt filter would select too much.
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
	return c, c.resolveNamespace()
}

func parameters(also []string) []string {
	all := append([]string{"older-than", "limit", "all"}, also...)
	for name := range new(Choice).texts() {
		all = append(all, name)
	}
	slices.Sort(all)
	return all
}

// resolveNamespace sets Namespace from any "namespace/name" in the choice. It fails if the namespaces conflict.
func (c *Choice) resolveNamespace() error {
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

// narrow reports whether at least one filter is set.
func (c Choice) narrow() bool {
	c.All, c.NewestDefinition, c.SkipRemoved, c.Renames, c.Limit = false, false, false, "", 0
	return c != Choice{}
}

// Has reports whether the choice matches a flow, channel and subscription. Each argument is "namespace/name" or empty.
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

// parseRate parses a redrive or replay rate, in events per second.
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

// FlowOfStep returns the flow that a step belongs to, usually derived from the name of its channel. For a Trigger, that name does not
// include the Broker, so FlowOfStep uses the name of the reply channel ("namespace/name") instead.
func FlowOfStep(channel, reply string) (flow, kind string) {
	_, to, _ := strings.Cut(reply, "/")
	_, own := sequence.OwnerOf(channel)
	if flow, kind = FlowOf(to); kind == sequence.BrokerKind && own == sequence.TriggerKind {
		return flow, kind
	}
	return FlowOf(channel)
}

// FlowOf derives from a channel's name the Sequence, Parallel or Broker that owns it. It returns empty strings for a standalone
// channel, and for a Trigger's channel, whose name does not include the Broker.
func FlowOf(channel string) (flow, kind string) {
	if flow, kind = sequence.OwnerOf(channel); kind == sequence.TriggerKind {
		return "", ""
	}
	return flow, kind
}
