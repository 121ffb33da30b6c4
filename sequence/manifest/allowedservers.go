package manifest

import "github.com/sidestep-dev/sidestep/internal/stream"

// Streams is the section streams of config-sidestep. It applies only on a cluster.
type Streams struct {
	// AllowedServers maps a namespace, or "*" for all, to the HOST:PORT patterns that its sources and sinks may reach.
	AllowedServers map[string][]string
}

func streamSettings(v value, s *Streams) {
	v.object(fields{"allowedServers": func(v value) {
		if !v.doc.load.secrets {
			v.slip("applies only on a cluster: sources and sinks from files may reach any server")
		}
		s.AllowedServers = make(map[string][]string)
		v.eachField(func(namespace string, list value) {
			list.list(func(item value) { s.AllowedServers[namespace] = append(s.AllowedServers[namespace], item.str()) })
		})
		if err := stream.Allowed(s.AllowedServers).Validate(); err != nil {
			v.problem("%v", err)
		}
	}})
}
