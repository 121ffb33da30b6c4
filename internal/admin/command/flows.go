package command

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/terminal"
	"github.com/sidestep-dev/sidestep/internal/history/timeline"
	"github.com/sidestep-dev/sidestep/internal/stream"
	"github.com/sidestep-dev/sidestep/sequence"
)

// flowStep is a step, with its activity in the last minute.
type flowStep struct {
	adminapi.Step
	Rate     float64       `json:"rate"` // calls per second
	Calls    int64         `json:"calls"`
	Failed   int64         `json:"failed"`
	InPod    int64         `json:"inPod"`
	Took     time.Duration `json:"tookNs"` // average duration of a call
	Pod      string        `json:"pod,omitempty"`
	LastFail string        `json:"lastFailure,omitempty"`
}

func (a *app) flowsCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "flows [FLOW [STEP]]",
		Short: "List flows and their steps: rate, errors, what waits",
		Long: "Lists flows and their steps, with what they did in the last minute:\n\n" +
			"  RATE    calls of the step     LAG     events that it has, or that wait for it\n" +
			"  FAILED  how many of them did  OLDEST  how long the first of them has waited\n" +
			"  TAKES   time of a call        DEAD    dead letters in the store",
		Args:              cobra.MaximumNArgs(2),
		ValidArgsFunction: a.completeSteps,
		RunE: func(c *cobra.Command, args []string) error {
			f, choice, err := a.connectTo(c, args)
			if err != nil {
				return err
			}
			all, err := a.flowSteps(c.Context(), f, choice)
			if err != nil {
				return err
			}
			if a.asJSON() {
				return printJSON(a, all...)
			}
			a.printFlows(f, all)
			return nil
		},
	}
}

// flowSteps returns the chosen steps, each with its last minute's activity summed over all dispatchers.
func (a *app) flowSteps(ctx context.Context, f *Fleet, choice adminapi.Choice) ([]flowStep, error) {
	steps, err := a.steps(ctx, f, choice)
	if err != nil {
		return nil, err
	}
	active, err := each(ctx, f, a.skipped, func(ctx context.Context, d Dispatcher) ([]adminapi.Activity, error) {
		return d.Activity(ctx, choice)
	})
	if err != nil {
		return nil, err
	}
	all := make([]flowStep, len(steps))
	at := make(map[string]*flowStep, len(steps))
	for i := range steps {
		all[i].Step = steps[i]
		at[steps[i].Subscription] = &all[i]
	}
	for _, some := range active {
		for _, one := range some {
			if s := at[one.Subscription]; s != nil {
				s.add(&one)
			}
		}
	}
	for i := range all {
		if s := &all[i]; s.Calls > 0 {
			s.Took /= time.Duration(s.Calls)
		}
	}
	return all, nil
}

// add adds one dispatcher's activity. Took accumulates a sum, which the caller turns into an average.
func (s *flowStep) add(one *adminapi.Activity) {
	s.Rate += float64(one.Calls) / one.Seconds
	s.Calls += one.Calls
	s.Failed += one.Failed
	s.InPod += one.InPod
	s.Took += one.Took
	s.Pod, s.LastFail = cmp.Or(one.Pod, s.Pod), cmp.Or(one.Problem, s.LastFail)
}

// hangsFrom is how long a call must be in flight before the listing points it out.
const hangsFrom = 5 * time.Second

// numbers is the total width, in characters, of the numeric columns in the table of flows.
const numbers = 52

func (a *app) printFlows(f *Fleet, all []flowStep) {
	s := a.screen
	if len(all) == 0 {
		s.Printf("There is no flow%s.\n", inNamespace(f))
		return
	}
	name := min(s.Width, 110) - numbers
	s.Printf("%s\n", s.Dim(fmt.Sprintf("%s  %7s  %6s  %8s  %7s  %7s  %5s", s.Pad("FLOW", name), "RATE", "FAILED", "TAKES", "LAG", "OLDEST", "DEAD")))
	last, shared := "", sharedProblem(all)
	for i := range all {
		step := &all[i]
		if flow := flowName(&step.Step); flow != last {
			last = flow
			s.Printf("%s\n", s.Bold(terminal.Text(f.short(flow)))+s.Dim(strings.TrimRight("  "+strings.TrimPrefix(step.Kind+backendOf(all[i:]), ", "), " ")))
			a.printAddressAndReadiness(all[i:])
		}
		if step.Subscription == "" {
			if step.NotReady == "" {
				s.Printf("  %s\n", s.Dim("no step: its events are done at once"))
			}
			continue
		}
		if onlyHandsOut(&step.Step) && step.Problem == shared {
			continue
		}
		if n := step.DeadOfRemoved; n > 0 {
			step.DeadLetters -= n
			s.Printf("%s\n", a.flowRow(&flowStep{Step: adminapi.Step{Name: "(removed steps)", DeadLetters: n}}, name))
		}
		s.Printf("%s\n", strings.TrimRight(a.flowRow(step, name), " "))
		if step.Paused {
			resume := a.next("resume " + words(f.short(flowName(&step.Step)), stepName(&step.Step)))
			s.Printf("    paused; to have it go on:\n    %s\n", terminal.Text(resume)) // not wrapped, so that it can be copied
		}
		if step.Shadow != "" {
			compare := a.next("shadow " + words(f.short(flowName(&step.Step)), stepName(&step.Step)))
			s.Printf("    %s gets the same events; to compare them:\n    %s\n", terminal.Text(timeline.Place(step.Shadow)), terminal.Text(compare))
		}
		if step.Problem != shared {
			s.Printf("    %s\n", terminal.Text("problem: "+step.Problem)) // not truncated, because it may name the remedy
		}
		a.printStream(&step.Step)
		for _, note := range remarks(step) {
			s.Printf("    %s\n", a.uncut(terminal.Text(note), 4))
		}
	}
	told := make(map[string]bool)
	for i := range all {
		if why := all[i].EditRefused; why != "" && !told[why] {
			told[why] = true
			s.Printf("\n%s\n", s.Red("An edit is not in effect:"))
			for line := range strings.SplitSeq(why, "\n") {
				s.Printf("  %s\n", terminal.Text(line))
			}
		}
		if unused := all[i].StandIn; unused != "" && !told[unused] {
			told[unused] = true
			s.Printf("\n%s\n", s.Yellow(fit(terminal.Text(f.short(flowName(&all[i].Step))+": "+unused), s.Width)))
		}
		if circle := all[i].Circle; circle != "" && !told[circle] {
			told[circle] = true
			s.Printf("\n%s\n", s.Red(terminal.Text("Triggers answer each other in a circle: "+circle)))
			s.Printf("Have a step answer with another type, or narrow a filter.\n")
		}
		if flow := flowName(&all[i].Step); all[i].Full != "" && !told[all[i].Full] {
			told[all[i].Full] = true
			if slices.ContainsFunc(all, func(o flowStep) bool { return o.Full == all[i].Full && flowName(&o.Step) != flow }) {
				flow += " and others"
			}
			s.Printf("\n%s\n", s.Red(terminal.Text("senders to "+f.short(flow)+" get 503: "+all[i].Full)))
		}
	}
	if shared != "" {
		s.Printf("\n%s\n", s.Red(terminal.Text("problem of all steps: "+shared)))
	}
}

// printAddressAndReadiness prints the address of the flow that steps[0] belongs to, and why the flow is not ready. It gives only the first
// reason, because a flow's channels mostly fail together. Neither line is cut, so that both can be copied.
func (a *app) printAddressAndReadiness(steps []flowStep) {
	var address, notReady string
	for i := 0; i < len(steps) && flowName(&steps[i].Step) == flowName(&steps[0].Step); i++ {
		step := &steps[i]
		if !step.Removed && !sequence.IsInner(step.Channel) {
			address = cmp.Or(address, step.URL)
		}
		notReady = cmp.Or(notReady, step.NotReady)
	}
	s := a.screen
	if address != "" {
		s.Printf("  %s\n", s.Dim("at "+terminal.Text(address)))
	}
	if notReady != "" {
		s.Printf("  %s\n", s.Red("not ready: "+terminal.Text(notReady)))
	}
}

// printStream prints the status of a source or sink. No line is cut, because it may name the remedy.
func (a *app) printStream(step *adminapi.Step) {
	s, status := a.screen, cmp.Or(step.Stream, new(stream.Status))
	switch {
	case step.Kind != stream.SourceKind, step.Paused: // during a pause, the status may be of a dispatcher that has never read
	case step.Stream != nil:
		flow, _ := adminapi.FlowOf(step.Reply)
		s.Printf("    has passed %s to %s\n", plural(status.Records, "record", "records"), terminal.Text(cmp.Or(flow, step.Reply, "its flow")))
	case !step.Removed:
		s.Printf("    no dispatcher reads it now\n")
	}
	if p := status.Problem; p.Reason != "" {
		s.Printf("    %s\n", s.Red(terminal.Text("waits ("+string(p.Reason)+"): "+p.Message)))
	}
	if status.Expired > 0 {
		s.Printf("    %s\n", s.Red(plural(status.Expired, "record", "records")+" expired unread"))
	}
	if status.Warning != "" {
		s.Printf("    %s\n", s.Yellow(terminal.Text(status.Warning)))
	}
}

// backendOf describes the backend of the flow that steps[0] belongs to. If any of the flow's channels is being moved to another backend,
// the text names both backends.
func backendOf(steps []flowStep) string {
	for i := 0; i < len(steps) && flowName(&steps[i].Step) == flowName(&steps[0].Step); i++ {
		if s := &steps[i]; s.MovesTo != "" {
			return terminal.Text(", backend " + s.Backend + ", moving to " + s.MovesTo)
		}
	}
	if steps[0].Backend == "" {
		return ""
	}
	return terminal.Text(", backend " + steps[0].Backend)
}

// onlyHandsOut reports whether the table of flows should hide s. A Parallel or Broker has an internal step that only fans events out. That
// step is hidden unless it is paused, or has waiting events or dead letters.
func onlyHandsOut(s *adminapi.Step) bool {
	front := (s.Kind == sequence.ParallelKind || s.Kind == sequence.BrokerKind) && sequence.IsEntrance(s.Channel)
	return front && s.Destination == "" && !s.Paused && s.Here()+s.Later+s.DeadLetters == 0
}

// sharedProblem returns the Problem that all steps have in common, as when the backend is down, or "" if there is none.
func sharedProblem(all []flowStep) string {
	if len(all) < 2 || slices.ContainsFunc(all, func(s flowStep) bool { return s.Problem != all[0].Problem }) {
		return ""
	}
	return all[0].Problem
}

func (a *app) flowRow(step *flowStep, name int) string {
	s := a.screen
	rate, failed, took, oldest, dead := "-", "-", "-", "-", "-"
	if step.Calls > 0 {
		rate, took = rateOf(step.Calls, step.Rate), terminal.Brief(step.Took)
		failed = fmt.Sprintf("%.0f %%", 100*float64(step.Failed)/float64(step.Calls))
	}
	if step.Oldest != nil && step.Here() > 0 {
		oldest = terminal.Age(time.Since(*step.Oldest))
	}
	if step.DeadLetters > 0 {
		dead = short(step.DeadLetters)
	}
	lag := short(step.Here())
	if step.Problem != "" && step.Lag == 0 { // do not trust a lag of 0, because the backend may not have answered
		lag = "?"
	}
	if step.Kind == stream.SourceKind { // its step sees only the invalid records
		rate, failed, took, lag = "-", "-", "-", "?"
		if step.Stream != nil && step.Stream.Lag != nil {
			lag = short(*step.Stream.Lag)
		}
	}
	paint := func(on bool, colour func(string) string, text string) string {
		if on {
			return colour(text)
		}
		return text
	}
	return fmt.Sprintf("  %s  %7s  %s  %8s  %s  %7s  %s", s.Pad(stepName(&step.Step), name-2), rate,
		paint(step.Failed > 0, s.Red, fmt.Sprintf("%6s", failed)), took,
		paint(step.Paused, s.Yellow, fmt.Sprintf("%7s", lag)), oldest,
		paint(step.DeadLetters > 0, s.Yellow, fmt.Sprintf("%5s", dead)))
}

// remarks returns the extra lines to print under a step's row, such as limits and waiting runs.
func remarks(step *flowStep) (all []string) {
	if step.Workflow && step.Calls > 0 {
		all = append(all, "rate, failures and time are of its calls, not of its runs")
	}
	if step.Removed {
		all = append(all, "left over from an edit or a deletion: this row goes when its events have moved on")
	}
	if since := step.AttemptSince; since != nil && time.Since(*since) >= hangsFrom {
		hangs := fmt.Sprintf("has %s since %s", plural(step.Attempts, "event", "events"), terminal.Age(time.Since(*since)))
		if step.AttemptUntil != nil {
			hangs += " without an answer; the timeout ends in " + terminal.Age(time.Until(*step.AttemptUntil))
		}
		all = append(all, hangs)
	}
	if l := step.Limit; l != nil {
		all = append(all, "gets "+limits(l)+" at most")
	}
	if waiting := min(step.Waiting, step.Here()-step.Attempts); waiting > 0 { // excludes events in flight
		all = append(all, plural(waiting, "event waits for its", "events wait for their")+" next attempt")
	}
	if step.Later > 0 {
		all = append(all, plural(step.Later, "event is", "events are")+" to be delivered later")
	}
	if step.UnansweredFormer {
		all = append(all, plural(step.Unanswered, "run waits", "runs wait")+" here from before an edit: \"runs\" says for which step")
	} else if step.Unanswered > 0 {
		all = append(all, plural(step.Unanswered, "run waits", "runs wait")+" for a late answer")
	}
	if step.Limited > 0 {
		all = append(all, plural(step.Limited, "run waits", "runs wait")+" for a limit")
	}
	if step.Unjoined > 0 {
		all = append(all, plural(step.Unjoined, "run waits", "runs wait")+" in the join")
	}
	if step.CallsFlow != "" {
		all = append(all, "is the flow "+step.CallsFlow)
	}
	if step.LastFail != "" && step.Kind != stream.SourceKind {
		all = append(all, "last call: "+step.LastFail)
	}
	if step.InPod > 0 {
		all = append(all, fmt.Sprintf("%.0f %% of calls in one pod with other steps, %s", 100*float64(step.InPod)/float64(step.Calls), step.Pod))
	}
	for _, s := range step.Servers {
		for _, line := range podLines(&s) {
			all = append(all, strings.TrimPrefix(s.Target+": "+line, ": "))
		}
	}
	return all
}

func podLines(s *adminapi.Servers) (all []string) {
	switch {
	case s.Warning != "":
		all = append(all, s.Warning)
	case s.ByURL != "":
		all = append(all, "is called by its URL: "+s.ByURL)
	case len(s.Pods) == 0:
		all = append(all, "has no ready pod")
	}
	for _, p := range s.Pods {
		line := fmt.Sprintf("pod %s: %d under way, %s", p.Name, p.Calls, perSecond(p.Rate))
		if p.LeftOut != "" {
			line += "; left out, as " + p.LeftOut
		}
		all = append(all, line)
	}
	return all
}

// limits formats a limit as "4 events at a time and 30 a minute".
func limits(l *adminapi.Limit) string {
	var all []string
	if l.InFlight > 0 {
		all = append(all, plural(int64(l.InFlight), "event", "events")+" at a time")
	}
	if l.Rate > 0 {
		all = append(all, rateInWords(l.Rate))
	}
	if l.By != "" {
		all = []string{cmp.Or(strings.Join(all, " and "), "a fair share") + " for each " + l.By}
	}
	if l.PerPod > 0 {
		all = append(all, plural(int64(l.PerPod), "event", "events")+" at a time for each pod")
	}
	return strings.Join(all, " and ")
}

// rateInWords formats a rate in the first unit that gives a whole number, such as "50 a second" or "100 an hour".
func rateInWords(rate float64) string {
	units := []struct {
		name    string
		seconds float64
	}{{"a second", 1}, {"a minute", 60}, {"an hour", 3600}}
	for _, unit := range units {
		if n := rate * unit.seconds; math.Round(n) >= 1 && math.Abs(n-math.Round(n)) < 1e-6 {
			return fmt.Sprintf("%.0f %s", n, unit.name)
		}
	}
	return strconv.FormatFloat(rate, 'g', 3, 64) + " a second"
}

func inNamespace(f *Fleet) string {
	if f.Namespace == "" {
		return ""
	}
	return " in namespace " + f.Namespace
}

// rateOf formats the last minute's call rate. Low rates are shown as an exact count per minute.
func rateOf(calls int64, rate float64) string {
	if calls < 60 {
		return fmt.Sprintf("%d/min", calls)
	}
	return perSecond(rate)
}

func perSecond(rate float64) string {
	if rate < 100 {
		return fmt.Sprintf("%.1f/s", rate)
	}
	return short(int64(rate)) + "/s"
}

// short formats a number in at most six characters.
func short(n int64) string {
	switch {
	case n < 100_000:
		return fmt.Sprint(n)
	case n < 10_000_000:
		return fmt.Sprintf("%.0fk", float64(n)/1e3)
	}
	return fmt.Sprintf("%.0fM", float64(n)/1e6)
}

func plural(n int64, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return fmt.Sprintf("%d %s", n, many)
}

// words quotes arguments for a shell.
func words(all ...string) string {
	for i, w := range all {
		switch {
		case terminal.Text(w) != w: // contains control or invisible characters
			w = strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(w)
			all[i] = "$'" + terminal.Text(w) + "'"
		case w == "" || strings.ContainsFunc(w, special):
			all[i] = "'" + strings.ReplaceAll(w, "'", `'\''`) + "'"
		}
	}
	return strings.Join(all, " ")
}

// special reports whether a character may need quoting in a shell.
func special(r rune) bool {
	return !(r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' || strings.ContainsRune("-_./:,+@%=", r))
}
