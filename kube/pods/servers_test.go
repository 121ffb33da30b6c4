package pods

import (
	"fmt"
	"log/slog"
	"runtime"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/sidestep-dev/sidestep/internal/dispatcher/servers"
)

func TestFind_ListsAServicesPodsOrWhyNot(t *testing.T) {
	for want, change := range map[string]func(*objects){
		"80 [10.0.0.7:9101]":   func(*objects) {},
		"9101 [10.0.0.7:9101]": func(o *objects) { o.resize.Spec.ClusterIP = corev1.ClusterIPNone },
		"80 []":                func(o *objects) { o.resizeSlice.Endpoints[0].Conditions.Terminating = ptr(true) },
		"80 [[fd00::7]:9101 10.0.0.8:7]": func(o *objects) {
			_, twin := selects("resize", 9101, sidecarPod("pics-0", "uid-0", "fd00::7"))
			_, other := selects("resize", 7, sidecarPod("pics-1", "uid-1", "10.0.0.8"))
			o.more, o.resize.Spec.ClusterIP = append(o.more, twin, other), "fd01::1"
		},
		directAnnotation:      func(o *objects) { o.resize.Annotations = map[string]string{directAnnotation: "false"} },
		ColocateAnnotation:    func(o *objects) { o.resize.Annotations = map[string]string{ColocateAnnotation: "false"} },
		"Knative":             func(o *objects) { o.resize.Labels = map[string]string{revisionLabel: "r"} },
		"ExternalName":        func(o *objects) { o.resize.Spec.Type = corev1.ServiceTypeExternalName },
		"no selector":         func(o *objects) { o.resize.Spec.Selector = nil },
		"sessionAffinity":     func(o *objects) { o.resize.Spec.SessionAffinity = corev1.ServiceAffinityClientIP },
		"Local":               func(o *objects) { o.resize.Spec.InternalTrafficPolicy = ptr(corev1.ServiceInternalTrafficPolicyLocal) },
		"trafficDistribution": func(o *objects) { o.resize.Spec.TrafficDistribution = ptr("PreferClose") },
		"hints":               func(o *objects) { o.resizeSlice.Endpoints[0].Hints = new(discoveryv1.EndpointHints) },
		"mesh":                func(o *objects) { o.pod.Annotations = map[string]string{meshAnnotations[0]: "{}"} },
		"resize-added":        addedSlice,
		"Cilium":              func(o *objects) { o.resize.Annotations = map[string]string{ciliumGlobal: "true"} },
		"global":              func(o *objects) { o.resize.Annotations = map[string]string{ciliumGlobalOld: "True"} },
		"its host":            func(o *objects) { o.pod.Spec.HostNetwork = true },
	} {
		o := newObjects()
		o.pod.Spec.InitContainers = nil
		change(o)
		s, addresses := Find(kept(t, o.objects()), "", "").Servers[1], []string{}
		for _, p := range s.Pods {
			addresses = append(addresses, p.Address)
		}
		if got := fmt.Sprintln(s.Origins[0].Port, addresses, s.ByURL); !strings.Contains(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

// BenchmarkThousandServices measures one update of the view, with three pods for each Service, and the memory that the view holds.
func BenchmarkThousandServices(b *testing.B) {
	var o Objects
	for i := range 3000 {
		s, slice := selects(fmt.Sprint("step-", i/3), 8080, sidecarPod(fmt.Sprint("pod-", i), fmt.Sprint(i), fmt.Sprintf("10.0.%d.%d", i/250, i%250)))
		if o.Slices = append(o.Slices, slice); i%3 == 0 {
			o.Services = append(o.Services, s)
		}
	}
	heap := func() float64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return float64(m.HeapAlloc) / (1 << 20)
	}
	v, before := servers.NewView(slog.Default()), heap()
	defer v.Close()
	for b.Loop() {
		v.Set(Find(o, "", "").Servers)
	}
	b.ReportMetric(heap()-before, "MiB")
	runtime.KeepAlive(o)
}
