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

// Cluster selects a cluster and namespace, like kubectl's flags.
type Cluster struct {
	Kubeconfig, Context string
	// Namespace is the namespace of the flows, and defaults to that of the context. All selects all namespaces.
	Namespace string
	All       bool
	// System is the namespace in which the dispatchers run.
	System string
	// ServiceAccount names an account in Namespace whose token is used if the user has no token.
	ServiceAccount string
}

// Dispatcher is a client for one dispatcher process.
type Dispatcher struct {
	Name string // empty for a single local dispatcher
	*adminapi.Client
}

// Fleet is all dispatchers that share the work.
type Fleet struct {
	// Namespace restricts queries to one namespace. Empty means all namespaces.
	Namespace   string
	Dispatchers []Dispatcher
	// Pause pauses or resumes steps, and returns before the dispatchers see the change. If nil, the dispatcher's API is used.
	Pause func(ctx context.Context, steps []adminapi.Step, paused bool) error
	// Removed manages the events of removed flows. If nil, the dispatcher's API is used.
	Removed adminapi.Holder
	// Objects fetches the objects that define the flows. If Objects is nil, the dispatcher supplies them from its files.
	Objects capture.Source
	// Together returns a shell script, with comments, that moves several steps into the first one's pods. It takes the steps' Services, as
	// "namespace/name". It is nil if the steps are local processes.
	Together func(ctx context.Context, services []string) (string, error)
	// Colocate fills in the objects that run the steps in one pod. It is nil if the steps are local processes.
	Colocate func(ctx context.Context, c *Colocation) error
	// Close closes the connections. It may be nil.
	Close func()
}

// Connect connects to the dispatchers of a cluster.
type Connect func(ctx context.Context, c Cluster) (*Fleet, error)

// each queries all dispatchers concurrently and returns the successful results, calling skipped for each failure. If all fail, it just
// returns one error. A dispatcher's own error response is preferred to a connection error.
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

// one tries the dispatchers in turn until one is reachable. Use it for requests that any dispatcher can serve.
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

// choice returns a filter that selects everything in f.Namespace.
func (f *Fleet) choice() adminapi.Choice { return adminapi.Choice{Namespace: f.Namespace} }

// short returns a full name without its namespace, if that is the fleet's namespace.
func (f *Fleet) short(name string) string {
	if f.Namespace != "" {
		return strings.TrimPrefix(name, f.Namespace+"/")
	}
	return name
}

// local returns a Fleet that consists of the single process at an admin address.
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

// usageError is a mistake in the command line. Nothing has been changed.
type usageError struct{ error }

func (e usageError) Unwrap() error { return e.error }

func usagef(format string, v ...any) error { return usageError{fmt.Errorf(format, v...)} }
