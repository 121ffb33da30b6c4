package installation

import (
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client/fake"

	"github.com/sidestep-dev/sidestep/kube/clusterbackends"
	"github.com/sidestep-dev/sidestep/kube/internal/dispatcherpoll"
)

// oneDispatcher returns a System, a dispatcher Pod that the test must create, and the flag that the Pod reports as Answer.EarlySteps.
func oneDispatcher(t *testing.T) (s *System, pod *corev1.Pod, knows *atomic.Bool) {
	t.Helper()
	knows = new(atomic.Bool)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	dispatcher := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		answer := `{"partitions":true}`
		if knows.Load() {
			answer = `{"partitions":true,"earlySteps":true}`
		}
		_, _ = io.WriteString(w, answer)
	})}
	go func() { _ = dispatcher.Serve(l) }()
	t.Cleanup(func() { dispatcher.Close() })
	_, port, _ := net.SplitHostPort(l.Addr().String())
	state := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "sys", Name: clusterbackends.StateName}}
	pod = &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "sys", Name: "a"},
		Status: corev1.PodStatus{Phase: corev1.PodRunning, PodIP: "127.0.0.1", ContainerStatuses: []corev1.ContainerStatus{{
			State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}},
		}}},
	}
	api := fake.NewClientBuilder().WithObjects(state).Build()
	logger := slog.New(slog.DiscardHandler)
	s = &System{
		Client: api, Reader: api, Namespace: "sys", Logger: logger,
		Dispatchers: dispatcherpoll.New(api, "sys", nil, port, logger),
	}
	return s, pod, knows
}

// Steps must not start before their event is stored while an older dispatcher runs, because it would run them a second time.
func TestStepsBeginEarlyOnceNoOlderDispatcherIsThere(t *testing.T) {
	s, pod, knows := oneDispatcher(t)
	api := s.Client
	now := time.Unix(1e9, 0)
	s.Now = func() time.Time { return now }
	want := func(begin bool, when string) {
		t.Helper()
		done, err := s.tryEarlySteps(t.Context())
		cm, readErr := s.stateMap(t.Context())
		if err != nil || readErr != nil {
			t.Fatal(err, readErr)
		}
		if is := clusterbackends.StepsBeginEarly(cm); done != begin || is != begin {
			t.Errorf("%s: steps begin early: %t, want %t", when, is, begin)
		}
	}
	want(false, "without dispatchers")
	if err := api.Create(t.Context(), pod); err != nil {
		t.Fatal(err)
	}
	want(false, "while an older one is there")
	knows.Store(true)
	want(true, "when all know of it")

	cm, err := s.stateMap(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	clusterbackends.AnnounceOlderRelease(cm, now.Add(time.Hour))
	if err := api.Update(t.Context(), cm); err != nil {
		t.Fatal(err)
	}
	want(false, "before an older release")
	now = now.Add(2 * time.Hour)
	want(true, "when none came")
}

func TestAnUpgradeEndsTheHourAfterARollback(t *testing.T) {
	s, pod, knows := oneDispatcher(t)
	s.Deployment = "sidestep-dispatcher"
	deployment := &appsv1.Deployment{ObjectMeta: metav1.ObjectMeta{Namespace: "sys", Name: s.Deployment}}
	if err := errors.Join(s.Client.Create(t.Context(), pod), s.Client.Create(t.Context(), deployment)); err != nil {
		t.Fatal(err)
	}
	for _, step := range []struct {
		after, revision        string
		newer, rollback, lasts bool
	}{
		{after: "the command", revision: "3", newer: true, rollback: true, lasts: true},
		{after: "the rollout of the older release has begun", revision: "4", newer: true, lasts: true},
		{after: "a restart of the older release", revision: "5", lasts: true},
		{after: "the upgrade", revision: "6", newer: true},
		{after: "a second rollback", revision: "6", newer: true, rollback: true, lasts: true},
		{after: "the second upgrade", revision: "8", newer: true},
	} {
		deployment.Annotations = map[string]string{"deployment.kubernetes.io/revision": step.revision}
		knows.Store(step.newer)
		err := s.Client.Update(t.Context(), deployment)
		if step.rollback {
			err = errors.Join(err, s.announceOlderRelease(t.Context()))
		}
		_, tryErr := s.tryEarlySteps(t.Context())
		state, readErr := s.stateMap(t.Context())
		if err := errors.Join(err, tryErr, readErr); err != nil {
			t.Fatal(err)
		}
		if lasts := clusterbackends.BesideOlderRelease(state, s.now()); lasts != step.lasts {
			t.Errorf("after %s the hour lasts: %t, want %t", step.after, lasts, step.lasts)
		}
	}
}
