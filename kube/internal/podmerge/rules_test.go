package podmerge

import (
	"regexp"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/admin/command"
)

// stepYAML has further fields of a step, each in YAML's flow style.
type stepYAML struct{ container, pod, labels, annotations, spec string }

// twoSteps returns the objects of the steps a and b, which listen on port 8080.
func twoSteps(knative bool, a, b stepYAML) map[string]string {
	objects := map[string]string{"deployments": "items:"}
	for name, s := range map[string]stepYAML{"a": a, "b": b} {
		named := strings.NewReplacer("NAME", name).Replace
		pod := "{metadata: {labels: {app: NAME, " + s.labels + "}, annotations: {" + s.annotations + "}}, spec: {containers: [{image: NAME, " + s.container + "}], " + s.pod + "}}"
		objects["services/"+name] = named("{metadata: {name: NAME}, spec: {selector: {app: NAME}, ports: [{port: 80, targetPort: 8080}]}}")
		objects["deployments"] += named("\n- {metadata: {name: NAME}, spec: {template: " + pod + ", " + s.spec + "}}")
		if knative {
			objects["services/"+name] = named("metadata: {name: NAME, labels: {serving.knative.dev/route: NAME}}")
			objects["routes/"+name] = named("status: {traffic: [{revisionName: NAME, percent: 100}]}")
			objects["revisions/"+name] = named(pod)
		}
	}
	return objects
}

func TestColocate_MovesOnlyPortsThatCollide(t *testing.T) {
	t.Parallel()
	for container, want := range map[string]string{
		"args: [--port, '8080', --backend-port, '8080', 'http://db:8080']":               "args:[--port,9101,--backend-port,8080,http://db:8080]",
		"command: [sh, -c], args: ['serve -b 0.0.0.0:8080 -n 8080']":                     "args:[serve -b 0.0.0.0:9101 -n 8080],command:[sh,-c]",
		"command: [java, -Dserver.port=8080, '--admin=:18080']":                          "-Dserver.port=9101,--admin=:18080",
		"env: [{name: HTTP_PORT, value: '8080'}, {name: DB_HTTP_PORT, value: '8080'}]":   "{name:HTTP_PORT,value:9101},{name:DB_HTTP_PORT,value:8080}",
		"env: [{name: URLS, value: 'http://+:8080'}]":                                    "http://+:9101",
		"args: ['$(PORT)'], readinessProbe: {exec: {command: [curl, 'localhost:8080']}}": "[curl,localhost:9101]}},resources:{},startupProbe:",
	} {
		colocated(t, twoSteps(false, stepYAML{container: container}, stepYAML{}), 0, "a b", want, "ports:9101,8080", "tcpSocket:{port:9101}", "!--port-env")
	}
	remote := stepYAML{container: "env: [{name: SERVER_HOST, value: db}, {name: SERVER_PORT, value: '8080'}]"}
	colocated(t, twoSteps(false, remote, remote), 0, "a b", "!SERVER_PORT,value:9102", "--port-env b=")
	for runtime, want := range map[string]string{"go": "LISTEN_ADDRESS,value:0.0.0.0:9102", "node": "FUNC_PORT,value:9102"} {
		function := stepYAML{labels: runtimeLabel + ": " + runtime}
		colocated(t, twoSteps(true, function, function), 0, "a b", want, "env:[{name:PORT,value:8080}]", "--ready=9102", "!--port-env")
	}
	objects := twoSteps(false, stepYAML{}, stepYAML{})
	colocated(t, objects, 0, "a b", "PORT,value:9102", "--port-env b=VARIABLE")
	colocatedWith(t, &command.Colocation{PortEnv: map[string]string{"a": "BIND=:{port}"}}, objects, 0, "a b", "BIND,value::9101", "ports:9101,8080")
	objects["services/b"] = strings.Replace(objects["services/b"], "8080", "5000", 1)
	colocated(t, objects, 0, "a b", "ports:8080,5000", "!PORT")
}

func TestColocate_PrintsServicesOnlyForPodsThatTakeCalls(t *testing.T) {
	t.Parallel()
	objects := twoSteps(false, stepYAML{spec: "replicas: 2"}, stepYAML{})
	run := func(want ...string) string {
		t.Helper()
		return colocatedWith(t, new(command.Colocation), objects, 0, "a b", want...)
	}
	hash := regexp.MustCompile(`template-hash:(\w+)`).FindStringSubmatch(run("kind:Deployment", "!kind:Service", "same command again"))[1]
	ready := "{metadata: {generation: 2, labels: {" + colocatedLabel + ": one}, annotations: {" + templateHash + ": '" + hash + "'}}, " +
		"status: {observedGeneration: 2, replicas: 2, updatedReplicas: 2, availableReplicas: 2}}"
	for was, now := range map[string]string{hash: "other", "Generation: 2": "Generation: 1", " replicas: 2": " replicas: 3", "bleReplicas: 2": "bleReplicas: 1"} {
		objects["deployments/one"] = strings.Replace(ready, was, now, 1)
		run("kind:Deployment", "!kind:Service")
	}
	objects["deployments/one"] = ready
	run("kind:Service")
	objects["networkpolicies"] = "items: [{metadata: {name: http}, spec: {policyTypes: [Ingress], ingress: [{ports: [{port: 8080}]}]}}]"
	run("!kind:Service", "[http] must admit the steps' callers at the ports [8080 9102]")
	objects["networkpolicies"] = strings.Replace(objects["networkpolicies"], "8080", "8080, endPort: 9300", 1)
	run("kind:Service")
	objects["services"] = "items: [{metadata: {name: earlier}, spec: {selector: {app: one}}}]"
	run("kind:Service")
	objects["deployments/one"] = strings.Replace(ready, hash, "other", 1)
	run("!kind", "the Service earlier leads to one")
}

func TestColocate_KeepsAStepsMeaningOrSaysSo(t *testing.T) {
	t.Parallel()
	for want, b := range map[string]stepYAML{
		"b is left out: it is a single replica":           {spec: "strategy: {type: Recreate}"},
		"must not run twice":                              {pod: "volumes: [{name: v, persistentVolumeClaim: {claimName: v}}]"},
		"b is left out: it is scaled to zero":             {spec: "replicas: 0"},
		"in vault.hashicorp.com/role, which gives":        {annotations: "vault.hashicorp.com/role: pay"},
		"each other's secrets":                            {pod: "shareProcessNamespace: true"},
		"those of a in the annotations example.com/role":  {annotations: "example.com/role: pay"},
		"prometheus.io/port:9102":                         {annotations: "prometheus.io/port: '8080'"},
		"example.com/ports names port 8080":               {annotations: "example.com/ports: '8080,1'"},
		"b gets the minReadySeconds of a":                 {spec: "minReadySeconds: 5"},
		"a now runs in at least 3 pods":                   {spec: "replicas: 3"},
		"by hand: spec.template.spec.containers[0].novel": {container: "novel: false"},
	} {
		colocated(t, twoSteps(false, stepYAML{}, b), 0, "a b", want)
	}
	spread := stepYAML{labels: "team: x", pod: `topologySpreadConstraints: [{labelSelector: {matchLabels: {app: NAME}}}, {labelSelector: {matchLabels: {team: x}}}],
  affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{labelSelector: {matchExpressions: [{key: app, operator: In, values: [NAME]}]}}]}}`}
	objects := twoSteps(false, spread, spread)
	objects["poddisruptionbudgets"] = "items: [{metadata: {name: own}, spec: {selector: {matchLabels: {app: b}}}}, {metadata: {name: all}, spec: {selector: {}}}]"
	objects["networkpolicies"] = "items: [{metadata: {name: db}, spec: {ingress: [{from: [{podSelector: {matchLabels: {app: a}}}]}]}}]"
	const shared = ":[{labelSelector:{matchLabels:{sidestep.dev/colocated:one}}"
	colocated(t, objects, 0, "a b", "Constraints"+shared, "Execution"+shared, "matchLabels:{team:x}",
		"Budget own selects the pods of b, but not", "!Budget all", "NetworkPolicy db selects the pods of a, but not")

	objects = twoSteps(true, stepYAML{annotations: autoscaling + "target: '5'", pod: "containerConcurrency: 1, idleTimeoutSeconds: 5"},
		stepYAML{annotations: autoscaling + "metric: rps", pod: "containerConcurrency: 2, idleTimeoutSeconds: 9, novel: 1"})
	objects["services/one"] = "{metadata: {labels: {" + colocatedLabel + ": one}}, status: {conditions: [{type: ConfigurationsReady, status: 'False', message: port in use}]}}"
	colocated(t, objects, 0, "a b", "containerConcurrency:3", "--concurrency=8080=1,--concurrency=9102=2", "target:5", "!rps", "read-early", "those of b in the annotations",
		"idleTimeoutSeconds:9", "a gets another step's longer idleTimeoutSeconds", "by hand: spec.novel.", "one has not started: port in use", "stands-in-for.sidestep.dev/b:one")
}
