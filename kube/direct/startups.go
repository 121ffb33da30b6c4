package direct

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/kube/internal/standin"
)

// startupPatience is how long a stand-in's new revision may go without traffic before it is reported.
const startupPatience = time.Minute

// standInLabels is what a revision's labels say about the stand-in to which it belongs. It is zero for other revisions.
type standInLabels struct {
	name  string
	steps []string
}

func standInLabelsOf(labels map[string]string) (l standInLabels) {
	for key, value := range labels {
		if step, ok := strings.CutPrefix(key, standin.StepLabel); ok {
			l.name, l.steps = max(l.name, value), append(l.steps, step)
		}
	}
	slices.Sort(l.steps)
	return l
}

// newestRevisions returns an EndpointSlice of each stand-in's newest revision, by the stand-in's "namespace/name".
func newestRevisions(all map[string]*endpoints) map[string]*endpoints {
	newest := make(map[string]*endpoints)
	for _, s := range all {
		if s.pods && s.standIn.name != "" {
			namespace, _, _ := strings.Cut(s.service, "/")
			if key := namespace + "/" + s.standIn.name; newest[key] == nil || newest[key].service < s.service { // the names end in a padded counter
				newest[key] = s
			}
		}
	}
	return newest
}

// startups records since when each stand-in's newest revision has had no route. Serving routes to a revision once it has been ready.
type startups map[string]time.Time

// report adds the stand-ins that do not start to out, and returns the next state. It has recheck called when a revision's time is up.
func (was startups) report(f *standInFinder, newest map[string]*endpoints, out *StandIns, recheck func()) startups {
	now := make(startups)
	for key, s := range newest {
		namespace, name, _ := strings.Cut(key, "/")
		if in := f.ingresses[key]; in != nil && (in.barred != nil || in.leadsOnlyTo(f.hosts(namespace, name)[0], s.service)) {
			continue
		}
		since, known := was[s.service]
		if !known {
			since = time.Now()
			time.AfterFunc(startupPatience, recheck)
		}
		if now[s.service] = since; time.Since(since) < startupPatience {
			continue
		}
		out.Unused[key] = fmt.Sprintf(`the newest revision of %s has not started: see "kubectl -n %s describe ksvc %[1]s". `+
			`If a step ignores PORT, run "sidestep colocate" with --port-env`, name, namespace)
		for _, step := range s.standIn.steps {
			for _, host := range f.hosts(namespace, step) {
				if state, called := out.Steps[host]; called {
					state.Unused = out.Unused[key]
					out.Steps[host] = state
				}
			}
		}
	}
	return now
}
