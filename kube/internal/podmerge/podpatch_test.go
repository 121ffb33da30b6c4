package podmerge

import (
	"encoding/json"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apimachinery/pkg/util/strategicpatch"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/yaml"

	"github.com/sidestep-dev/sidestep/kube/internal/apiclient"
)

// shop is a fixture in which each step has its own Deployment and Service.
type shop struct {
	services    map[string]*corev1.Service
	deployments appsv1.DeploymentList
}

func newShop(names ...string) *shop {
	s := &shop{services: make(map[string]*corev1.Service)}
	for i, name := range names {
		var d appsv1.Deployment
		d.Name = name
		d.Spec.Template.Labels = map[string]string{"app": name, "tier": "steps"}
		port := int32(9101 + i)
		d.Spec.Template.Spec.Containers = []corev1.Container{{
			Name: name, Image: "registry.example/" + name, Ports: []corev1.ContainerPort{{Name: name, ContainerPort: port}},
			Env: []corev1.EnvVar{{Name: "TEXT", Value: "a\nEOF\nb"}},
		}}
		d.Spec.Template.Spec.Volumes = []corev1.Volume{{Name: name + "-data"}}
		s.deployments.Items = append(s.deployments.Items, d)
		service := &corev1.Service{Spec: corev1.ServiceSpec{
			Selector: map[string]string{"app": name}, Ports: []corev1.ServicePort{{Port: 80, TargetPort: intstr.FromString(name)}},
		}}
		service.Name = name
		s.services[name] = service
	}
	return s
}

func (s *shop) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	name, isService := strings.CutPrefix(r.URL.Path, "/api/v1/namespaces/shop/services/")
	switch {
	case r.Method != http.MethodGet:
		w.WriteHeader(http.StatusForbidden)
	case r.URL.Path == "/apis/apps/v1/namespaces/shop/deployments":
		json.NewEncoder(w).Encode(&s.deployments)
	case r.URL.Path == "/api/v1/namespaces/shop/services":
		json.NewEncoder(w).Encode(map[string]any{"items": slices.Collect(maps.Values(s.services))})
	case isService && s.services[name] != nil:
		json.NewEncoder(w).Encode(s.services[name])
	default:
		w.WriteHeader(http.StatusNotFound)
		w.Write([]byte(`{"kind":"Status","message":"not found"}`))
	}
}

func (s *shop) together(t *testing.T, services ...string) (string, error) {
	t.Helper()
	server := httptest.NewServer(s)
	defer server.Close()
	api, err := apiclient.New(&rest.Config{Host: server.URL})
	if err != nil {
		t.Fatal(err)
	}
	return Together(t.Context(), api, services)
}

func TestStepsMoveIntoThePodsOfTheFirst(t *testing.T) {
	t.Parallel()
	s := newShop("resize", "caption", "frame")
	for i := range s.deployments.Items { // as from one chart
		d := &s.deployments.Items[i]
		pod := &d.Spec.Template.Spec
		pod.Containers[0].Name, pod.Containers[0].Ports[0].Name, pod.Volumes[0].Name = "app", "http", "data"
		pod.Containers = append(pod.Containers, corev1.Container{Name: "logs", VolumeMounts: []corev1.VolumeMount{{Name: "data"}}})
		s.services[d.Name].Spec.Ports[0].TargetPort = intstr.FromString("http")
	}
	text, err := s.together(t, "shop/resize", "shop/caption", "shop/frame")
	if err != nil {
		t.Fatal(err)
	}
	_, rest, _ := strings.Cut(text, "<<'EOF'\n")
	object, after, _ := strings.Cut(rest, "\nEOF\n") // cut at the end of the here-document
	patch, err := yaml.YAMLToJSON([]byte(object))
	if err != nil {
		t.Fatalf("%v\n%s", err, text)
	}
	was, err := json.Marshal(&s.deployments.Items[0])
	if err != nil {
		t.Fatal(err)
	}
	is, err := strategicpatch.StrategicMergePatch(was, patch, appsv1.Deployment{})
	if err != nil {
		t.Fatal(err)
	}
	var d appsv1.Deployment
	if err := json.Unmarshal(is, &d); err != nil {
		t.Fatal(err)
	}
	pod := d.Spec.Template
	if len(pod.Spec.Containers) != 6 || namedPort(&pod.Spec, "http") != 9101 || len(pod.Spec.Volumes) != 3 || pod.Labels["app"] != "resize" || pod.Labels[injectLabel] != "true" ||
		pod.Annotations[portsAnnotation] != "9101,9102,9103" {
		t.Errorf("the pods are then %+v", pod)
	}
	for _, c := range pod.Spec.Containers {
		if step, ok := strings.CutSuffix(c.Name, "logs"); ok && c.VolumeMounts[0].Name != step+"data" {
			t.Errorf("%s mounts another step's volume %s", c.Name, c.VolumeMounts[0].Name)
		}
		if c.Name == "caption" && c.ReadinessProbe == nil {
			t.Error("the pods are ready before caption listens")
		}
	}
	for _, want := range []string{
		"kubectl -n shop rollout status deployment/resize\n",
		`kubectl -n shop patch service caption --type merge -p '{"spec":{"ports":[{"port":80,"targetPort":9102}],"selector":{"app":"resize"}}}'` + "\n",
		"kubectl -n shop delete deployment frame\n",
	} {
		if !strings.Contains(after, want) {
			t.Errorf("%q is not in\n%s", want, after)
		}
	}
}

func TestTheScriptSaysHowToUndoIt(t *testing.T) {
	t.Parallel()
	s := newShop("resize", "caption")
	s.services["resize"].Spec.Selector["tier"] = "steps"
	s.deployments.Items[0].Annotations = map[string]string{"deployment.kubernetes.io/revision": "7"}
	text, err := s.together(t, "shop/resize", "shop/caption")
	want := `
#   kubectl -n shop rollout status deployment/caption
#   kubectl -n shop patch service caption --type merge -p '{"spec":{"ports":[{"port":80,"targetPort":"caption"}],"selector":{"app":"caption","tier":null}}}'
#   kubectl -n shop rollout undo deployment/resize --to-revision=7
`
	if err != nil || !strings.HasSuffix(text, want) {
		t.Errorf("got %v and\n%s\nwant it to end in%s", err, text, want)
	}
}

func TestADeploymentStaysWhileAnotherServiceNeedsIt(t *testing.T) {
	t.Parallel()
	s := newShop("resize", "caption")
	s.services["public"] = s.services["caption"].DeepCopy()
	s.services["public"].Name = "public"
	if text, err := s.together(t, "shop/resize", "shop/caption"); !strings.Contains(text, "Service public") || strings.Contains(text, "delete") {
		t.Errorf("%v\n%s", err, text)
	}
}

func TestStepsThatAlreadyShareAPodGetASidecar(t *testing.T) {
	t.Parallel()
	s := newShop("pictures")
	s.services["resize"], s.services["caption"] = s.services["pictures"], s.services["pictures"]
	text, err := s.together(t, "shop/resize", "shop/caption")
	if err != nil || !strings.Contains(text, injectLabel) || strings.Contains(text, "containers") || strings.Contains(text, "delete") {
		t.Errorf("%v\n%s", err, text)
	}
}

func TestItIsSaidWhyPodsDoNotFit(t *testing.T) {
	t.Parallel()
	for want, edit := range map[string]func(s *shop){
		"caption: its port 9101 is taken": func(s *shop) {
			s.deployments.Items[1].Spec.Template.Spec.Containers[0].Ports[0].ContainerPort = 9101
		},
		"resize already has a container caption": func(s *shop) { s.deployments.Items[0].Spec.Template.Spec.Containers[0].Name = "caption" },
		"in runtimeClassName":                    func(s *shop) { s.deployments.Items[1].Spec.Template.Spec.RuntimeClassName = new("gvisor") },
		"in securityContext": func(s *shop) {
			s.deployments.Items[1].Spec.Template.Spec.SecurityContext = &corev1.PodSecurityContext{RunAsNonRoot: new(true)}
		},
		"resize: it is a single replica":  func(s *shop) { s.deployments.Items[0].Spec.Strategy.Type = appsv1.RecreateDeploymentStrategyType },
		"in serviceAccountName":           func(s *shop) { s.deployments.Items[1].Spec.Template.Spec.ServiceAccountName = "other" },
		"the pods of no Deployment":       func(s *shop) { s.deployments.Items = s.deployments.Items[:1] },
		"the pods of two Deployments":     func(s *shop) { s.services["caption"].Spec.Selector = map[string]string{"tier": "steps"} },
		"get Service caption: not found":  func(s *shop) { delete(s.services, "caption") },
		"no container of caption has the": func(s *shop) { s.services["caption"].Spec.Ports[0].TargetPort = intstr.FromString("http") },
	} {
		s := newShop("resize", "caption")
		edit(s)
		if text, err := s.together(t, "shop/resize", "shop/caption"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q\n%s", err, want, text)
		}
	}
}
