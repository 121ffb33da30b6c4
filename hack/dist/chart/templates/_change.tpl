{{- /* What the schema cannot say. */ -}}
{{- define "sidestep.check" -}}
{{- $c := .Values.config }}
{{- if and (not .Values.store.enabled) (eq (default "embedded" $c.backend) "embedded") }}
{{- fail "store.enabled is false, and config.backend is embedded, which needs the store: want backend nats or kafka" }}
{{- end }}
{{- if and (eq (default "" $c.backend) "nats") (not $c.nats) }}
{{- fail "config.backend is nats, and config.nats is missing: want {url: nats://HOST:4222}" }}
{{- end }}
{{- if and (eq (default "" $c.backend) "kafka") (not $c.kafka) }}
{{- fail "config.backend is kafka, and config.kafka is missing: want {brokers: [HOST:9092]}" }}
{{- end }}
{{- if gt (int .Values.dispatcher.minReplicas) (int .Values.dispatcher.maxReplicas) }}
{{- fail "dispatcher.minReplicas is more than dispatcher.maxReplicas" }}
{{- end }}
{{- if and .Values.monitoring.enabled (not (.Files.Glob "config/monitoring/*.yaml")) }}
{{- fail "monitoring.enabled is true, and this chart has no such files" }}
{{- end }}
{{- end }}

{{- /* Refuses changes of an installed StatefulSet that would stop it, or fail halfway through the upgrade. */ -}}
{{- define "sidestep.checkStatefulSet" -}}
{{- $name := .metadata.name }}
{{- $is := lookup "apps/v1" "StatefulSet" .metadata.namespace $name }}
{{- if $is }}
{{- $part := trimPrefix "sidestep-" $name }}
{{- $has := (first $is.spec.volumeClaimTemplates).spec }}
{{- $wants := (first .spec.volumeClaimTemplates).spec }}
{{- if ne (include "sidestep.bytes" $has.resources.requests.storage) (include "sidestep.bytes" $wants.resources.requests.storage) }}
{{- fail (printf "%s.size is %v, and %s has %v: first enlarge its claims, and run \"kubectl -n knative-eventing delete statefulset %s --cascade=orphan\" (docs/administration/storage.md#a-larger-volume)" $part $wants.resources.requests.storage $name $has.resources.requests.storage $name) }}
{{- end }}
{{- if ne (default "" $has.storageClassName) (default "" $wants.storageClassName) }}
{{- fail (printf "%s.storageClass is %q, and %s has %q: first copy its files to new claims, and delete the StatefulSet (docs/administration/storage.md#a-larger-volume)" $part (default "" $wants.storageClassName) $name (default "" $has.storageClassName)) }}
{{- end }}
{{- if eq $part "store" }}
{{- $members := contains "--peers=" (join " " (first $is.spec.template.spec.containers).args) | ternary 3 1 }}
{{- if gt $members (int .spec.replicas) }}
{{- fail "store.replicas is 1, and the store has 3 members, of which one alone cannot work: keep 3, or move logs and payloads to another backend and replace the store (docs/administration/storage.md#from-three-pods-to-one)" }}
{{- else if lt $members (int .spec.replicas) }}
{{- if gt (int $is.spec.replicas) 0 }}
{{- fail "store.replicas is 3, and a store of one runs: first stop it with \"kubectl -n knative-eventing scale statefulset sidestep-store --replicas=0\" (docs/administration/storage.md#from-one-pod-to-three)" }}
{{- end }}
{{- range list "data-sidestep-store-1" "data-sidestep-store-2" }}
{{- if lookup "v1" "PersistentVolumeClaim" $is.metadata.namespace . }}
{{- fail (printf "the claim %s is left from an earlier store, whose files could replace those of this one: delete it first (docs/administration/storage.md#from-one-pod-to-three)" .) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- /* Helm would take over an object that an uninstall is still deleting, and the new release would then lack it. */ -}}
{{- define "sidestep.checkNotDeleted" -}}
{{- if dig "metadata" "deletionTimestamp" "" (lookup .apiVersion .kind (default "" .metadata.namespace) .metadata.name) }}
{{- fail (printf "the %s %s is still being deleted: try again when it has gone, or remove its finalizers if no controller runs (docs/start/installing.md#uninstall)" .kind .metadata.name) }}
{{- end }}
{{- end }}

{{- /* The bytes of a size: the API server writes 1024Gi as 1Ti. */ -}}
{{- define "sidestep.bytes" -}}
{{- $units := dict "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "Ki" 0x400 "Mi" 0x100000 "Gi" 0x40000000 "Ti" 0x10000000000 "Pi" 0x4000000000000 }}
{{- $unit := regexFind "[A-Za-z]*$" (toString .) }}
{{- mulf (trimSuffix $unit (toString .)) (default 1 (get $units $unit)) }}
{{- end }}

{{- /* Whether the file at path is to be installed: not empty if so. */ -}}
{{- define "sidestep.wanted" -}}
{{- $dir := dir .path }}
{{- if eq $dir "config/tls" }}{{ if .Values.tls.enabled }}yes{{ end }}
{{- else if eq $dir "config/mesh" }}{{ if .Values.mesh.openPorts }}yes{{ end }}
{{- else if eq $dir "config/serving" }}{{ if .Values.dispatcher.readAutoscalers }}yes{{ end }}
{{- else if eq $dir "config/monitoring" }}{{ if .Values.monitoring.enabled }}yes{{ end }}
{{- else if hasSuffix "-injector.yaml" .path }}{{ if .Values.injector.enabled }}yes{{ end }}
{{- else if hasSuffix "-channel-changes.yaml" .path }}{{ if dig "refuseChannelChanges" true (default (dict) .Values.admission) }}yes{{ end }}
{{- else if hasSuffix "-roles-pods.yaml" .path }}{{ if .Values.dispatcher.readPods }}yes{{ end }}
{{- else if hasSuffix "-roles-serving.yaml" .path }}{{ if .Values.dispatcher.readIngresses }}yes{{ end }}
{{- else if hasSuffix "-store.yaml" .path }}{{ if .Values.store.enabled }}yes{{ end }}
{{- else if hasSuffix "-history.yaml" .path }}{{ if dig "enabled" true (default (dict) .Values.history) }}yes{{ end }}
{{- else }}yes{{ end }}
{{- end }}

{{- define "sidestep.image" -}}
{{- .Values.images.registry }}/{{ .name }}:
{{- if .Values.images.tag }}{{ .Values.images.tag }}
{{- else }}{{ .Chart.AppVersion }}@{{ index .Chart.Annotations (printf "sidestep.dev/%s" .name) }}
{{- end }}
{{- end }}

{{- /* Changes an object as the values say. It prints nothing. */ -}}
{{- define "sidestep.change" -}}
{{- $o := .object }}
{{- $name := $o.metadata.name }}
{{- if has $o.kind (list "CustomResourceDefinition" "Deployment" "ClusterRoleBinding") }}{{ include "sidestep.checkNotDeleted" $o }}{{ end }}
{{- if has $o.kind (list "Deployment" "StatefulSet") }}
{{- include "sidestep.pods" (dict "object" $o "part" (trimPrefix "sidestep-" $name) "Values" .Values) }}
{{- else if has $o.kind (list "PodMonitor" "PrometheusRule") }}
{{- $_ := set $o.metadata "labels" (merge (dict) .Values.monitoring.labels $o.metadata.labels) }}
{{- else if eq $name "config-sidestep" }}
{{- $data := dict "dispatchers" (printf "{min: %d, max: %d}" (int .Values.dispatcher.minReplicas) (int .Values.dispatcher.maxReplicas)) }}
{{- range $key, $value := .Values.config }}
{{- if not (kindIs "invalid" $value) }}
{{- $_ := set $data $key (kindIs "string" $value | ternary $value (toYaml $value)) }}
{{- end }}
{{- end }}
{{- $_ := set $o "data" $data }}
{{- else if and (eq $o.kind "Role") (eq $name "sidestep-secrets") }}
{{- $rule := first $o.rules }}
{{- $_ := set $rule "resourceNames" (concat $rule.resourceNames (include "sidestep.secrets" . | fromJsonArray) | uniq) }}
{{- else if eq $o.kind "Certificate" }}
{{- $service := "sidestep-dispatcher.knative-eventing.svc" }}
{{- $_ := set $o.spec "dnsNames" (list $service (printf "%s.%s" $service .Values.tls.clusterDomain)) }}
{{- $_ := set $o.spec "issuerRef" (merge (dict "group" "cert-manager.io") .Values.tls.issuer) }}
{{- end }}
{{- end }}

{{- /* The Secrets that the values name, as JSON. */ -}}
{{- define "sidestep.secrets" -}}
{{- $names := .Values.secrets }}
{{- $c := .Values.config }}
{{- range list (dig "nats" "secret" "" $c) (dig "kafka" "sasl" "secret" "" $c) (dig "kafka" "tls" "secret" "" $c) (dig "claim-check" "secret" "" $c) (dig "run-history" "postgres" "secret" "" $c) }}
{{- if . }}{{ $names = append $names . }}{{ end }}
{{- end }}
{{- toJson $names }}
{{- end }}

{{- /* Changes the pods of one part: controller, dispatcher, store or history. The values of an older release (--reuse-values) have no history. */ -}}
{{- define "sidestep.pods" -}}
{{- $o := .object }}
{{- $set := default (dict) (index .Values .part) }}
{{- $pod := $o.spec.template.spec }}
{{- $container := first $pod.containers }}
{{- $store := .Values.store }}
{{- if $set.replicas }}
{{- $_ := set $o.spec "replicas" $set.replicas }}
{{- end }}
{{- if .Values.mesh.istio }}
{{- $_ := set $o.spec.template.metadata.labels "sidecar.istio.io/inject" "true" }}
{{- end }}
{{- range list "nodeSelector" "tolerations" "affinity" "priorityClassName" }}
{{- if index $set . }}{{ $_ := set $pod . (index $set .) }}{{ end }}
{{- end }}
{{- $secrets := list }}
{{- range .Values.images.pullSecrets }}{{ $secrets = append $secrets (dict "name" .) }}{{ end }}
{{- if $secrets }}{{ $_ := set $pod "imagePullSecrets" $secrets }}{{ end }}
{{- if .Values.images.pullPolicy }}{{ $_ := set $container "imagePullPolicy" .Values.images.pullPolicy }}{{ end }}
{{- /* Copies between members take memory. A limit of the user's may be below this request. */}}
{{- if and (eq .part "store") (gt (int $store.replicas) 1) (not (dig "limits" "memory" "" (default (dict) $set.resources))) }}
{{- $_ := set $container.resources.requests "memory" "640Mi" }}
{{- end }}
{{- $_ := set $container "resources" (mergeOverwrite $container.resources (default (dict) $set.resources)) }}
{{- $args := list }}
{{- range $container.args }}{{ $args = append $args (replace "--store-replicas=1" (printf "--store-replicas=%d" (int $store.replicas)) .) }}{{ end }}
{{- if eq .part "store" }}
{{- if gt (int $store.replicas) 1 }}
{{- $peers := list }}
{{- range until (int $store.replicas) }}{{ $peers = append $peers (printf "sidestep-store-%d.sidestep-store:6222" .) }}{{ end }}
{{- $args = append $args (printf "--peers=%s" (join "," $peers)) }}
{{- end }}
{{- end }}
{{- if $o.spec.volumeClaimTemplates }}
{{- $claim := first $o.spec.volumeClaimTemplates }}
{{- if $set.size }}{{ $_ := set $claim.spec.resources.requests "storage" $set.size }}{{ end }}
{{- with default $store.storageClass $set.storageClass }}{{ $_ := set $claim.spec "storageClassName" . }}{{ end }}
{{- include "sidestep.checkStatefulSet" $o }}
{{- $_ := unset $pod.securityContext "fsGroup" }}
{{- if $store.fsGroup }}{{ $_ := set $pod.securityContext "fsGroup" (int64 $store.fsGroup) }}{{ end }}
{{- /* The heap's bound stays below the limit: 1600 MiB of 2 GiB. */}}
{{- $limit := $container.resources.limits.memory }}
{{- $mib := hasSuffix "Gi" $limit | ternary (mul 1024 (trimSuffix "Gi" $limit | int)) (trimSuffix "Mi" $limit | int) }}
{{- $_ := set (first $container.env) "value" (printf "%dMiB" (div (mul $mib 25) 32)) }}
{{- end }}
{{- $_ := set $container "args" $args }}
{{- end }}
