package command

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/page"
	"github.com/sidestep-dev/sidestep/internal/admin/terminal"
)

func (a *app) uiCommand() *cobra.Command {
	listen, payloads := "127.0.0.1:0", false
	c := &cobra.Command{
		Use:   "ui",
		Short: "Serve the page of flows, for a browser on this machine",
		Long: "Serves the page of flows on this machine until you end it, and asks all dispatchers with your\n" +
			"rights. Whoever has the link that it prints can use them: do not pass it on.",
		Args: cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			f, err := a.connect(c)
			if err != nil {
				return err
			}
			l, err := listenHere(c.Context(), listen)
			if err != nil {
				return err
			}
			p := page.New(cmp.Or(f.Namespace, a.cluster.Context), payloads)
			p.Key = rand.Text()
			a.screen.Printf("Open  %s  (Ctrl-C ends it)\n", a.screen.Bold(p.Link(l.Addr().String())))
			return serveUntil(c.Context(), l, p.Wrap(a.api(f)))
		},
	}
	c.Flags().StringVar(&listen, "listen", listen, "address of this machine to serve at; port 0 is any that is free")
	c.Flags().BoolVar(&payloads, "show-payloads", false, "show the data of dead letters and runs")
	return c
}

// listenHere listens on address, which must be a loopback address.
func listenHere(ctx context.Context, address string) (net.Listener, error) {
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", address)
	if err != nil {
		return nil, usagef("--listen: %w", err)
	}
	if at, ok := l.Addr().(*net.TCPAddr); !ok || !at.IP.IsLoopback() {
		l.Close()
		return nil, usagef("--listen is %q: want an address of this machine alone, such as 127.0.0.1:8088", address)
	}
	return l, nil
}

func serveUntil(ctx context.Context, l net.Listener, h http.Handler) error {
	s := &http.Server{Handler: h, ReadHeaderTimeout: 10 * time.Second, IdleTimeout: time.Minute}
	defer context.AfterFunc(ctx, func() { s.Close() })()
	if err := s.Serve(l); ctx.Err() == nil {
		return err
	}
	return nil
}

// api returns a handler that serves the admin API by querying all dispatchers and merging their results.
func (a *app) api(f *Fleet) http.Handler {
	quiet := *a
	quiet.notes = terminal.New(&dedupWriter{to: a.Stderr}, false)
	all := &mergedFleet{&quiet, f}
	mux := http.NewServeMux()
	mux.Handle("/api/v1/", adminapi.Handler(all, nil))
	history := adminapi.HistoryHandler(all, nil)
	mux.Handle(adminapi.EventsPath, history)
	mux.Handle(adminapi.ActivityPath, history)
	mux.Handle(adminapi.ShadowsPath, adminapi.ShadowHandler(all.Shadows, nil))
	mux.Handle(adminapi.AttemptsPath, adminapi.AttemptsHandler(all.Attempts, nil))
	mux.Handle("POST "+adminapi.TryNowPath, adminapi.TryNowHandler(all.TryNow, nil))
	mux.Handle("POST "+adminapi.SendPath, adminapi.SendHandler(all.Send, nil))
	joins := adminapi.JoinsHandler(all, nil)
	mux.Handle(adminapi.JoinsPath, joins)
	mux.Handle(adminapi.JoinsPath+"/", joins)
	runs := adminapi.RunsHandler(all, nil)
	mux.Handle(adminapi.RunsPath, runs)
	mux.Handle(adminapi.RunsPath+"/", runs)
	recorded := adminapi.ArchiveHandler(all, all.Why, nil)
	mux.Handle(adminapi.ReachPath, recorded)
	mux.Handle(adminapi.ReachPath+"/", recorded)
	mux.Handle(adminapi.HoursPath, adminapi.HoursHandler(all.Hours, nil))
	mux.Handle(adminapi.WorkflowsPath, adminapi.WorkflowsHandler(all.Workflows, nil))
	return mux
}

// dedupWriter drops consecutive identical writes. The web page polls every few seconds, and would repeat each warning.
type dedupWriter struct {
	mu   sync.Mutex
	to   io.Writer
	last string
}

func (o *dedupWriter) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if string(p) == o.last {
		return len(p), nil
	}
	o.last = string(p)
	return o.to.Write(p)
}

// mergedFleet presents a fleet as a single dispatcher.
type mergedFleet struct {
	*app
	fleet *Fleet
}

func (u *mergedFleet) in(c adminapi.Choice) adminapi.Choice {
	c.Namespace = cmp.Or(c.Namespace, u.fleet.Namespace)
	return c
}

// Flows implements adminapi.Operator.
func (u *mergedFleet) Flows(ctx context.Context, c adminapi.Choice) ([]adminapi.Step, error) {
	return u.steps(ctx, u.fleet, u.in(c))
}

// DeadLetters implements adminapi.Operator.
func (u *mergedFleet) DeadLetters(ctx context.Context, c adminapi.Choice, data bool) ([]adminapi.DeadLetter, error) {
	return one(u.fleet, func(d Dispatcher) ([]adminapi.DeadLetter, error) { return d.DeadLetters(ctx, u.in(c), data) })
}

// Redrive implements adminapi.Operator.
func (u *mergedFleet) Redrive(ctx context.Context, c adminapi.Choice, rate float64, report func(adminapi.Progress)) error {
	_, err := one(u.fleet, func(d Dispatcher) (adminapi.Progress, error) { return d.Redrive(ctx, u.in(c), rate, report) })
	return err
}

// Drop implements adminapi.Operator.
func (u *mergedFleet) Drop(ctx context.Context, c adminapi.Choice, report func(adminapi.Progress)) error {
	_, err := one(u.fleet, func(d Dispatcher) (adminapi.Progress, error) { return d.Drop(ctx, u.in(c), report) })
	return err
}

// Pause implements adminapi.Operator.
func (u *mergedFleet) Pause(ctx context.Context, c adminapi.Choice, paused bool) ([]adminapi.Step, error) {
	return u.setPaused(ctx, u.fleet, u.in(c), paused)
}

// queryTimeout limits the queries made by methods that receive no context.
const queryTimeout = 30 * time.Second

// Events implements adminapi.Historian.
func (u *mergedFleet) Events(c adminapi.Choice) adminapi.Seen {
	ctx, cancel := context.WithTimeout(context.Background(), queryTimeout)
	defer cancel()
	seen, err := u.located(ctx, u.fleet, u.in(c))
	u.trouble(err)
	return seen
}

// Activity implements adminapi.Historian.
func (u *mergedFleet) Activity(c adminapi.Choice) []adminapi.Activity {
	ctx, cancel := context.WithTimeout(context.Background(), queryTimeout)
	defer cancel()
	answers, err := each(ctx, u.fleet, u.skipped, func(ctx context.Context, d Dispatcher) ([]adminapi.Activity, error) {
		return d.Activity(ctx, u.in(c))
	})
	u.trouble(err)
	return sum(answers)
}

// Shadows merges the shadow reports of all dispatchers.
func (u *mergedFleet) Shadows(c adminapi.Choice, data bool) []adminapi.Shadow {
	ctx, cancel := context.WithTimeout(context.Background(), queryTimeout)
	defer cancel()
	all, err := u.shadows(ctx, u.fleet, u.in(c), data)
	u.trouble(err)
	return all
}

// Attempts returns the attempts of all dispatchers.
func (u *mergedFleet) Attempts(c adminapi.Choice) []adminapi.Attempt {
	ctx, cancel := context.WithTimeout(context.Background(), queryTimeout)
	defer cancel()
	answers, err := each(ctx, u.fleet, u.skipped, func(ctx context.Context, d Dispatcher) ([]adminapi.Attempt, error) {
		return d.Attempts(ctx, u.in(c))
	})
	u.trouble(err)
	return slices.Concat(answers...)
}

// TryNow forwards the request to all dispatchers, because each may hold some of the events.
func (u *mergedFleet) TryNow(ctx context.Context, c adminapi.Choice) (int64, error) {
	answers, err := each(ctx, u.fleet, u.skipped, func(ctx context.Context, d Dispatcher) (int64, error) { return d.TryNow(ctx, u.in(c)) })
	if err != nil {
		return 0, err
	}
	return slices.Max(answers), nil
}

// Hours merges the last hour's statistics from all dispatchers.
func (u *mergedFleet) Hours(c adminapi.Choice) (all []adminapi.Hour) {
	ctx, cancel := context.WithTimeout(context.Background(), queryTimeout)
	defer cancel()
	answers, err := each(ctx, u.fleet, u.skipped, func(ctx context.Context, d Dispatcher) ([]adminapi.Hour, error) {
		return d.Hours(ctx, u.in(c))
	})
	u.trouble(err)
	at := make(map[string]int)
	for _, one := range slices.Concat(answers...) {
		if i, known := at[one.Subscription]; known {
			all[i].Join(&one)
			continue
		}
		at[one.Subscription] = len(all)
		all = append(all, one)
	}
	return all
}

// Workflows lists workflows, with task activity summed over all dispatchers. Stored runs are counted by only one dispatcher,
// since the store is shared.
func (u *mergedFleet) Workflows(ctx context.Context, c adminapi.Choice) ([]adminapi.Workflow, error) {
	c = u.in(c)
	var by Dispatcher
	all, err := one(u.fleet, func(d Dispatcher) ([]adminapi.Workflow, error) {
		by = d
		return d.Workflows(ctx, c)
	})
	if err != nil {
		return nil, err
	}
	c.NamesOnly = true
	answers, _ := each(ctx, u.fleet, u.skipped, func(ctx context.Context, d Dispatcher) ([]adminapi.Workflow, error) {
		if d == by {
			return nil, nil // already queried above; counts as a success
		}
		return d.Workflows(ctx, c)
	})
	adminapi.AddActivity(all, slices.Concat(answers...))
	return all, nil
}

func (u *mergedFleet) trouble(err error) {
	if err != nil {
		u.notes.Printf("%s: %s\n", u.name(), strings.TrimSpace(terminal.Text(fmt.Sprint(err))))
	}
}

// sum adds up several dispatchers' activity for each subscription.
func sum(answers [][]adminapi.Activity) (all []adminapi.Activity) {
	at := make(map[string]int)
	for _, some := range answers {
		for _, more := range some {
			i, known := at[more.Subscription]
			if !known {
				at[more.Subscription] = len(all)
				all = append(all, more)
				continue
			}
			s := &all[i]
			s.Seconds = max(s.Seconds, more.Seconds)
			s.Calls += more.Calls
			s.Failed += more.Failed
			s.InPod += more.InPod
			s.Direct += more.Direct
			s.Took += more.Took
			for i, calls := range more.Recent {
				s.Recent[i] += calls
			}
			s.Pod, s.Problem = cmp.Or(s.Pod, more.Pod), cmp.Or(s.Problem, more.Problem)
		}
	}
	return all
}
