package command

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"sync"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/capture"
)

// Cluster says which cluster is meant, as kubectl's flags do.
type Cluster struct {
	Kubeconfig, Context string
	// Namespace is where the flows are; "": the context's namespace. All: in all.
	Namespace string
	All       bool
	// System is where the dispatchers run.
	System string
	// ServiceAccount in the namespace whose token is shown, where the user has none.
	ServiceAccount string
}

// Dispatcher is a process that can be asked.
type Dispatcher struct {
	Name string // "" for the only one
	*adminapi.Client
}

// Fleet is all dispatchers that share the work.
type Fleet struct {
	// Namespace that is asked about; "": all.
	Namespace   string
	Dispatchers []Dispatcher
	// Pause pauses steps, or has them go on. It returns before dispatchers have heard of it. nil: the
	// one dispatcher is asked to do it.
	Pause func(ctx context.Context, steps []adminapi.Step, paused bool) error
	// Removed has the events of removed flows. nil: the one dispatcher is asked.
	Removed adminapi.Holder
	// Objects has the objects that define the flows. nil: the one dispatcher has read them from files.
	Objects capture.Source
	// Together tells how to have the steps of some Services ("namespace/name") run in the pods of the
	// first of them: commands with comments. nil: the steps are processes of this machine.
	Together func(ctx context.Context, services []string) (string, error)
	// Close ends the connections; nil: there is nothing to end.
	Close func()
}

// Connect reaches the dispatchers of a cluster.
type Connect func(ctx context.Context, c Cluster) (*Fleet, error)

// each asks all dispatchers at once. As long as one of them answers, the others' errors are told to
// skipped alone. If none does, a dispatcher's own error is preferred to a connection error.
func each[T any](ctx context.Context, f *Fleet, skipped func(Dispatcher, error), ask func(context.Context, Dispatcher) (T, error)) ([]T, error) {
	answers := make([]T, len(f.Dispatchers))
	errs := make([]error, len(f.Dispatchers))
	var asking sync.WaitGroup
	for i, d := range f.Dispatchers {
		asking.Go(func() { answers[i], errs[i] = ask(ctx, d) })
	}
	asking.Wait()
	var good []T
	var first error
	for i, err := range errs {
		if err == nil {
			good = append(good, answers[i])
		} else if first == nil || unreached(first) && !unreached(err) {
			first = err
		}
	}
	if len(good) == 0 {
		return nil, first
	}
	for i, err := range errs {
		if err != nil {
			skipped(f.Dispatchers[i], err)
		}
	}
	return good, nil
}

// one asks one dispatcher after the other until one can be reached. It is for questions that any of
// them can answer.
func one[T any](f *Fleet, ask func(Dispatcher) (T, error)) (answer T, err error) {
	for _, d := range f.Dispatchers {
		if answer, err = ask(d); !unreached(err) {
			return answer, err
		}
	}
	return answer, err
}

func unreached(err error) bool {
	var call *url.Error
	return errors.As(err, &call)
}

// choice returns a choice in the fleet's namespace.
func (f *Fleet) choice() adminapi.Choice { return adminapi.Choice{Namespace: f.Namespace} }

// short returns a full name without its namespace, if that is the fleet's namespace.
func (f *Fleet) short(name string) string {
	if f.Namespace != "" {
		return strings.TrimPrefix(name, f.Namespace+"/")
	}
	return name
}

// local returns the process at an admin address.
func local(address, namespace string) (*Fleet, error) {
	url := address
	if !strings.Contains(url, "://") {
		url = "http://" + url
	}
	if !strings.HasPrefix(url, "http://") && !strings.HasPrefix(url, "https://") {
		return nil, usagef("--address is %q: want HOST:PORT, as in 127.0.0.1:9090", address)
	}
	return &Fleet{Namespace: namespace, Dispatchers: []Dispatcher{{Client: &adminapi.Client{URL: url}}}}, nil
}

// usageError is the user's to mend: nothing was done.
type usageError struct{ error }

func (e usageError) Unwrap() error { return e.error }

func usagef(format string, v ...any) error { return usageError{fmt.Errorf(format, v...)} }
