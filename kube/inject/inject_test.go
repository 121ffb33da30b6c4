package inject

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"reflect"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/sidestep-dev/sidestep/kube/pods"
)

var update = flag.Bool("update", false, "write testdata anew")

// asks returns a pod with two steps that requests a sidecar.
func asks() *corev1.Pod {
	return &corev1.Pod{
		TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Pod"},
		ObjectMeta: metav1.ObjectMeta{
			GenerateName: "pics-", Labels: map[string]string{"app": "pics", Label: "true"},
			Annotations: map[string]string{PortsAnnotation: "9101, 9102"},
		},
		Spec: corev1.PodSpec{
			InitContainers: []corev1.Container{{Name: "fetch", Image: "fetch"}},
			Containers: []corev1.Container{
				{Name: "resize", Image: "resize", VolumeMounts: []corev1.VolumeMount{{Name: "tmp", MountPath: "/tmp"}}},
				{Name: "caption", Image: "caption"},
			},
			Volumes: []corev1.Volume{{Name: "tmp", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}}},
		},
	}
}

func inject(t *testing.T, p *corev1.Pod) *corev1.Pod {
	t.Helper()
	if err := Inject(p, "registry.example/sidecar:1"); err != nil {
		t.Fatal(err)
	}
	return p
}

func sidecarOf(t *testing.T, p *corev1.Pod) *corev1.Container {
	t.Helper()
	for i := range p.Spec.InitContainers {
		if p.Spec.InitContainers[i].Name == pods.Container {
			return &p.Spec.InitContainers[i]
		}
	}
	t.Fatalf("there is no sidecar: %+v", p.Spec)
	return nil
}

func arg(t *testing.T, c *corev1.Container, name string) string {
	t.Helper()
	for _, a := range c.Args {
		if v, ok := strings.CutPrefix(a, name+"="); ok {
			return v
		}
	}
	return ""
}

// Run "go test ./kube/inject -update" to regenerate the golden file.
func TestWhatIsInjectedIsAsItIsWritten(t *testing.T) {
	got, err := yaml.Marshal(inject(t, asks()))
	if err != nil {
		t.Fatal(err)
	}
	const file = "testdata/injected.yaml"
	if *update {
		if err := os.WriteFile(file, got, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if string(got) != string(want) {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func TestASecondTimeChangesNothing(t *testing.T) {
	p := inject(t, asks())
	was := p.DeepCopy()
	if inject(t, p); !reflect.DeepEqual(p, was) {
		t.Errorf("got %+v\nwant %+v", p, was)
	}
}

func TestOnlyPodsThatAskGetOne(t *testing.T) {
	for _, labels := range []map[string]string{nil, {Label: "false"}, {Label: ""}} {
		p := asks()
		p.Labels = labels
		was := p.DeepCopy()
		if inject(t, p); !reflect.DeepEqual(p, was) {
			t.Errorf("labels %v: it got one", labels)
		}
	}
}

// Dispatchers must recognize the injected sidecar.
func TestWhatIsInjectedIsFound(t *testing.T) {
	p := inject(t, asks())
	p.Namespace, p.Name, p.UID = "n", "pics-0", "uid"
	p.Status = corev1.PodStatus{
		Phase: corev1.PodRunning, PodIP: "10.0.0.7",
		Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}},
	}
	name, port := "", int32(9101)
	s := &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Namespace: "n", Name: "resize"},
		Spec:       corev1.ServiceSpec{Selector: p.Labels, Ports: []corev1.ServicePort{{Port: 80}}},
	}
	slice := &discoveryv1.EndpointSlice{
		ObjectMeta: metav1.ObjectMeta{Namespace: "n", Name: "resize-x", Labels: map[string]string{
			discoveryv1.LabelServiceName: "resize", discoveryv1.LabelManagedBy: "endpointslice-controller.k8s.io",
		}},
		AddressType: discoveryv1.AddressTypeIPv4,
		Ports:       []discoveryv1.EndpointPort{{Name: &name, Port: &port}},
		Endpoints: []discoveryv1.Endpoint{{
			Addresses: []string{"10.0.0.7"},
			TargetRef: &corev1.ObjectReference{Kind: "Pod", Namespace: "n", Name: "pics-0", UID: "uid"},
		}},
	}
	f := pods.Find(pods.Objects{Services: []*corev1.Service{s}, Slices: []*discoveryv1.EndpointSlice{slice}, Pods: []*corev1.Pod{p}}, "", "")
	if len(f.Map.Pods) != 1 || f.Map.Pods[0].Sidecar != "http://10.0.0.7:9300" || f.Refusals != nil {
		t.Errorf("found %+v, refused %v", f.Map, f.Refusals)
	}
}

func TestPortsAreThoseThatAreDeclaredUnlessTheyAreNamed(t *testing.T) {
	tests := map[string]struct {
		annotation string // "-" omits the annotation
		declared   []corev1.ContainerPort
		allow      string
		listen     string
	}{
		"named":         {"9101,[::1]:9102", nil, "9101,[::1]:9102", ":9300"},
		"declared":      {"-", []corev1.ContainerPort{{ContainerPort: 8080}, {ContainerPort: 8081, Protocol: "TCP"}}, "8080,8081", ":9300"},
		"declared UDP":  {"-", []corev1.ContainerPort{{ContainerPort: 53, Protocol: "UDP"}, {ContainerPort: 53, Protocol: "TCP"}}, "53", ":9300"},
		"both":          {"9101", []corev1.ContainerPort{{ContainerPort: 8080}}, "9101", ":9300"},
		"the sidecar's": {"9300", []corev1.ContainerPort{{ContainerPort: 9301}}, "9300", ":9302"},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			p := asks()
			p.Annotations[PortsAnnotation] = tt.annotation
			if tt.annotation == "-" {
				p.Annotations = nil
			}
			p.Spec.Containers[1].Ports = tt.declared
			c := sidecarOf(t, inject(t, p))
			if allow, listen := arg(t, c, "--allow"), arg(t, c, "--listen"); allow != tt.allow || listen != tt.listen {
				t.Errorf("allow %s, listen %s; want %s and %s", allow, listen, tt.allow, tt.listen)
			}
			if got := c.Ports[0]; fmt.Sprint(":", got.ContainerPort) != tt.listen || got.Name != pods.PortName {
				t.Errorf("declares %+v", got)
			}
		})
	}
}

func TestRoomForClaims(t *testing.T) {
	for text, want := range map[string]struct{ bytes, limit string }{
		"":     {"268435456", "416Mi"},
		"1Gi":  {"1073741824", "1184Mi"},
		"0":    {"", "160Mi"},
		"10M":  {"10000000", "177772160"},
		"1e9":  {"1000000000", "1167772160"},
		"0.5G": {"500000000", "667772160"},
	} {
		p := asks()
		if text != "" {
			p.Annotations[ClaimsAnnotation] = text
		}
		c := sidecarOf(t, inject(t, p))
		if got := arg(t, c, "--claim-bytes"); got != want.bytes {
			t.Errorf("%q: --claim-bytes=%s, want %s", text, got, want.bytes)
		}
		if got := c.Resources.Limits.Memory().String(); got != want.limit {
			t.Errorf("%q: limit %s, want %s", text, got, want.limit)
		}
		mounted := 0
		for _, c := range p.Spec.Containers {
			for _, m := range c.VolumeMounts {
				if m.Name == ClaimsVolume && m.MountPath == ClaimsPath && !m.ReadOnly {
					mounted++
				}
			}
		}
		if (mounted == 2) != (want.bytes != "") {
			t.Errorf("%q: %d steps see the folder", text, mounted)
		}
	}
}

// Payload files may use only part of the pod's memory limit. They outlive a crash, so if they used all the memory, no container
// could restart.
func TestAPodsOwnLimitHasRoomForMoreThanClaims(t *testing.T) {
	for limit, want := range map[string]struct{ claims, memory, limit, of100Mi string }{
		"64Mi":  {"16777216", "8388608", "64Mi", "33554432"},
		"256Mi": {"67108864", "33554432", "224Mi", "104857600"},
		"1Gi":   {"268435456", "33554432", "416Mi", "104857600"},
		"8Gi":   {"268435456", "33554432", "416Mi", "104857600"},
	} {
		p := asks()
		p.Spec.Resources = &corev1.ResourceRequirements{Limits: corev1.ResourceList{corev1.ResourceMemory: resource.MustParse(limit)}}
		c := sidecarOf(t, inject(t, p))
		if claims, memory := arg(t, c, "--claim-bytes"), arg(t, c, "--memory"); claims != want.claims || memory != want.memory {
			t.Errorf("pod of %s: %s bytes of claims and %s in memory, want %s and %s", limit, claims, memory, want.claims, want.memory)
		}
		if got := c.Resources.Limits.Memory().String(); got != want.limit {
			t.Errorf("pod of %s: limit %s, want %s", limit, got, want.limit)
		}
		for _, v := range p.Spec.Volumes {
			if v.Name == ClaimsVolume && fmt.Sprint(v.EmptyDir.SizeLimit.Value()) != want.claims {
				t.Errorf("pod of %s: the volume has %s", limit, v.EmptyDir.SizeLimit)
			}
		}
		p = asks()
		p.Annotations[ClaimsAnnotation] = "100Mi"
		p.Spec.Resources = &corev1.ResourceRequirements{Limits: corev1.ResourceList{corev1.ResourceMemory: resource.MustParse(limit)}}
		if got := arg(t, sidecarOf(t, inject(t, p)), "--claim-bytes"); got != want.of100Mi {
			t.Errorf("pod of %s: %s bytes of claims, and 100Mi are asked for", limit, got)
		}
	}
}

// The API server requires the pod-level requests to cover the sum of the containers' requests.
func TestThePodsOwnResourcesHaveRoomForTheSidecar(t *testing.T) {
	text, err := os.ReadFile("testdata/full.yaml")
	if err != nil {
		t.Fatal(err)
	}
	always := corev1.ContainerRestartPolicyAlways
	for name, tt := range map[string]struct {
		own    string // resources of the pod
		change func(*corev1.PodSpec)
		want   string
	}{
		"full":         {"{requests: {cpu: 200m, memory: 128Mi}, limits: {cpu: 1, memory: 512Mi}}", nil, "{requests: {cpu: 220m, memory: 160Mi}, limits: {cpu: 1, memory: 512Mi}}"},
		"guaranteed":   {"{requests: {cpu: 200m, memory: 128Mi}, limits: {cpu: 200m, memory: 128Mi}}", nil, "{requests: {cpu: 220m, memory: 160Mi}, limits: {cpu: 220m, memory: 160Mi}}"},
		"a part lacks": {"{requests: {cpu: 210m, memory: 1Gi}}", nil, "{requests: {cpu: 220m, memory: 1Gi}}"},
		"room":         {"{requests: {cpu: 220m, memory: 160Mi}}", nil, "{requests: {cpu: 220m, memory: 160Mi}}"},
		"one resource": {"{requests: {cpu: 200m}}", nil, "{requests: {cpu: 220m}}"},
		"huge pages":   {"{limits: {hugepages-2Mi: 2Mi}}", nil, "{limits: {hugepages-2Mi: 2Mi}}"},
		"none":         {"{}", nil, "{}"},
		"init containers": {"{requests: {cpu: 300m}}", func(s *corev1.PodSpec) {
			c := s.Containers[0]
			c.Name, c.RestartPolicy = "proxy", &always
			s.InitContainers = []corev1.Container{{Name: "ends", Resources: c.Resources}, c}
		}, "{requests: {cpu: 320m}}"},
	} {
		var d appsv1.Deployment
		var want corev1.ResourceRequirements
		if err := errors.Join(yaml.UnmarshalStrict(text, &d), yaml.UnmarshalStrict([]byte(tt.want), &want)); err != nil {
			t.Fatal(err)
		}
		p := &corev1.Pod{ObjectMeta: d.Spec.Template.ObjectMeta, Spec: d.Spec.Template.Spec}
		p.Spec.Resources = new(corev1.ResourceRequirements)
		if err := yaml.UnmarshalStrict([]byte(tt.own), p.Spec.Resources); err != nil {
			t.Fatal(err)
		}
		if tt.change != nil {
			tt.change(&p.Spec)
		}
		if got := inject(t, p).Spec.Resources; !equality.Semantic.DeepEqual(got, &want) {
			t.Errorf("%s: the pod has %+v, want %+v", name, got, want)
		}
	}
}

// A pod may define its own payload volume, for example on disk if memory is scarce.
func TestAVolumeOfThePodsOwnIsUsed(t *testing.T) {
	p := asks()
	p.Spec.Volumes = append(p.Spec.Volumes, corev1.Volume{Name: ClaimsVolume})
	mount := corev1.VolumeMount{Name: ClaimsVolume, MountPath: "/elsewhere"}
	p.Spec.Containers[0].VolumeMounts = append(p.Spec.Containers[0].VolumeMounts, mount)
	inject(t, p)
	var named int
	for _, v := range p.Spec.Volumes {
		if v.Name == ClaimsVolume {
			named++
		}
	}
	if got := sidecarOf(t, p).Resources.Limits.Memory().String(); named != 1 || got != "160Mi" {
		t.Errorf("%d volumes of the name, memory limit %s", named, got)
	}
	if got := p.Spec.Containers[0].VolumeMounts; len(got) != 2 || !reflect.DeepEqual(got[1], mount) {
		t.Errorf("the step's mounts are %+v", got)
	}
}

func TestWhatCannotBeIsRefusedAndNamed(t *testing.T) {
	for name, tt := range map[string]struct {
		change func(*corev1.Pod)
		want   []string
	}{
		"no ports at all":    {func(p *corev1.Pod) { p.Annotations = nil }, []string{"no container declares a port", PortsAnnotation}},
		"empty annotation":   {func(p *corev1.Pod) { p.Annotations[PortsAnnotation] = "" }, []string{PortsAnnotation, "want a port"}},
		"words":              {func(p *corev1.Pod) { p.Annotations[PortsAnnotation] = "http" }, []string{PortsAnnotation, `"http"`}},
		"other addresses":    {func(p *corev1.Pod) { p.Annotations[PortsAnnotation] = "10.0.0.1:80" }, []string{PortsAnnotation}},
		"twice":              {func(p *corev1.Pod) { p.Annotations[PortsAnnotation] = "1,1" }, []string{"allowed twice"}},
		"too many":           {func(p *corev1.Pod) { p.Annotations[PortsAnnotation] = strings.Repeat("1,", 64) + "2" }, []string{"at most 64"}},
		"too many declared":  {manyPorts, []string{"declare 65 ports", PortsAnnotation}},
		"claims in words":    {func(p *corev1.Pod) { p.Annotations[ClaimsAnnotation] = "much" }, []string{ClaimsAnnotation, "256Mi"}},
		"claims below zero":  {func(p *corev1.Pod) { p.Annotations[ClaimsAnnotation] = "-1Gi" }, []string{ClaimsAnnotation}},
		"claims of a few":    {func(p *corev1.Pod) { p.Annotations[ClaimsAnnotation] = "1Ki" }, []string{"at least 1Mi"}},
		"the host's network": {func(p *corev1.Pod) { p.Spec.HostNetwork = true }, []string{"spec.hostNetwork"}},
		"windows":            {func(p *corev1.Pod) { p.Spec.OS = &corev1.PodOS{Name: corev1.Windows} }, []string{"spec.os.name"}},
		"a step of the name": {func(p *corev1.Pod) { p.Spec.Containers[0].Name = pods.Container }, []string{"spec.containers"}},
		"requests above the pod's": {func(p *corev1.Pod) {
			cpu := func(s string) corev1.ResourceList {
				return corev1.ResourceList{corev1.ResourceCPU: resource.MustParse(s)}
			}
			p.Spec.Resources = &corev1.ResourceRequirements{Requests: cpu("150m")}
			p.Spec.Containers[0].Resources.Requests, p.Spec.Containers[1].Resources.Requests = cpu("100m"), cpu("100m")
		}, []string{"spec.resources", "150m of cpu", "request 200m"}},
		"two at once": {func(p *corev1.Pod) {
			p.Annotations[PortsAnnotation], p.Annotations[ClaimsAnnotation] = "x", "y"
		}, []string{PortsAnnotation, ClaimsAnnotation}},
	} {
		p := asks()
		tt.change(p)
		was := p.DeepCopy()
		err := Inject(p, "i")
		if !errors.Is(err, ErrRefused) {
			t.Errorf("%s: error %v", name, err)
			continue
		}
		for _, want := range tt.want {
			if !strings.Contains(err.Error(), want) {
				t.Errorf("%s: error %v, want %q in it", name, err, want)
			}
		}
		if !reflect.DeepEqual(p, was) {
			t.Errorf("%s: it was changed", name)
		}
	}
}

func manyPorts(p *corev1.Pod) {
	p.Annotations = nil
	for i := range int32(65) {
		p.Spec.Containers[0].Ports = append(p.Spec.Containers[0].Ports, corev1.ContainerPort{ContainerPort: 1000 + i})
	}
}
