package reconcile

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
	"github.com/sidestep-dev/sidestep/kube/internal/dispatcherstatus"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

const (
	// scaleEvery is how often it is looked whether there are as many dispatchers as are needed.
	scaleEvery = 15 * time.Second
	// startsFor is how long a dispatcher is busy with its own start. That is no reason to have another,
	// which would be as busy.
	startsFor = time.Minute
	// byHandFor is how long a number stays that somebody has set.
	byHandFor = time.Hour
	// scaleOwner is the field manager under which the Scaler sets the number.
	scaleOwner = "sidestep-controller"
	// hpaOwner is the field manager of an autoscaler. The number that a deleted autoscaler left does
	// not count as set by hand.
	hpaOwner = "kube-controller-manager"
)

// Scaler sees to it that there are as many dispatchers as are needed, while config-sidestep says between
// which numbers to choose. Others come first:
//
//	a HorizontalPodAutoscaler of the Deployment, also KEDA's --> it scales; wanted is a metric for it
//	kubectl scale --> that number stays for an hour, if it is not below the least; 0 stays until somebody changes it
//
// It is a manager.Runnable, and a prometheus.Collector.
type Scaler struct {
	// Client reads from and writes to the API server itself.
	Client client.Client
	// Namespace and Deployment name the dispatchers' Deployment.
	Namespace, Deployment string
	// Limits returns the limits in config-sidestep; zero leaves scaling to others.
	Limits      func() manifest.Dispatchers
	Dispatchers *Dispatchers
	Events      events.EventRecorder
	Logger      *slog.Logger
	// Now is the time; nil: time.Now.
	Now func() time.Time

	// Only Start uses the fields below.
	past   capacity.Past
	limits manifest.Dispatchers
	seen   map[string]reported // by the name of the pod
	teller string              // which says how many events wait
	told   string              // the other scaler that was last reported
	byHand handSet
	number int32 // as it was last set, or seen without an owner; else 0

	wanted, needed *prometheus.GaugeVec
}

// reported is a dispatcher's last load report, and its time. first is when the dispatcher was first heard of.
type reported struct {
	first, at time.Time
	*dispatcherstatus.Load
}

// handSet is a number of which the API server does not say when it was set.
type handSet struct {
	who    string
	number int32
	at     time.Time // when it was seen first
}

// NewScaler makes a Scaler that keeps within limits.
func NewScaler(c client.Client, namespace, deployment string, limits func() manifest.Dispatchers, d *Dispatchers, e events.EventRecorder, l *slog.Logger) *Scaler {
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

// Start looks now and then until ctx ends.
func (s *Scaler) Start(ctx context.Context) error {
	t := time.NewTicker(scaleEvery)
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

// forget begins anew: somebody else may have scaled meanwhile.
func (s *Scaler) forget() {
	s.past, s.seen, s.teller, s.told = capacity.Past{}, nil, "", ""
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
		if other != s.told {
			s.told = other
			s.Events.Eventf(d, nil, normal, "LeftToOthers", "Scale", "%s", other)
		}
		return nil
	}
	s.told = ""
	if decision.Number == number {
		return nil
	}
	return s.scale(ctx, d, number, &decision)
}

// scale changes the number, unless somebody else did so meanwhile.
func (s *Scaler) scale(ctx context.Context, d *appsv1.Deployment, from int, to *capacity.Decision) error {
	scale := &autoscalingv1.Scale{
		ObjectMeta: metav1.ObjectMeta{Namespace: d.Namespace, Name: d.Name, ResourceVersion: d.ResourceVersion},
		Spec:       autoscalingv1.ScaleSpec{Replicas: int32(to.Number)},
	}
	err := s.Client.SubResource("scale").Update(ctx, d, client.WithSubResourceBody(scale), client.FieldOwner(scaleOwner))
	switch {
	case apierrors.IsConflict(err):
		return nil // it is looked at again soon
	case err != nil:
		return fmt.Errorf("scale the dispatchers: %w", err)
	}
	s.number, s.byHand = int32(to.Number), handSet{}
	s.Logger.Info("dispatchers are scaled", "from", from, "to", to.Number, "reason", to.Reason, "why", to.Text)
	s.Events.Eventf(d, nil, normal, string(to.Reason), "Scale", "From %d to %d: %s", from, to.Number, to.Text)
	return nil
}

// other describes anything else that scales the dispatchers, or returns "".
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

// setByHand returns when somebody other than the Scaler or an autoscaler set the number; zero if
// nobody did. The API server keeps that with the object, but for "kubectl scale" it leaves out when
// it was: then it is the first time that the Scaler has seen this number.
func (s *Scaler) setByHand(d *appsv1.Deployment) (last time.Time) {
	byHand, now := handSet{}, s.now()
	defer func() { s.byHand = byHand }()
	if d.Spec.Replicas != nil && !slices.ContainsFunc(d.ManagedFields, ownsNumber) {
		// After a server-side apply without a number, as by Helm 4, the API server does not note who scales.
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
			continue // the API server's default, which it attributes to the Deployment's creator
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
	return m.FieldsV1 != nil && json.Unmarshal(m.FieldsV1.Raw, &fields) == nil && fields.Spec[name] != nil
}

// sample asks the dispatchers for their load since the last time.
func (s *Scaler) sample(ctx context.Context, number int) (capacity.Sample, error) {
	now := s.now()
	sample := capacity.Sample{At: now, Number: number, Waiting: -1}
	replicas, err := s.Dispatchers.replicas(ctx)
	if err != nil {
		return sample, fmt.Errorf("list dispatchers: %w", err)
	}
	seen := make(map[string]reported)
	var underWay int64
	teller := ""
	for _, r := range s.Dispatchers.loads(ctx, replicas, s.teller) {
		if r.err != nil || r.answer.Load == nil {
			continue
		}
		is, was := r.answer.Load, s.seen[r.replica]
		if was.Load == nil || !was.Began.Equal(is.Began) {
			was = reported{first: now, at: now}
		}
		seen[r.replica] = reported{was.first, now, is}
		if teller == "" || r.replica == s.teller {
			teller = r.replica
		}
		underWay += int64(is.InFlight)
		if is.Waiting >= 0 {
			sample.Waiting = max(sample.Waiting, is.Waiting)
		}
		if took := now.Sub(was.at).Seconds(); took > 0 && now.Sub(was.first) > startsFor {
			sample.Reports = append(sample.Reports, capacity.Report{
				Cores: (is.Processor - was.Processor).Seconds() / took, Events: (is.Ended - was.Ended) / took, Places: is.Places,
			})
		}
	}
	s.seen, s.teller = seen, teller
	if sample.Waiting >= 0 {
		sample.Waiting = max(0, sample.Waiting-underWay)
	}
	return sample, nil
}
