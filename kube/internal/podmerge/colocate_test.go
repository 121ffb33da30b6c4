package podmerge

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"k8s.io/client-go/rest"
	"sigs.k8s.io/yaml"

	"github.com/sidestep-dev/sidestep/internal/admin/command"
	"github.com/sidestep-dev/sidestep/kube/internal/apiclient"
)

// colocated runs the command against YAML objects, keyed by the ends of their API paths. Each wanted text must appear in the
// notes or in the printed objects (as JSON without quotes). A text that begins with "!" must not appear.
func colocated(t *testing.T, objects map[string]string, dryRun int, steps string, want ...string) {
	t.Helper()
	colocatedWith(t, &command.Colocation{All: true}, objects, dryRun, steps, want...)
}

// colocatedWith is like colocated, with the flags in c. It returns the text that it has searched.
func colocatedWith(t *testing.T, c *command.Colocation, objects map[string]string, dryRun int, steps string, want ...string) string {
	t.Helper()
	objects["pods"] = "items: [{spec: {containers: [{env: [{name: SIDECAR_IMAGE, value: the/sidecar}]}]}}]"
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, path, _ := strings.Cut(r.URL.Path, "/shop/")
		switch text, err := yaml.YAMLToJSON([]byte(objects[path])); {
		case r.URL.RawQuery == "dryRun=All":
			http.Error(w, `{"message": "must not set the field(s): livenessProbe"}`, dryRun)
		case err != nil || r.Method != http.MethodGet:
			t.Errorf("%s %s: %v", r.Method, r.URL, err)
		case objects[path] == "":
			http.NotFound(w, r)
		default:
			w.Write(text)
		}
	}))
	defer server.Close()
	api, err := apiclient.New(&rest.Config{Host: server.URL})
	if err != nil {
		t.Fatal(err)
	}
	c.Namespace, c.Name = "shop", "one"
	for s := range strings.FieldsSeq(steps) {
		c.Steps = append(c.Steps, command.ColocatedStep{Name: s, URL: &url.URL{Scheme: "http", Host: s + ".shop.svc"}})
	}
	err = Colocate(t.Context(), api, c, "shop")
	got := fmt.Sprintln(err, c.Notes)
	for object := range strings.SplitSeq(c.Objects, "---\n") {
		text, _ := yaml.YAMLToJSON([]byte(object))
		got += strings.ReplaceAll(string(text), `"`, "") + "\n"
	}
	for _, w := range want {
		if text, not := strings.CutPrefix(w, "!"); strings.Contains(got, text) == not {
			t.Errorf("want %s in\n%s", w, got)
		}
	}
	return got
}

const stepPod = `volumes: [{name: data, secret: {secretName: NAME}}], containers: [{name: app, image: NAME, env: [{name: WHO, value: NAME}],
  ports: [{name: http1, containerPort: 8080}], resources: {limits: {cpu: 2}}, volumeMounts: [{name: data, mountPath: /data}],
  readinessProbe: {httpGet: {path: /up, port: 8080}}, livenessProbe: {tcpSocket: {port: http1}}}]`

func TestColocate_MergesKnativeServices(t *testing.T) {
	t.Parallel()
	objects := make(map[string]string)
	for name, has := range map[string][2]string{
		"a":     {"minScale: '2'", "containerConcurrency: 4"},
		"b":     {"max-scale: '7'", "timeoutSeconds: 40"},
		"few":   {"max-scale: '1'"},
		"admin": {"window: 6s", "serviceAccountName: admin"},
		"gpu":   {"window: 6s", "nodeSelector: {gpu: big}"},
		"split": {"window: 6s"},
	} {
		named := strings.NewReplacer("NAME", name).Replace
		objects["services/"+name] = named("metadata: {name: NAME, labels: {serving.knative.dev/route: NAME}}")
		objects["routes/"+name] = named("{metadata: {uid: u-NAME}, status: {traffic: [{revisionName: NAME-1, percent: 100}, {revisionName: NAME-2}]}}")
		objects["revisions/"+name+"-1"] = named("{metadata: {annotations: {serving.knative.dev/creator: me, " + autoscaling + has[0] + "}}, " +
			"status: {containerStatuses: [{imageDigest: NAME@sha}]}, spec: {" + stepPod + ", " + has[1] + "}}")
	}
	objects["routes/split"] = strings.Replace(objects["routes/split"], "100", "90", 1)
	colocated(t, objects, http.StatusBadRequest, "admin a gpu b a few split far.away",
		"stands-in-for:a/a-1/u-a/8080,b/b-1/u-b/9102}", "kind:ConfigMap", "image:the/sidecar", "--claims=", "visibility:cluster-local", "!creator", "!status",
		"{env:[{name:PORT,value:9102},{name:WHO,value:b}],image:b@sha,name:b,resources:{limits:{cpu:2}},volumeMounts:[{mountPath:/data,name:b--data},{mountPath:/sidestep/claims",
		"{name:b--data,secret:{secretName:b}}", "containerConcurrency:8", "--concurrency=8080=4", "timeoutSeconds:40", "min-scale:2", "max-scale:7",
		"--ready=8080/up", "The sidecar checks readiness", "variable PORT", "admin is left out: it differs from a in serviceAccountName",
		"gpu is left out: it differs from a in nodeSelector", "few is left out: no number of pods", "split is left out: no revision", "far.away is left out")
	colocated(t, objects, http.StatusConflict, "a b", "livenessProbe:{tcpSocket:{port:9102}}", "{path:/up,port:8080}", "!left out")
	colocated(t, objects, 0, "a gpu", "no two of these steps", "!kind")
	objects["services/one"] = "metadata: {name: one}"
	colocated(t, objects, 0, "a b", "somebody else's", "!kind")
}

func TestColocate_MergesDeployments(t *testing.T) {
	t.Parallel()
	objects := map[string]string{"deployments": "items:", "horizontalpodautoscalers": "items: []"}
	for _, name := range []string{"a", "b"} {
		named := strings.NewReplacer("NAME", name).Replace
		objects["services/"+name] = named("{metadata: {name: NAME}, spec: {clusterIP: 10.0.0.1, selector: {app: NAME}, ports: [{port: 80, targetPort: http1}]}}")
		objects["deployments"] += named("\n- {metadata: {name: NAME}, spec: {replicas: 3, template: {metadata: {labels: {app: NAME, team: x}}, spec: {" + stepPod + "}}}}")
	}
	colocated(t, objects, 0, "a b", "replicas:3", "labels:{app:one,sidestep.dev/colocated:one,sidestep.dev/inject:true,team:x}", "ports:8080,9102", "claims:1Gi",
		"livenessProbe:{tcpSocket:{port:9102}}", "{name:b,namespace:shop},spec:{ports:[{port:80,targetPort:9102}],selector:{app:one}}")
	objects["horizontalpodautoscalers"] = "items: [{spec: {scaleTargetRef: {kind: Deployment, name: b}, maxReplicas: 9, metrics: [{resource: {name: cpu}}]}}]"
	colocated(t, objects, 0, "a b", "!replicas", "minReplicas:3", "maxReplicas:9", "containerResource:{container:b,name:cpu")
}
