package installation

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	appsv1 "k8s.io/api/apps/v1"
	autoscalingv1 "k8s.io/api/autoscaling/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/events"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/internal/admin/capacity"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
	"github.com/sidestep-dev/sidestep/kube/internal/dispatcherpoll"
	"github.com/sidestep-dev/sidestep/kube/internal/dispatcherstatus"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

const (
	// scaleInterval is how often the number of dispatchers is reevaluated.
	scaleInterval = 15 * time.Second
	// warmUp is how long a new dispatcher's load is ignored. Otherwise its startup work could cause another scale-up.
	warmUp = time.Minute
	// byHandFor is how long the Scaler leaves a manually set replica count unchanged.
	byHandFor = time.Hour
	// scaleOwner is the field manager under which the Scaler sets the replica count.
	scaleOwner = "sidestep-controller"
	// hpaOwner is the field manager that HorizontalPodAutoscalers write as. It lets us tell a replica count left by a deleted autoscaler
	// from one set by hand.
	hpaOwner = "kube-controller-manager"
)

// Scaler scales the dispatchers to their load, if config-sidestep sets a minimum and a maximum. Other ways of scaling take precedence:
//
//   - If a HorizontalPodAutoscaler (including KEDA's) targets the Deployment, the Scaler leaves the scaling to it. That autoscaler
//     can use the metric sidestep_dispatchers_wanted.
//   - A count set with "kubectl scale" stays for an hour, unless it is below the minimum. A count of 0 stays until somebody changes it.
//
// A Scaler is a manager.Runnable, and a prometheus.Collector.
type Scaler struct {
	// Client reads from and writes to the API server itself.
	Client client.Client
	// Namespace and Deployment name the dispatchers' Deployment.
	Namespace, Deployment string
	// Limits returns the minimum and maximum number of dispatchers from config-sidestep. The zero value turns the Scaler off.
	Limits      func() manifest.Dispatchers
	Dispatchers *dispatcherpoll.Dispatchers
	Events      events.EventRecorder
	Logger      *slog.Logger
	// Now defaults to time.Now.
	Now func() time.Time

	// Only Start uses the fields below.
	past        capacity.Past
	limits      manifest.Dispatchers
	seen        map[string]reported // latest load reports, keyed by pod name
	reporter    string              // the pod that reports the backlog
	lastMessage string              // last message emitted about another scaler
	byHand      handSet
	number      int32 // last known replica count, or 0; reveals changes that managedFields does not record

	wanted, needed *prometheus.GaugeVec
}

// reported is a dispatcher's latest load report, with the times of its first and latest reports.
type reported struct {
	first, at time.Time
	*dispatcherstatus.Load
}

// handSet remembers a replica count that somebody set manually. The API server does not always record when, so we keep the time.
type handSet struct {
	who    string
	number int32
	at     time.Time // when the Scaler first saw the count
}

// NewScaler returns a Scaler for the given Deployment.
func NewScaler(c client.Client, namespace, deployment string, limits func() manifest.Dispatchers, d *dispatcherpoll.Dispatchers, e events.EventRecorder, l *slog.Logger) *Scaler {
	return &Scaler{
		Client: c, Namespace: namespace, Deployment: deployment, Limits: limits, Dispatchers: d, Events: e, Logger: l,
		wanted: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "sidestep_dispatchers_wanted",
			Help: "Dispatchers that there should be, while config-sidestep says between which numbers to choose.",
		}, nil),
		needed: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "sidestep_dispatchers_needed",
			Help: "Dispatchers that one reason alone asks for just now, whatever was needed before: ProcessorTime, EventsWait, StepsTakeMore.",
		}, []string{"reason"}),
	}
}

// Describe implements prometheus.Collector.
func (s *Scaler) Describe(ch chan<- *prometheus.Desc) { s.wanted.Describe(ch); s.needed.Describe(ch) }

// Collect implements prometheus.Collector.
func (s *Scaler) Collect(ch chan<- prometheus.Metric) { s.wanted.Collect(ch); s.needed.Collect(ch) }

// NeedLeaderElection implements manager.LeaderElectionRunnable.
func (s *Scaler) NeedLeaderElection() bool { return true }

// Start calls Look periodically until ctx ends.
func (s *Scaler) Start(ctx context.Context) error {
	t := time.NewTicker(scaleInterval)
	defer t.Stop()
	defer s.forget()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-t.C:
		}
		if err := panics.Contain(s.Logger, func() error { return s.Look(ctx) }, "loop", "scaler"); err != nil && ctx.Err() == nil {
			s.Logger.Error("cannot see to the number of dispatchers; trying again", "error", err)
		}
	}
}

// forget clears the Scaler's past samples and its metrics. They no longer apply once the Scaler stops or its limits change.
func (s *Scaler) forget() {
	s.past, s.seen, s.reporter, s.lastMessage = capacity.Past{}, nil, "", ""
	s.wanted.Reset()
	s.needed.Reset()
}

func (s *Scaler) now() time.Time {
	if s.Now != nil {
		return s.Now()
	}
	return time.Now()
}

// Look sets the number of dispatchers to the number needed, unless something else scales them.
func (s *Scaler) Look(ctx context.Context) error {
	limits := s.Limits()
	if limits != s.limits {
		s.forget()
		s.limits = limits
	}
	if limits.Max == 0 {
		return nil
	}
	d := new(appsv1.Deployment)
	if err := s.Client.Get(ctx, types.NamespacedName{Namespace: s.Namespace, Name: s.Deployment}, d); err != nil {
		return fmt.Errorf("read the dispatchers' Deployment: %w", err)
	}
	number := 1
	if d.Spec.Replicas != nil {
		number = int(*d.Spec.Replicas)
	}
	sample, err := s.sample(ctx, number)
	if err != nil {
		return err
	}
	var decision capacity.Decision
	decision, s.past = capacity.Limits{Min: limits.Min, Max: limits.Max}.Decide(s.past, sample)
	s.wanted.WithLabelValues().Set(float64(decision.Number))
	for reason, n := range decision.Needs {
		s.needed.WithLabelValues(string(reason)).Set(n)
	}
	other, err := s.other(ctx, d)
	if err != nil {
		return err
	}
	if other != "" {
		if other != s.lastMessage {
			s.lastMessage = other
			s.Events.Eventf(d, nil, normal, "LeftToOthers", "Scale", "%s", other)
		}
		return nil
	}
	s.lastMessage = ""
	if decision.Number == number {
		return nil
	}
	return s.scale(ctx, d, number, &decision)
}

// scale sets the replica count, unless the Deployment has changed since it was read.
func (s *Scaler) scale(ctx context.Context, d *appsv1.Deployment, from int, to *capacity.Decision) error {
	scale := &autoscalingv1.Scale{
		ObjectMeta: metav1.ObjectMeta{Namespace: d.Namespace, Name: d.Name, ResourceVersion: d.ResourceVersion},
		Spec:       autoscalingv1.ScaleSpec{Replicas: int32(to.Number)},
	}
	err := s.Client.SubResource("scale").Update(ctx, d, client.WithSubResourceBody(scale), client.FieldOwner(scaleOwner))
	switch {
	case apierrors.IsConflict(err):
		return nil // the next tick tries again
	case err != nil:
		return fmt.Errorf("scale the dispatchers: %w", err)
	}
	s.number, s.byHand = int32(to.Number), handSet{}
	s.Logger.Info("dispatchers are scaled", "from", from, "to", to.Number, "reason", to.Reason, "why", to.Text)
	s.Events.Eventf(d, nil, normal, string(to.Reason), "Scale", "From %d to %d: %s", from, to.Number, to.Text)
	return nil
}

// other returns a description of anything else that scales the dispatchers, or "" if there is nothing.
func (s *Scaler) other(ctx context.Context, d *appsv1.Deployment) (string, error) {
	var all autoscalingv2.HorizontalPodAutoscalerList
	if err := s.Client.List(ctx, &all, client.InNamespace(s.Namespace)); err != nil {
		return "", fmt.Errorf("list autoscalers: %w", err)
	}
	for i := range all.Items {
		h := &all.Items[i]
		if of := h.Spec.ScaleTargetRef; of.Kind == "Deployment" && of.Name == d.Name && strings.HasPrefix(of.APIVersion, "apps/") {
			return fmt.Sprintf("HorizontalPodAutoscaler %s scales the dispatchers. To have them follow what waits as well: kubectl -n %s delete hpa %s, and leave it out of what you install",
				h.Name, h.Namespace, h.Name), nil
		}
	}
	if until := s.setByHand(d).Add(byHandFor); s.now().Before(until) && d.Spec.Replicas != nil && int(*d.Spec.Replicas) >= s.limits.Min {
		return fmt.Sprintf("The number was set to %d, and stays so until %s", *d.Spec.Replicas, until.UTC().Format("15:04 MST")), nil
	}
	return "", nil
}

// setByHand returns when the replica count was last set manually, or zero if it was not. The time comes from the managed fields.
// "kubectl scale" records no time there, so in that case the result is when the Scaler first saw the count.
func (s *Scaler) setByHand(d *appsv1.Deployment) (last time.Time) {
	byHand, now := handSet{}, s.now()
	defer func() { s.byHand = byHand }()
	if d.Spec.Replicas != nil && !slices.ContainsFunc(d.ManagedFields, ownsNumber) {
		// No field manager owns spec.replicas. That happens after Helm 4 applies a Deployment that omits the field. We cannot tell who set
		// the count, so treat any change that we did not make as manual.
		if s.number == *d.Spec.Replicas {
			byHand = s.byHand
		} else if s.number != 0 {
			byHand = handSet{number: *d.Spec.Replicas, at: now}
		}
		s.number = *d.Spec.Replicas
		return byHand.at
	}
	s.number = 0
	for _, m := range d.ManagedFields {
		if m.Manager == scaleOwner || m.Manager == hpaOwner || !ownsNumber(m) || d.Spec.Replicas == nil || m.Time != nil && !m.Time.After(last) {
			continue
		}
		if ownsField(m, "f:selector") && *d.Spec.Replicas == 1 {
			continue // not set by hand: the API server defaults to 1, and attributes that to the Deployment's creator
		}
		if m.Time != nil {
			last = m.Time.Time
			continue
		}
		if byHand = s.byHand; byHand.at.IsZero() || byHand.number != *d.Spec.Replicas || byHand.who != m.Manager {
			byHand = handSet{who: m.Manager, number: *d.Spec.Replicas, at: now}
		}
		if byHand.at.After(last) {
			last = byHand.at
		}
	}
	return last
}

func ownsNumber(m metav1.ManagedFieldsEntry) bool { return ownsField(m, "f:replicas") }

// ownsField reports whether a manager has set a field of the spec.
func ownsField(m metav1.ManagedFieldsEntry, name string) bool {
	var fields struct {
		Spec map[string]json.RawMessage `json:"f:spec"`
	}
	return m.FieldsV1 != nil && json.Unmarshal(m.FieldsV1.GetRawBytes(), &fields) == nil && fields.Spec[name] != nil
}

// sample polls the dispatchers for their load since the previous sample.
func (s *Scaler) sample(ctx context.Context, number int) (capacity.Sample, error) {
	now := s.now()
	sample := capacity.Sample{At: now, Number: number, Waiting: -1}
	replicas, err := s.Dispatchers.Replicas(ctx)
	if err != nil {
		return sample, fmt.Errorf("list dispatchers: %w", err)
	}
	seen := make(map[string]reported)
	var inFlight int64
	reporter := ""
	for _, r := range s.Dispatchers.Loads(ctx, replicas, s.reporter) {
		if r.Err != nil || r.Answer.Load == nil {
			continue
		}
		is, was := r.Answer.Load, s.seen[r.Replica]
		if was.Load == nil || !was.Began.Equal(is.Began) {
			was = reported{first: now, at: now}
		}
		seen[r.Replica] = reported{was.first, now, is}
		if reporter == "" || r.Replica == s.reporter {
			reporter = r.Replica
		}
		inFlight += int64(is.InFlight)
		if is.Waiting >= 0 {
			sample.Waiting = max(sample.Waiting, is.Waiting)
		}
		if took := now.Sub(was.at).Seconds(); took > 0 && now.Sub(was.first) > warmUp {
			sample.Reports = append(sample.Reports, capacity.Report{
				Cores: (is.Processor - was.Processor).Seconds() / took, Events: (is.Ended - was.Ended) / took, Places: is.Places,
			})
		}
	}
	s.seen, s.reporter = seen, reporter
	if sample.Waiting >= 0 {
		sample.Waiting = max(0, sample.Waiting-inFlight)
	}
	return sample, nil
}
