package manifest

import (
	"fmt"
	"maps"
	"regexp"
	"slices"

	"go.yaml.in/yaml/v3"

	"github.com/sidestep-dev/sidestep/internal/workflow"
	"github.com/sidestep-dev/sidestep/sequence"
)

// Loader has the options of Load and ParseWorkflow.
type Loader struct {
	// Env overrides the values of $env in the workflows that declare these names. See Set.CheckEnv.
	Env map[string]string
	// Partial lets workflows refer to Services, flows and Brokers that are not in the files. It is meant for tests.
	Partial bool
	// Services gives Services their addresses, keyed by NAME (in every namespace) or NAMESPACE/NAME. An entry wins over the annotation
	// sidestep.dev/address, has the same form, and also stands for a Service that no file declares.
	Services map[string]string
	// Recursive also reads the folders beneath a folder, and passes over the files that have no object or workflow.
	Recursive bool
}

// Load is like the package-level Load, but applies the options in o.
func (o Loader) Load(paths []string) (*Set, error) { return o.Snapshot(paths).Parse() }

func (l *loading) assumeBrokers() {
	for _, w := range l.set.workflows {
		if w.broker == nil {
			continue
		}
		if _, declared := l.declared[*w.broker]; !declared {
			l.declared[*w.broker] = w.brokerAt
			l.set.brokers = append(l.set.brokers, &sequence.Broker{Namespace: w.Namespace, Name: w.broker.name})
		}
	}
}

// ReadDocuments reads a file as Load does, and returns its YAML documents undecoded. The error is of type Problems.
func ReadDocuments(file string) (all []*yaml.Node, _ error) {
	l := newLoading()
	l.decode = func(_ *document, root value) { all = append(all, root.node) }
	if l.readFile(file); len(l.problems) > 0 {
		return nil, l.problems
	}
	return all, nil
}

// CheckEnv checks overrides for $env variables, and returns Problems for the names that no workflow declares. Otherwise a misspelt override
// would be silently ignored. The source argument, such as "--env", tells the user where the overrides came from.
func (s *Set) CheckEnv(source string, env map[string]string) error {
	declared := map[string]any{}
	for _, w := range s.workflows {
		maps.Copy(declared, w.Env)
	}
	var problems Problems
	for _, name := range slices.Sorted(maps.Keys(env)) {
		if _, known := declared[name]; !known {
			problems = append(problems, &Problem{File: source, Message: undeclaredEnv(name, declared)})
		}
	}
	if problems == nil {
		return nil
	}
	return problems
}

func undeclaredEnv(name string, declared map[string]any) string {
	return fmt.Sprintf("%.64q is not declared under %s in document.metadata%s", name, workflow.EnvKey, didYouMean(name, maps.Keys(declared)))
}

// overrides returns the $env values that are set outside the workflow's text. Loader.Env wins over the object's spec.env.
func (d *document) overrides() map[string]string {
	all := map[string]string{}
	maps.Copy(all, d.objectEnv)
	maps.Copy(all, d.load.env)
	return all
}

var onlyEnv = regexp.MustCompile(`^\$\{\s*\$env\.(\w+)\s*\}$`)

// uri reads the uri of a destination. In a workflow it may be ${ $env.NAME }.
func (d *document) uri(v value) string {
	text := v.word("a URL")
	found := onlyEnv.FindStringSubmatch(text)
	if found == nil || d.workflow == nil {
		return text
	}
	if given, declared := d.workflow.Env[found[1]]; declared {
		return fmt.Sprint(given)
	}
	v.problem("%s", undeclaredEnv(found[1], d.workflow.Env))
	return text
}
