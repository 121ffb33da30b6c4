package manifest

import (
	"strings"

	"github.com/sidestep-dev/sidestep/sequence"
)

// ServiceNames maps each Service address in the files, without a trailing slash, to the Service's name. If several Services share
// an address, the alphabetically first name wins.
func (s *Set) ServiceNames() map[string]string {
	names := make(map[string]string)
	for key, of := range s.services {
		at := strings.TrimSuffix(of.address, "/")
		if known, taken := names[at]; at != "" && (!taken || key.name < known) {
			names[at] = key.name
		}
	}
	return names
}

// StepName returns the name of the step at the given address: its Service's name, followed by the URL's path. It returns "" if no
// Service has that address. The map is the result of ServiceNames.
func StepName(services map[string]string, address string) string {
	scheme, rest, ok := strings.Cut(address, "://")
	if !ok {
		return ""
	}
	host, path, _ := strings.Cut(rest, "/")
	return withPath(services[scheme+"://"+host], path)
}

func withPath(name, path string) string {
	if path = strings.Trim(path, "/"); name == "" || path == "" {
		return name
	}
	return name + "/" + path
}

// stepName returns a step's display name. It prefers the Trigger's name, then the name in subscriber.ref, then the name of the Service at
// the step's address. In the last case, a URL with a path may just share the Service's host, so sharesHost marks the name as a guess.
func (b *tableBuilder) stepName(s *sequence.Subscription, log, address string) (name string, sharesHost bool) {
	switch {
	case b.kinds[log] == sequence.TriggerKind:
		return s.Name, false
	case s.Subscriber.Ref != nil:
		return withPath(s.Subscriber.Ref.Name, s.Subscriber.URI), false
	}
	if ref, u := b.index.serviceAt(s.Subscriber.URI, s.Namespace); ref != nil {
		return withPath(ref.Name, u.Path), false
	}
	name = StepName(b.services, address)
	return name, strings.Contains(name, "/")
}
