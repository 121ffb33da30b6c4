package podmerge

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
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
	if len(pod.Spec.Containers) != 3 || len(pod.Spec.Volumes) != 3 || pod.Labels["app"] != "resize" || pod.Labels[injectLabel] != "true" ||
		pod.Annotations[portsAnnotation] != "9101,9102,9103" {
		t.Errorf("the pods are then %+v", pod)
	}
	for _, want := range []string{
		"kubectl -n shop rollout status deployment/resize\n",
		`kubectl -n shop patch service caption --type merge -p '{"spec":{"selector":{"app":"resize"}}}'` + "\n",
		"kubectl -n shop delete deployment frame\n",
	} {
		if !strings.Contains(after, want) {
			t.Errorf("%q is not in\n%s", want, after)
		}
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
		"caption and resize both listen on port 9101": func(s *shop) {
			s.deployments.Items[1].Spec.Template.Spec.Containers[0].Ports[0].ContainerPort = 9101
		},
		"both have a container resize": func(s *shop) { s.deployments.Items[1].Spec.Template.Spec.Containers[0].Name = "resize" },
		"two volumes resize-data": func(s *shop) {
			s.deployments.Items[1].Spec.Template.Spec.Volumes = []corev1.Volume{{Name: "resize-data", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}}}
		},
		"in runtimeClassName": func(s *shop) { s.deployments.Items[1].Spec.Template.Spec.RuntimeClassName = new("gvisor") },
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
