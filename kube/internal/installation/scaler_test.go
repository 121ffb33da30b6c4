package installation

import (
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	clientgoscheme "k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/tools/events"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/client/fake"

	"github.com/sidestep-dev/sidestep/kube/internal/dispatcherpoll"
	"github.com/sidestep-dev/sidestep/kube/internal/dispatcherstatus"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// idleTable is the table of a dispatcher without channels.
type idleTable struct{}

func (idleTable) Epoch() uint64                          { return 0 }
func (idleTable) Observed() uint64                       { return 0 }
func (idleTable) ObservedOf(...string) map[string]uint64 { return nil }
func (idleTable) Receiving(string) error                 { return nil }

// scaled is a Scaler with a fake API server, and three fake dispatchers whose CPU usage the test controls.
type scaled struct {
	*Scaler
	t      *testing.T
	limits manifest.Dispatchers
	events *events.FakeRecorder
	clock  time.Time
	cores  float64
	used   atomic.Int64 // CPU time used, as a time.Duration
}

const dispatchersThere = 3

func newScaled(t *testing.T, replicas int32, more ...client.Object) *scaled {
	t.Helper()
	s := &scaled{t: t, clock: time.Unix(1e9, 0), events: events.NewFakeRecorder(100), limits: manifest.Dispatchers{Min: 2, Max: 10}}
	status := dispatcherstatus.NewHandler(idleTable{})
	status.Load = func(waiting bool) *dispatcherstatus.Load {
		used := time.Duration(s.used.Load())
		l := &dispatcherstatus.Load{Began: time.Unix(1, 0), Processor: used, Ended: used.Seconds() * 1000, Waiting: -1}
		if waiting {
			l.Waiting = 0
		}
		return l
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: status}
	go func() { _ = server.Serve(l) }()
	t.Cleanup(func() { server.Close() })
	_, port, _ := net.SplitHostPort(l.Addr().String())
	labels := map[string]string{"a": "dispatcher"}
	objects := append(more, &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Namespace: "sys", Name: "sidestep-dispatcher"}, Spec: appsv1.DeploymentSpec{Replicas: &replicas},
	})
	for i := range dispatchersThere {
		objects = append(objects, &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Namespace: "sys", Name: string(rune('a' + i)), Labels: labels},
			Status: corev1.PodStatus{Phase: corev1.PodRunning, PodIP: "127.0.0.1", ContainerStatuses: []corev1.ContainerStatus{{
				State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}},
			}}},
		})
	}
	scheme := runtime.NewScheme()
	if err := clientgoscheme.AddToScheme(scheme); err != nil {
		t.Fatal(err)
	}
	c := fake.NewClientBuilder().WithScheme(scheme).WithObjects(objects...).Build()
	logger := slog.New(slog.DiscardHandler)
	d := dispatcherpoll.New(c, "sys", labels, port, logger)
	s.Scaler = NewScaler(c, "sys", "sidestep-dispatcher", func() manifest.Dispatchers { return s.limits }, d, s.events, logger)
	s.Now = func() time.Time { return s.clock }
	return s
}

// pass advances the clock by d, calling Look at the same interval as Start.
func (s *scaled) pass(d time.Duration) {
	s.t.Helper()
	for end := s.clock.Add(d); s.clock.Before(end); {
		s.clock = s.clock.Add(scaleInterval)
		s.used.Add(int64(s.cores * float64(scaleInterval)))
		if err := s.Look(s.t.Context()); err != nil {
			s.t.Fatal(err)
		}
	}
}

func (s *scaled) number() int32 {
	s.t.Helper()
	d := new(appsv1.Deployment)
	if err := s.Client.Get(s.t.Context(), client.ObjectKey{Namespace: "sys", Name: "sidestep-dispatcher"}, d); err != nil {
		s.t.Fatal(err)
	}
	return *d.Spec.Replicas
}

// said returns the Kubernetes events since the last call, one per line.
func (s *scaled) said() (all string) {
	for {
		select {
		case e := <-s.events.Events:
			all += e + "\n"
		default:
			return all
		}
	}
}

func TestWithoutLimitsDispatchersAreLeftToOthers(t *testing.T) {
	t.Parallel()
	s := newScaled(t, 3)
	s.limits, s.cores = manifest.Dispatchers{}, 2
	s.pass(10 * time.Minute)
	if n := s.number(); n != 3 || s.said() != "" || testutil.CollectAndCount(s.Scaler) > 0 {
		t.Errorf("there are %d, and metrics or events", n)
	}
}

func TestDispatchersFollowTheirLoad(t *testing.T) {
	t.Parallel()
	s := newScaled(t, 3)
	s.cores = 1.5
	s.pass(warmUp)
	if n := s.number(); n != 3 {
		t.Errorf("%d dispatchers, as those that there are have just begun", n)
	}
	s.pass(time.Minute)
	if n := s.number(); n != 6 {
		t.Errorf("%d dispatchers, want 6", n)
	}
	if said := s.said(); !strings.Contains(said, "ProcessorTime From 3 to 6: 3 dispatchers use 4.5 cores") {
		t.Errorf("it says %q", said)
	}
	if n := testutil.ToFloat64(s.wanted); n != 6 {
		t.Errorf("the metric says %v", n)
	}
	s.limits.Max = 4
	s.pass(scaleInterval)
	if n := s.number(); n != 4 || !strings.Contains(s.said(), "OutOfBounds") {
		t.Errorf("%d dispatchers, want 4 at most", n)
	}
	s.limits.Max, s.cores = 0, 0
	s.pass(time.Hour)
	if n := s.number(); n != 4 || testutil.CollectAndCount(s.Scaler) > 0 {
		t.Errorf("when it is left to others there are %d", n)
	}
}

func TestAnAutoscalerOfTheUsersWins(t *testing.T) {
	t.Parallel()
	for of, leaves := range map[string]bool{"sidestep-dispatcher": true, "another": false} {
		h := &autoscalingv2.HorizontalPodAutoscaler{ObjectMeta: metav1.ObjectMeta{Namespace: "sys", Name: "theirs"}}
		h.Spec.ScaleTargetRef = autoscalingv2.CrossVersionObjectReference{APIVersion: "apps/v1", Kind: "Deployment", Name: of}
		s := newScaled(t, 3, h)
		s.cores = 1.5
		s.pass(5 * time.Minute)
		if n := s.number(); (n == 3) != leaves {
			t.Errorf("an autoscaler of %s: %d dispatchers", of, n)
		}
		said := s.said()
		if leaves && (strings.Count(said, "\n") != 1 || !strings.Contains(said, "kubectl -n sys delete hpa theirs")) {
			t.Errorf("it says %q", said)
		}
		if n := testutil.ToFloat64(s.wanted); n < 6 {
			t.Errorf("the metric says %v", n)
		}
	}
}

func TestANumberThatWasSetByHandStaysForAnHour(t *testing.T) {
	t.Parallel()
	s := newScaled(t, 3)
	s.cores = 1.5
	d := new(appsv1.Deployment)
	if err := s.Client.Get(t.Context(), client.ObjectKey{Namespace: "sys", Name: "sidestep-dispatcher"}, d); err != nil {
		t.Fatal(err)
	}
	set := func(manager, fields string, at time.Time) metav1.ManagedFieldsEntry {
		return metav1.ManagedFieldsEntry{
			Manager: manager, Operation: metav1.ManagedFieldsOperationUpdate, FieldsType: "FieldsV1",
			Time: &metav1.Time{Time: at}, FieldsV1: metav1.NewFieldsV1(fields),
		}
	}
	untimed := set("kubectl", `{"f:spec":{"f:replicas":{}}}`, s.clock)
	untimed.Time = nil
	const replicas, other = `{"f:spec":{"f:replicas":{}}}`, `{"f:spec":{"f:template":{"f:spec":{}}}}`
	for name, tt := range map[string]struct {
		fields []metav1.ManagedFieldsEntry
		want   time.Duration
	}{
		"nobody":                          {nil, -1},
		"by kubectl":                      {[]metav1.ManagedFieldsEntry{set("kubectl", replicas, s.clock)}, 0},
		"by kubectl, it is not said when": {[]metav1.ManagedFieldsEntry{untimed}, 0},
		"something else":                  {[]metav1.ManagedFieldsEntry{set("kubectl", other, s.clock)}, -1},
		"by the controller":               {[]metav1.ManagedFieldsEntry{set(scaleOwner, replicas, s.clock)}, -1},
		"by an autoscaler that is gone":   {[]metav1.ManagedFieldsEntry{set(hpaOwner, replicas, s.clock)}, -1},
		"at the creation":                 {[]metav1.ManagedFieldsEntry{set("helm", `{"f:spec":{"f:replicas":{},"f:selector":{}}}`, s.clock)}, 0},
		"the last of several": {[]metav1.ManagedFieldsEntry{
			set("helm", replicas, s.clock.Add(-time.Minute)), set("kubectl", replicas, s.clock), set("argo", replicas, s.clock.Add(-time.Hour)),
		}, 0},
	} {
		d.ManagedFields = tt.fields
		if got := s.setByHand(d); got.IsZero() != (tt.want < 0) || tt.want == 0 && !got.Equal(s.clock) {
			t.Errorf("%s: set at %v", name, got)
		}
	}
	d.ManagedFields = []metav1.ManagedFieldsEntry{set("kubectl", replicas, s.clock)}
	said, err := s.other(t.Context(), d)
	if err != nil || !strings.HasPrefix(said, "The number was set to 3, and stays so until 02:46 UTC") {
		t.Errorf("it says %q, %v", said, err)
	}
	s.clock = s.clock.Add(byHandFor)
	if said, err := s.other(t.Context(), d); said != "" || err != nil {
		t.Errorf("an hour later it says %q, %v", said, err)
	}
}
