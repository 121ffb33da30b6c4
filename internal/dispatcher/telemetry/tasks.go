package telemetry

import (
	"errors"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
)

// maxTasks limits the task labels per workflow. It is twice the limit for one definition, as later versions can add new names.
const maxTasks = 512

// otherTask is the label for all tasks beyond maxTasks. It cannot collide with a real task path.
const otherTask = "~other"

// taskMeters counts the starts, calls and faults of workflow tasks, both as Prometheus metrics and over the last minute.
type taskMeters struct {
	begun, faults *prometheus.CounterVec
	calls         *prometheus.HistogramVec
	began         time.Time
	workflows     sync.Map // log name -> *workflowMeter
}

type workflowMeter struct {
	mu    sync.Mutex
	tasks map[string]*taskMeter
}

type taskMeter struct {
	labels []string
	begun  prometheus.Counter
	calls  map[int]prometheus.Observer // keyed by HTTP status
	parts  [meterParts]taskPart
}

type taskPart struct {
	at int64 // the bucket's Unix time divided by meterPart
	adminapi.TaskActivity
}

func newTaskMeters(r prometheus.Registerer) *taskMeters {
	s := &taskMeters{
		began: time.Now(),
		begun: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "sidestep_workflow_tasks_total",
			Help: "Tasks of workflows that have begun, by their paths.",
		}, []string{"namespace", "channel", "task"}),
		faults: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "sidestep_workflow_faults_total",
			Help: "Runs that have ended with an error at a task: raised (as the workflow intends) or failed (a dead letter).",
		}, []string{"namespace", "channel", "task", "ending"}),
		calls: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name:    "sidestep_workflow_call_duration_seconds",
			Help:    "Duration of the calls that tasks of workflows make, by what was answered.",
			Buckets: buckets,
		}, []string{"namespace", "channel", "task", "code"}),
	}
	r.MustRegister(s.begun, s.faults, s.calls)
	return s
}

func (s *taskMeters) hop(h *channel.Hop) {
	known, ok := s.workflows.Load(h.Channel.LogName())
	if !ok {
		known, _ = s.workflows.LoadOrStore(h.Channel.LogName(), &workflowMeter{tasks: make(map[string]*taskMeter)})
	}
	w, now := known.(*workflowMeter), h.Start.Add(h.Took)
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, one := range h.Began.All() {
		m := s.meterOf(w, h.Channel, one.Task)
		m.begun.Add(float64(one.Times))
		m.part(now).Begun += int64(one.Times)
	}
	if h.Task == "" || h.Leg != channel.ToStep || h.Halt == flow.RunSleeps || egress.FoundNoPlace(h.Result) {
		return
	}
	m := s.meterOf(w, h.Channel, h.Task)
	p := m.part(now)
	if !h.IsTaskCall() {
		ending := "raised"
		if h.Final {
			ending = "failed"
		}
		s.faults.WithLabelValues(append(m.labels[:3:3], ending)...).Inc()
		p.Faults++
		return
	}
	status := h.Result.Status
	if m.calls[status] == nil {
		m.calls[status] = s.calls.WithLabelValues(append(m.labels[:3:3], statusLabel(status))...)
	}
	m.calls[status].Observe(h.CallTime().Seconds())
	p.Calls++
	if p.Took += h.CallTime(); h.Result.Err != nil && !errors.Is(h.Result.Err, flow.ErrAbandoned) {
		p.Failed++
	}
}

func (s *taskMeters) meterOf(w *workflowMeter, c *channel.Channel, task string) *taskMeter {
	if w.tasks[task] == nil && (len(w.tasks) >= maxTasks || !utf8.ValidString(task)) {
		task = otherTask
	}
	m := w.tasks[task]
	if m == nil {
		task = strings.Clone(task)
		m = &taskMeter{labels: []string{c.Namespace, c.Name, task}, calls: make(map[int]prometheus.Observer)}
		m.begun, w.tasks[task] = s.begun.WithLabelValues(m.labels...), m
	}
	return m
}

func (m *taskMeter) part(now time.Time) *taskPart {
	at := now.UnixNano() / int64(meterPart)
	p := &m.parts[at%int64(meterParts)]
	if p.at != at {
		*p = taskPart{at: at}
	}
	return p
}

// Tasks returns the last minute's activity of a channel's workflow, keyed by task path, and the number of seconds covered.
func (m *Metrics) Tasks(c *channel.Channel, now time.Time) (all map[string]adminapi.TaskActivity, seconds float64) {
	all, seconds = make(map[string]adminapi.TaskActivity), secondsCounted(m.tasks.began, now)
	known, ok := m.tasks.workflows.Load(c.LogName())
	if !ok {
		return all, seconds
	}
	w, oldest := known.(*workflowMeter), now.Add(-time.Minute).UnixNano()/int64(meterPart)
	w.mu.Lock()
	defer w.mu.Unlock()
	for task, one := range w.tasks {
		for _, p := range one.parts {
			if p.at > oldest {
				all[task] = all[task].Plus(p.TaskActivity)
			}
		}
	}
	return all, seconds
}

func begunOf(t *flow.Trail) (all []adminapi.Begun) {
	for _, one := range t.All() {
		all = append(all, adminapi.Begun(one))
	}
	return all
}
