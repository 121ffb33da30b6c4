package flow

import (
	"cmp"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/address"
)

// StepName returns the step's display name: the name given by its author, or else its URL path or abbreviated address.
func (s *Subscription) StepName() string {
	switch {
	case s.stepName != "":
		return s.stepName
	case !s.namedByAddress():
		return s.PartName()
	}
	short, path, local := address.Name(s.Subscriber.URL)
	if local {
		return cmp.Or(path, short)
	}
	return short
}

func (s *Subscription) namedByAddress() bool {
	return s.Subscriber != nil && (s.Step == "" || s.SharesHost)
}

// PartName returns the name of this step's part in a joined event. Consumers depend on it, so the format must not change.
func (s *Subscription) PartName() string {
	switch {
	case s.Step != "":
		return s.Step
	case s.Subscriber != nil:
		return address.Short(s.Subscriber.Display())
	case s.Calls != "":
		return s.Calls[strings.IndexByte(s.Calls, '/')+1:]
	case s.Reply == nil:
		return s.Name
	case s.Reply.Channel != "":
		return "straight to " + s.Reply.Channel[strings.IndexByte(s.Reply.Channel, '/')+1:]
	}
	return "straight to " + address.Short(s.Reply.Target.Display())
}

// nameSteps sets the display names of a table's new steps. Subscriptions shared with an earlier View are not modified.
func nameSteps(t *Table) {
	flows, isNew := make(map[[2]string][]*Subscription), make(map[[2]string]bool)
	for _, c := range t.Channels {
		for _, s := range c.Subscriptions {
			key := [2]string{c.Namespace, cmp.Or(s.Part.Flow, c.Name)}
			flows[key] = append(flows[key], s)
			if s.stepName == "" && s.namedByAddress() {
				isNew[key] = true
			}
		}
	}
	for key := range isNew {
		nameByPath(flows[key])
	}
}

// nameByPath shortens step names to just the URL path where the host adds nothing: it is localhost, or other steps share it. The path must
// be unique in the flow.
func nameByPath(steps []*Subscription) {
	type name struct {
		short, path, host string
		local             bool
	}
	names := make([]name, len(steps))
	for i, s := range steps {
		n := &names[i]
		if n.short, n.path = s.Step, s.Step; s.namedByAddress() {
			n.short, n.path, n.local = address.Name(s.Subscriber.URL)
			n.host = strings.TrimSuffix(n.short, n.path)
		}
	}
	for i, s := range steps {
		if s.stepName != "" || !s.namedByAddress() {
			continue
		}
		own := names[i]
		hostTellsNothing, pathTells := own.local, own.path != ""
		for _, other := range names {
			if other != own {
				hostTellsNothing, pathTells = hostTellsNothing || other.host == own.host, pathTells && other.path != own.path
			}
		}
		if s.stepName = own.short; hostTellsNothing && pathTells {
			s.stepName = own.path
		}
	}
}
