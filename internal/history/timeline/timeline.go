package timeline

import (
	"cmp"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/address"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/terminal"
	"github.com/sidestep-dev/sidestep/internal/history"
	"github.com/sidestep-dev/sidestep/sequence"
)

// Drawer renders event timelines as text.
type Drawer struct {
	terminal.Style
	// Names of steps, by the scheme and host of their URLs.
	Names map[string]string
	// Width is the maximum line width in columns, at least 80. Zero means unlimited.
	Width int
}

// layout holds the column widths of a line.
type layout struct {
	clock, to, how, bar int
	// merged is true if the terminal is too narrow for a remarks column. Remarks then replace the text on how the event travelled.
	merged bool
}

const (
	wide = 120 // minimum width for a separate remarks column
	// narrow is the line width of the narrow layout, not counting the bar.
	narrow = 69
)

func (d *Drawer) layout() layout {
	if d.Width == 0 || d.Width >= wide {
		return layout{clock: 9, to: 24, how: 15, bar: 28}
	}
	return layout{clock: 8, to: 22, how: 17, bar: max(10, min(d.Width-narrow, 28)), merged: true}
}

// Draw makes one line for the event, one for each hop, and one or two for the totals.
func (d *Drawer) Draw(j *Journey) string {
	var b strings.Builder
	t := j.Tally()
	fmt.Fprintf(&b, "  %s  %s\n", d.Bold(j.Title), d.Dim(j.About))
	if j.Channel != "" {
		d.row(&b, t.Total, row{
			took: j.Accepted, to: d.Sign("▸ ", "> ") + Place(j.Channel), status: "202", how: "to the log", paint: d.Blue,
		})
	}
	begin, folded := j.begin(), j.Folded
	if folded != nil {
		j = &Journey{Hops: folded.Hops, Recorded: j.Recorded}
	}
	for i := range j.Hops {
		if i > 0 && sameJoining(&j.Hops[i-1], &j.Hops[i]) {
			continue
		}
		if n := j.Hops[i].Omitted; n > 0 {
			fmt.Fprintf(&b, "  %*s  %s\n", d.layout().clock, "...", d.Dim(terminal.Count(n, "call")+" not shown"))
		}
		r := d.rowOf(&j.Hops[i], j.Hops[i+1:])
		r.at = j.Hops[i].Start.Sub(begin)
		d.row(&b, t.Total, r)
		if h := &j.Hops[i]; h.Pod != "" && (h.Travel != adminapi.InPod || i == 0 || j.Hops[i-1].Pod != h.Pod) {
			fmt.Fprintf(&b, "  %*s    %s\n", d.layout().clock, "", d.Dim("in pod "+terminal.Text(h.Pod)))
		}
		if h := &j.Hops[i]; j.Recorded && h.Status == 0 && h.Failed() && !h.Abandoned && (i == 0 || j.Hops[i-1].Why != h.Why) {
			fmt.Fprintf(&b, "  %*s    %s\n", d.layout().clock, "", d.Dim(terminal.Text(h.Why))) // there is no HTTP status, so print the reason
		}
	}
	if folded != nil {
		fmt.Fprintf(&b, "  %*s  %s\n", d.layout().clock, "...", d.Dim(terminal.Text(folded.Text)))
	}
	d.outcome(&b, &t, j.Recorded)
	return b.String()
}

// row is a line of a timeline.
type row struct {
	at, took time.Duration
	to       string
	status   string
	how      string
	paint    func(string) string
	remark   string
	short    string // optional shorter remark for narrow layouts
}

// rowOf builds the timeline row for h. The given later hops are used only to name h's destination, and may be nil.
func (d *Drawer) rowOf(h *adminapi.Hop, later []adminapi.Hop) row {
	r := row{took: h.Took, to: d.target(h, later), status: fmt.Sprint(h.Status), how: terminal.Text(h.Travel), paint: d.Green}
	recorded := h.Task != "" && h.Subscription == "" // history names a step in Task, as if it were a workflow's task
	switch {
	case h.Late && strings.HasSuffix(h.Dest, fromJoin):
		r.how, r.paint = "wait is over", d.Blue
	case h.Late && h.Leg != adminapi.ToStep:
		r.how, r.paint = "waits for it", d.Yellow
	case inMemory(h):
		r.how, r.paint = "joined", d.Blue
	case stores(h) && h.Leg != adminapi.ToDeadLetter:
		r.how, r.paint = "to the log", d.Blue
		if h.Leg == adminapi.ToSpill {
			r.remark, r.short = "stored, and goes on from here", "stored, goes on"
		}
	case isTaskCall(h) && !recorded, h.Travel == "" && h.Leg == adminapi.ToStep:
		r.how = cmp.Or(terminal.Text(h.Round), "call")
	case h.Leg == adminapi.ToDeadLetter:
		r.how, r.paint = "dead letter", d.Yellow
	case h.Leg != adminapi.ToStep:
		r.how = terminal.Text(h.Leg)
	case h.Travel != adminapi.ShortCircuited:
		r.paint = d.Blue
	}
	if h.Leg == adminapi.ToStep && h.Status == http.StatusAccepted && h.Travel != "" && !recorded {
		if r.remark = "no reply"; h.Late {
			r.remark = "answers later"
		}
	}
	if h.UnderWay {
		r.status, r.how, r.remark, r.paint = "...", "has it now", "", d.Blue
		if stores(h) {
			r.how = "stores it now"
		}
		if h.Called == nil {
			r.how, r.paint = "awaits its turn", d.Yellow
		}
	}
	if h.Ending != "" { // h records a change of state and not a call, so show no HTTP status.
		r.status, r.how, r.remark = "   ", terminal.Text(h.Ending), ""
	}
	arrow := d.Sign("→ ", "-> ")
	if meetsEdit(h) {
		r.how, r.paint, arrow = strings.ReplaceAll(h.Ending, "-", " "), d.Yellow, d.Sign("· ", "- ")
	} else if stores(h) {
		arrow = d.Sign("▸ ", "> ")
	}
	r.to = arrow + r.to
	if h.Attempt > 1 {
		r.remark, r.short = fmt.Sprintf("attempt %d", h.Attempt), ""
	}
	if h.Failed() {
		r.paint = d.Red
		if h.Status == 0 {
			r.status = "---"
		}
		r.remark, r.short = strings.TrimSpace(r.remark+" failed"), ""
	}
	if h.Reference {
		r.byReference(h)
	}
	if h.Queued > 0 && !h.UnderWay {
		r.remark, r.short = strings.TrimPrefix(r.remark+", queued "+terminal.Brief(h.Queued), ", "), cmp.Or(r.short, r.remark)
	}
	if h.ColdStart > 0 {
		waited := terminal.Brief(h.ColdStart) + " for a pod"
		r.remark, r.short = strings.TrimPrefix(r.remark+", waited "+waited, ", "), waited
	}
	switch {
	case h.Ending == string(history.Caught):
		r.status, r.remark, r.paint = "   ", "", d.Yellow
	case h.EndsRun():
		r.status, r.how, r.remark = "   ", "ends the run", ""
	case h.Abandoned:
		r.paint, r.remark = d.Yellow, "cut off"
	case h.Ending == adminapi.Faulted, h.Ending == adminapi.Dead, h.Ending == adminapi.Cancelled:
		r.paint = d.Red
	}
	return r
}

// byReference adds a remark to the row that the step got a URL in place of the event's data.
func (r *row) byReference(h *adminapi.Hop) {
	came, data := "stored", terminal.Size(h.Bytes)+" by reference"
	switch h.Travel {
	case adminapi.ShortCircuited:
		came = "direct"
	case adminapi.InPod:
		came, data = "in pod", "by reference" // the size is known only for data that entered the pod
	}
	if h.Attempt > 1 || h.Failed() {
		r.remark, r.short = r.remark+", "+data, r.remark
	} else {
		r.remark, r.short = data, came+", reference"
	}
}

func (d *Drawer) row(b *strings.Builder, total time.Duration, r row) {
	l := d.layout()
	how, remark := r.how, r.remark
	if l.merged {
		how, remark = cmp.Or(r.short, r.remark, r.how), ""
	}
	line := fmt.Sprintf("  %*s  %s %s  %*s  %s  %s  %s",
		l.clock, terminal.Brief(r.at), d.Pad(r.to, l.to), r.paint(r.status), l.clock, terminal.Brief(r.took),
		r.paint(d.Pad(how, l.how)), d.bar(r.at, r.took, total, l.bar, r.paint), d.Dim(remark))
	b.WriteString(strings.TrimRight(line, " ") + "\n")
}

// bar draws a Gantt bar that shows an interval's position within the total duration.
func (d *Drawer) bar(at, took, total time.Duration, width int, paint func(string) string) string {
	cell := func(d time.Duration) int {
		return int(min(max(0, float64(d)*float64(width)/float64(max(1, total))), float64(width)))
	}
	from := min(cell(at), width-1)
	to := max(cell(at+took), from+1)
	off := d.Sign("·", ".")
	return d.Dim(strings.Repeat(off, from)) +
		paint(strings.Repeat(d.Sign("█", "#"), to-from)) +
		d.Dim(strings.Repeat(off, width-to))
}

// target returns the display name of h's destination. For a channel between two steps, it uses the name of the step that reads it.
func (d *Drawer) target(h *adminapi.Hop, later []adminapi.Hop) string {
	switch {
	case h.Task != "" && (h.Leg == adminapi.ToStep || h.Late):
		return d.pathEnd(h.Task, d.layout().to-len("-> "))
	case h.Step != "" && (h.Leg == adminapi.ToStep || h.Leg == adminapi.ToSpill || h.Late && h.Type == adminapi.StoredRunType):
		return stepOf(h)
	case h.Late:
		return "answer of " + stepOf(h)
	case sequence.IsInner(h.Dest[strings.IndexByte(h.Dest, '/')+1:]):
		for i := range later {
			if next := &later[i]; next.Leg == adminapi.ToStep && next.Step != "" && channelOf(next) == h.Dest {
				return stepOf(next)
			}
		}
	}
	return d.Name(h.Dest)
}

// Name returns the display name of a destination. For a step, that is the name of its Service.
func (d *Drawer) Name(dest string) string {
	if u, err := url.Parse(dest); err == nil && u.Host != "" {
		if name, ok := d.Names[u.Scheme+"://"+u.Host]; ok {
			return terminal.Text(name + strings.TrimSuffix(u.Path, "/"))
		}
	}
	return Place(dest)
}

// Place returns a short form of a destination: the name of its Service or channel if it has one, and otherwise its address. A
// local address is shortened to begin with its port.
func Place(dest string) string {
	u, err := url.Parse(dest)
	if err != nil || u.Host == "" {
		_, channel, _ := strings.Cut(dest, "/")
		switch {
		case strings.HasSuffix(dest, fromJoin):
			channel = "joined event"
		case isJoin(dest):
			channel = "join"
		case IsKept(dest):
			channel = "dead letters"
		}
		return terminal.Text(channelName(cmp.Or(channel, dest)))
	}
	return terminal.Text(address.Short(dest))
}

// channelName turns a generated channel name into a name that the flow's author recognises, such as "step 2 of orders".
func channelName(channel string) string {
	flow, _ := sequence.OwnerOf(channel)
	switch part := sequence.PartOf(channel, channel); {
	case flow == "":
		return channel
	case !sequence.IsInner(channel):
		return flow
	case part.Parallel:
		return fmt.Sprintf("branch %d of %s", part.Number+1, flow)
	default:
		return fmt.Sprintf("step %d of %s", part.Number+1, flow)
	}
}

// StepName replaces a generated channel name within a step's name with a readable one.
func StepName(name string) string {
	const passesOn = "straight to "
	if channel, ok := strings.CutPrefix(name, passesOn); ok {
		return passesOn + channelName(channel)
	}
	return name
}

// IsKept reports whether dest is an internal log for dead letters. Sidestep stores them there if a step has no dead letter sink.
func IsKept(dest string) bool {
	return !strings.Contains(dest, "://") && strings.Contains(dest, "//") && !isJoin(dest)
}

func (d *Drawer) outcome(b *strings.Builder, t *Tally, recorded bool) {
	l := d.layout()
	parts := []string{"steps " + terminal.Brief(t.Steps)}
	if t.Cold > 0 {
		parts = append(parts, "cold starts "+terminal.Brief(t.Cold))
	}
	if t.Pauses > 0 {
		parts = append(parts, "pauses "+terminal.Brief(t.Pauses))
	}
	if t.Waits > 0 {
		parts = append(parts, "waits "+terminal.Brief(t.Waits))
	}
	if t.Hidden > 0 {
		parts = append(parts, "not shown "+terminal.Brief(t.Hidden))
	}
	parts = append(parts, "Sidestep "+terminal.Brief(t.Rest))
	counts := fmt.Sprintf("%s to the log, %s, %d short-circuited",
		terminal.Count(t.Writes, "write"), terminal.Count(t.Calls, "call"), t.Short)
	if t.InPod > 0 {
		counts += fmt.Sprintf(", %d in a pod", t.InPod)
	}
	if recorded {
		if counts = terminal.Count(t.Calls, "call"); t.Failures > 0 && t.Hidden == 0 {
			counts += fmt.Sprintf(", %d failed", t.Failures)
		}
	}
	between := "; "
	if l.merged {
		between = fmt.Sprintf("\n  %*s    ", l.clock, "")
	}
	fmt.Fprintf(b, "  %s  = %s%s%s\n",
		d.Bold(fmt.Sprintf("%*s", l.clock, terminal.Brief(t.Total))), strings.Join(parts, " + "), between, counts)
}

// Live formats one delivery attempt as a self-contained line, for printing attempts as they happen.
func (d *Drawer) Live(h *adminapi.Hop) string {
	r, l := d.rowOf(h, nil), d.layout()
	clock, how, remark := h.Start.Format(time.TimeOnly+".000"), r.how, r.remark
	if l.merged {
		clock, how, remark = h.Start.Format(time.TimeOnly), cmp.Or(r.short, r.remark, r.how), ""
	}
	line := fmt.Sprintf("  %s  %s %s %s  %*s  %s  %s", clock, d.Pad(terminal.Text(h.ID), 12), d.Pad(r.to, l.to),
		r.paint(r.status), l.clock, terminal.Brief(r.took), r.paint(d.Pad(how, l.how)), d.Dim(remark))
	line = strings.TrimRight(line, " ") + "\n"
	if h.Missed > 0 {
		line = fmt.Sprintf("  ... and %d that were too quick to be shown\n", h.Missed) + line
	}
	return line
}
