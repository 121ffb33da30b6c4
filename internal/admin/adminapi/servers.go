package adminapi

import (
	"cmp"
	"slices"
)

// Servers describes the pods behind a step, or behind one target of a workflow, as the queried process sees them.
type Servers struct {
	Target string `json:"target,omitempty"`
	Pods   []Pod  `json:"pods,omitempty"`
	// ByURL is the reason, if any, why calls use the Service's URL instead of pod addresses. Warning is the reason why a per-pod limit is
	// not enforced.
	ByURL   string `json:"byUrl,omitempty"`
	Warning string `json:"warning,omitempty"`
}

// Pod is a pod that serves a step. Calls counts its calls in flight, and Rate is its recent calls per second. If the pod serves several
// steps, both numbers are totals for the pod.
type Pod struct {
	Name  string  `json:"name"`
	Calls int     `json:"calls"`
	Rate  float64 `json:"rate"`
	// LeftOut is why the pod gets no calls for now.
	LeftOut string `json:"leftOut,omitempty"`
}

// AddServers merges two processes' reports about the same step.
func AddServers(all, more []Servers) []Servers {
	for _, other := range more {
		i := slices.IndexFunc(all, func(own Servers) bool { return own.Target == other.Target })
		if i < 0 {
			all = append(all, other)
			continue
		}
		own := &all[i]
		own.ByURL, own.Warning = cmp.Or(own.ByURL, other.ByURL), cmp.Or(own.Warning, other.Warning)
		for _, p := range other.Pods {
			own.Add(p)
		}
	}
	return all
}

// Add lists a pod, or adds to its figures if it is listed already.
func (s *Servers) Add(p Pod) {
	i := slices.IndexFunc(s.Pods, func(own Pod) bool { return own.Name == p.Name })
	if i < 0 {
		s.Pods = append(s.Pods, p)
		return
	}
	own := &s.Pods[i]
	own.Calls, own.Rate, own.LeftOut = own.Calls+p.Calls, own.Rate+p.Rate, cmp.Or(own.LeftOut, p.LeftOut)
}

// NoReadyPod tells users why events are waiting when LacksPod is true.
const NoReadyPod = "its Service has no ready pod"

// LacksPod reports whether a step has no pod that can take calls. It ignores the services that a workflow calls, because a given run may
// never call them.
func LacksPod(all []Servers) bool {
	return len(all) == 1 && all[0].Target+all[0].ByURL+all[0].Warning == "" && !slices.ContainsFunc(all[0].Pods, func(p Pod) bool { return p.LeftOut == "" })
}
