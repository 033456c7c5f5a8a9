{{- /* What values.schema.json cannot express. This file makes no object. */}}
{{- $replicas := int .Values.replicas }}
{{- include "highwater.inspect" . }}
{{- $source := .cluster.source }}
{{- $external := .Values.external }}

{{- /* To ignore these would change node ids, or restart pods. They are there but empty after `helm upgrade --reuse-values`. */}}
{{- if .Values.security.certManager.nodeIds }}
{{- fail "security.certManager.nodeIds no longer exists. Move its entries to the value nodeIds at the top" }}
{{- end }}
{{- if .Values.update.image }}
{{- fail "update.image no longer exists. Remove it, and Kubernetes restarts the brokers one at a time. To restart them with kubernetes-update instead, set update.strategy to OnDelete" }}
{{- end }}

{{- $settings := include "highwater.settings" (list "" .Values.settings) | fromYaml }}
{{- $taken := list "HIGHWATER_NODE_ID" "HIGHWATER_LISTEN" "HIGHWATER_ADMIN_LISTEN" "HIGHWATER_BROKER_LISTEN" "HIGHWATER_KAFKA_LISTENERS"
  "HIGHWATER_CLUSTER_SEEDS" "HIGHWATER_DATA_DIR" }}
{{- range include "highwater.environment" . | fromYamlArray }}
{{- $taken = append $taken .name }}
{{- end }}
{{- range $key, $_ := $settings }}
{{- if not (has $key ($.Files.Lines "files/settings.txt")) }}
{{- fail (printf "settings: Highwater %s has no setting %s; docs/reference/CONFIG.md lists them" $.Chart.AppVersion $key) }}
{{- else if has (include "highwater.variable" $key) $taken }}
{{- fail (printf "settings: %s cannot be set, because the chart decides it" $key) }}
{{- end }}
{{- end }}
{{- range .Values.extraEnv }}
{{- if has .name (append $taken "HIGHWATER_CONFIG") }}
{{- fail (printf "extraEnv: %s cannot be set, because the chart decides it" .name) }}
{{- end }}
{{- end }}
{{- range $value := list "commonLabels" "podLabels" }}
{{- if hasKey (get $.Values $value | default dict) "app.kubernetes.io/name" }}
{{- fail (printf "%s: app.kubernetes.io/name cannot be set, because the chart selects its pods by it" $value) }}
{{- end }}
{{- end }}
{{- if and (.Values.serviceAccount).annotations (not .Values.serviceAccount.create) }}
{{- fail "serviceAccount.annotations has no effect without serviceAccount.create" }}
{{- end }}
{{- with include "highwater.podSecurity" . | fromYaml }}
{{- if and .runAsNonRoot (eq (toString .runAsUser) "0") }}
{{- fail "podSecurityContext: runAsUser 0 needs runAsNonRoot false" }}
{{- end }}
{{- end }}
{{- range $kind, $amounts := .Values.resources }}
{{- with ($amounts).memory }}
{{- /* Kubernetes takes a limit of 4096m for four bytes, and stops a broker for it. */}}
{{- $isTiny := and (eq $kind "limits") (regexMatch "^[1-9][0-9]{0,5}m?$" (toString .)) }}
{{- if or $isTiny (not (regexMatch "^[+]?[0-9.]+([KMGTPE]i|[mkMGTPE]|[eE][-+]?[0-9]+)?$" (toString . | trim))) }}
{{- fail (printf "resources.%s.memory: %v needs a unit such as Mi or Gi" $kind .) }}
{{- end }}
{{- end }}
{{- end }}
{{- range (.Values.apply).topics }}
{{- if gt (int .replicas) $replicas }}
{{- fail (printf "apply.topics: %s cannot have %d replicas on %d brokers" .name (int .replicas) $replicas) }}
{{- end }}
{{- end }}
{{- if and (ge $replicas 3) (has (get $settings "cluster.voters") (list "1" "2")) }}
{{- fail "settings: with cluster.voters below 3, the restart of one broker costs the quorum" }}
{{- end }}

{{- if $external.type }}
{{- if eq $source "none" }}
{{- fail "external.type would expose an open cluster; set security.certificates to auto, secret or cert-manager" }}
{{- else if not $external.host }}
{{- fail "external.host is missing: the host that clients use, such as *.brokers.example.com" }}
{{- else if and (eq $external.type "LoadBalancer") (not (contains "*" $external.host)) }}
{{- fail "external.host needs a * for the name of the pod, because each broker has its own load balancer" }}
{{- else if and (eq $external.type "NodePort") (gt $replicas 10) }}
{{- fail "external.type NodePort serves at most ten brokers; use LoadBalancer" }}
{{- else if and (eq $external.type "NodePort") $external.native (eq (int $external.nodePorts.kafka) (int $external.nodePorts.native)) }}
{{- fail "external.nodePorts: kafka and native must differ" }}
{{- end }}
{{- else if or $external.host $external.native }}
{{- fail "external.type is missing: LoadBalancer or NodePort" }}
{{- end }}
{{- with $external.bootstrap }}
{{- if and (or .host .schemas .http .nodePorts) (not (and $external.type .enabled)) }}
{{- fail "external.bootstrap has no effect without external.type and external.bootstrap.enabled" }}
{{- end }}
{{- end }}

{{- if eq $source "cert-manager" }}
{{- with .Values.security.certManager.privateKey }}
{{- if and .size (ne (eq .algorithm "ECDSA") (lt (int .size) 2048)) }}
{{- fail (printf "security.certManager.privateKey: the size %d does not fit %s" (int .size) .algorithm) }}
{{- end }}
{{- end }}
{{- else if .Values.security.certManager.issuerRef }}
{{- fail "security.certManager has no effect unless security.certificates is cert-manager" }}
{{- end }}

{{- if and .Values.nodeIds (or (eq $source "secret") (and (eq $source "none") (not .cluster.isVisible))) }}
{{- fail "nodeIds has no effect with the certificates of the Secret highwater, or in an open cluster with `helm template`" }}
{{- end }}
{{- $origin := eq $source "secret" | ternary "the Secret highwater" "nodeIds" }}
{{- $secret := (lookup "v1" "Secret" .Release.Namespace "highwater").data }}
{{- $removed := list }}
{{- range .cluster.retired }}
{{- $removed = concat $removed . }}
{{- end }}
{{- $pods := dict }}
{{- range $number, $id := .cluster.ids }}
{{- if and (eq $source "secret") $secret (not (hasKey $secret (printf "highwater-%d.pem" $number))) }}
{{- fail (printf "replicas: the Secret highwater has no certificate for highwater-%d. Run `highwater security issue` with an id that was never used, and apply the Secret again" $number) }}
{{- else if and $id (hasKey $pods $id) }}
{{- fail (printf "%s: highwater-%d and highwater-%d would both be node %s" $origin (get $pods $id) $number $id) }}
{{- else if and $id (has $id $removed) }}
{{- fail (printf "%s: highwater-%d would be node %s, which has left the cluster. It needs an id that was never used" $origin $number $id) }}
{{- end }}
{{- $_ := set $pods $id $number }}
{{- end }}

{{- with .Values.serviceMonitor }}
{{- if and .enabled (ne $source "none") (not .tokenSecret) (ne (get $settings "admin.metrics.open") "on") }}
{{- fail "serviceMonitor.tokenSecret is missing: a secured cluster needs a token, or the setting admin.metrics.open" }}
{{- end }}
{{- end }}

{{- if not (has (int .Values.update.drainedTo) (list 0 $replicas)) }}
{{- fail "update.drainedTo differs from replicas; set it to 0, so that it does not confirm a later change" }}
{{- end }}
{{- with .cluster.set }}
{{- if ne $.cluster.running $source }}
{{- $names := list $.cluster.running $source | join " to " | replace "chart" "auto" }}
{{- fail (printf "security.certificates cannot change from %s: restarted brokers and the others would refuse each other" $names) }}
{{- end }}
{{- /* For a subPath that does not exist, the kubelet makes a directory, which hides the file for as long as the pod lives. */}}
{{- with and (eq $source "chart") (lookup "v1" "Secret" $.Release.Namespace "highwater-certificates").data }}
{{- $issued := . }}
{{- range until (min $.cluster.set.spec.replicas $replicas | int) }}
{{- if not (hasKey $issued (printf "highwater-%d.key" .)) }}
{{- fail (printf "replicas: highwater-%d was started without a key, and would never see one. First run `kubectl scale -n %s statefulset/highwater --replicas=%d`, and wait until that pod is gone" . $.Release.Namespace .) }}
{{- end }}
{{- end }}
{{- end }}
{{- /* A rolling update begins with the last pod. If that is down itself, the upgrade may be its repair. */}}
{{- $first := printf "highwater-%d" (sub (min .spec.replicas $replicas) 1) }}
{{- $restarts := ne (dig "annotations" "highwater/pod-digest" "" .metadata) (include "highwater.pod" $ | sha256sum) }}
{{- if and $.cluster.isRolling $restarts $.cluster.unready (not (has $first $.cluster.unready)) (not $.Values.update.force) }}
{{- fail (printf "the upgrade would stop %s while these pods are not ready: %s. Wait for them, or accept an interruption with --set update.force=true" $first (join ", " $.cluster.unready)) }}
{{- end }}
{{- $claim := (first .spec.volumeClaimTemplates).spec }}
{{- $size := $claim.resources.requests.storage }}
{{- if ne (include "highwater.bytes" $size) (include "highwater.bytes" $.Values.storage.size) }}
{{- fail (printf "storage.size cannot change from %s; to enlarge the volumes, edit the claims" $size) }}
{{- else if ne ($claim.storageClassName | default "") $.Values.storage.className }}
{{- fail (printf "storage.className cannot change from %q" ($claim.storageClassName | default "")) }}
{{- end }}
{{- end }}

{{- /* Only an upgrade runs the Jobs that ask the cluster. */}}
{{- $isChecked := or .cluster.drains (eq (int .Values.update.drainedTo) $replicas) }}
{{- if and .cluster.leaving (not $isChecked) }}
{{- $before := add $replicas (len .cluster.leaving) }}
{{- if not .Release.IsUpgrade }}
{{- fail (printf "replicas: the cluster in this namespace has %d brokers. Install it with that number, and lower it with an upgrade" $before) }}
{{- end }}
{{- fail (printf "lowering replicas from %d to %d can cost records and the quorum, and the chart does not know the node ids of the last pods. Drain their nodes, run `kubernetes-shrink check %s %d`, and add --set update.drainedTo=%d" $before $replicas .Release.Namespace $replicas $replicas) }}
{{- end }}
