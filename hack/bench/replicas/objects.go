package main

import "fmt"

const (
	namespace = "bench-replicas"
	image     = "registry.local/sidestep/bench-replicas:dev"
)

// object returns the YAML of an object. All but the client are deleted after each measurement.
func object(version, kind, name, annotations, spec string) string {
	return fmt.Sprintf("---\n{apiVersion: %s, kind: %s, metadata: {name: %s, namespace: %s, labels: {trial: %q}, annotations: {%s}}, spec: {%s}}\n",
		version, kind, name, namespace, fmt.Sprint(name != "client"), annotations, spec)
}

func service(name, app string, port int, annotations string) string {
	return object("v1", "Service", name, annotations, fmt.Sprintf("selector: {app: %s}, ports: [{port: 80, targetPort: %d}]", app, port))
}

func deployment(name, app string, replicas int, containers, more string) string {
	return object("apps/v1", "Deployment", name, "", fmt.Sprintf(`replicas: %d, selector: {matchLabels: {of: %s}},
  template: {metadata: {labels: {of: %[2]s, app: %s}}, spec: {terminationGracePeriodSeconds: 5, containers: [%s], %s}}`, replicas, name, app, containers, more))
}

func container(role string, port, slowdown int) string {
	return fmt.Sprintf(`{name: %s, image: %q, args: [-role=%[1]s, "-listen=:%[3]d", -slowdown=%d], readinessProbe: {tcpSocket: {port: %[3]d}, periodSeconds: 1},
  resources: {requests: {cpu: 40m}}, env: [{name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}]},`, role, image, port, slowdown)
}

// sidecar returns the part of a pod's spec that adds a sidecar, which lets each step have the given number of calls.
func sidecar(calls int) string {
	return fmt.Sprintf(`initContainers: [{name: sidestep, image: "registry.local/sidestep/sidecar:dev", restartPolicy: Always, ports: [{containerPort: 9300}], resources: {requests: {cpu: 20m}},
  args: ["--listen=:9300", "--allow=8080,8081", --trust-keys=/trust/keys.pem, --await-keys, --pod-uid=$(UID), --claims=/claims, --max-in-flight=%d],
  env: [{name: UID, valueFrom: {fieldRef: {fieldPath: metadata.uid}}}], volumeMounts: [{name: trust, mountPath: /trust}, {name: claims, mountPath: /claims}]}],
  volumes: [{name: trust, configMap: {name: sidestep-trust}}, {name: claims, emptyDir: {medium: Memory}}]`, calls)
}

func sequence(name string, inMemory bool, steps ...string) string {
	channel, list := "messaging.sidestep.dev/v1alpha1, kind: SidestepChannel", ""
	if inMemory {
		channel = "messaging.knative.dev/v1, kind: InMemoryChannel"
	}
	for _, s := range steps {
		list += "{ref: {apiVersion: v1, kind: Service, name: " + s + "}, delivery: {retry: 5, backoffPolicy: exponential, backoffDelay: PT0.2S}},"
	}
	return object("flows.knative.dev/v1", "Sequence", name, "", "channelTemplate: {apiVersion: "+channel+"}, steps: ["+list+"]")
}
