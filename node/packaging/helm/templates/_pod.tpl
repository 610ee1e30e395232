{{/*
A security context without its empty fields. It takes a list of the root and the context. Several versions of Helm
ignore `null` in the values of a dependency, so `openshift` removes the ids here.
*/}}
{{- define "exequatur.securityContext" -}}
{{- $assigned := (first .).Values.openshift | ternary (list "runAsUser" "runAsGroup" "fsGroup") list }}
{{- $context := dict }}
{{- range $key, $value := last . }}
  {{- if not (or (kindIs "invalid" $value) (has $key $assigned)) }}
    {{- $_ := set $context $key $value }}
  {{- end }}
{{- end }}
{{- toJson $context }}
{{- end }}

{{/* The variables of OpenTelemetry, as a map. */}}
{{- define "exequatur.tracing" -}}
{{- with .Values.tracing }}
{{- if .endpoint }}
OTEL_EXPORTER_OTLP_ENDPOINT: {{ quote .endpoint }}
OTEL_EXPORTER_OTLP_PROTOCOL: {{ quote .protocol }}
OTEL_RESOURCE_ATTRIBUTES: k8s.namespace.name={{ $.Release.Namespace }},k8s.pod.name=$(POD_NAME)
{{- if .ca }}
OTEL_EXPORTER_OTLP_CERTIFICATE: /etc/exequatur/collector-ca.pem
{{- end }}
{{- /* The node's default sampler ignores a ratio, and records every request. */}}
{{- with .sampler | default (empty (toString .samplerArg) | ternary "" "parentbased_traceidratio") }}
OTEL_TRACES_SAMPLER: {{ quote . }}
{{- end }}
{{- /* The ratio 0 is a value too. */}}
{{- with toString .samplerArg }}
OTEL_TRACES_SAMPLER_ARG: {{ quote . }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* What all pods share. */}}
{{- define "exequatur.placement" -}}
automountServiceAccountToken: false
enableServiceLinks: false
{{- $pullSecrets := list }}
{{- range concat ((.Values.global).imagePullSecrets | default list) (.Values.imagePullSecrets | default list) }}
  {{- $pullSecrets = append $pullSecrets (kindIs "string" . | ternary (dict "name" .) .) }}
{{- end }}
{{- with $pullSecrets }}
imagePullSecrets: {{ uniq . | toJson }}
{{- end }}
{{- range $key := list "priorityClassName" "nodeSelector" "tolerations" "affinity" }}
{{- with get $.Values $key }}
{{ $key }}: {{ toJson . }}
{{- end }}
{{- end }}
securityContext: {{ include "exequatur.securityContext" (list . .Values.podSecurityContext) }}
{{- end }}

{{/* What the pods of nodes and of repairs share. It ends with the list of volumes. */}}
{{- define "exequatur.pod" -}}
serviceAccountName: {{ include "exequatur.serviceAccount" . | quote }}
{{ include "exequatur.placement" . }}
volumes:
  - name: configuration
    configMap: { name: {{ include "exequatur.name" . }} }
  {{- if .Values.teams }}
  - name: teams
    configMap: { name: {{ include "exequatur.name" . }}-teams }
  {{- end }}
  # The node refuses secrets that every user can read.
  - name: secrets
    secret: { secretName: {{ quote .Values.secret }}, defaultMode: 0440 }
  - name: rules-secrets
    projected: { sources: {{ .Values.rulesSecrets | default list | toJson }}, defaultMode: 0440 }
  - name: tls
    secret: { secretName: {{ quote .Values.tlsSecret }}, defaultMode: 0440 }
  {{- if .Values.admin.enabled }}
  - name: admin-tls
    secret: { secretName: {{ quote .Values.admin.tlsSecret }}, defaultMode: 0440 }
  {{- end }}
  - name: tmp
    emptyDir: { medium: Memory, sizeLimit: 64Mi }
  {{- if .Values.transit }}
  - name: vault
    projected:
      sources:
        - serviceAccountToken: { path: token, audience: vault, expirationSeconds: 600 }
  {{- end }}
  {{- range .Values.extraVolumes }}
  - {{ toJson . }}
  {{- end }}
{{- end }}

{{/* The `spec` of the claim for a pod's volume. */}}
{{- define "exequatur.claim" -}}
accessModes: [ReadWriteOnce]
{{- with .Values.storage.className }}
storageClassName: {{ quote . }}
{{- end }}
resources:
  requests: { storage: {{ quote .Values.storage.size }} }
{{- end }}

{{/* What all containers share. */}}
{{- define "exequatur.container" -}}
{{- $repository := required "`image.repository` is missing: name the image in your registry" .Values.image.repository -}}
image: {{ printf "%s:%s" $repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
{{- with .Values.image.pullPolicy }}
imagePullPolicy: {{ . }}
{{- end }}
resources: {{ toJson .Values.resources }}
securityContext: {{ include "exequatur.securityContext" (list . .Values.securityContext) }}
terminationMessagePolicy: FallbackToLogsOnError
workingDir: /tmp
env:
  - { name: POD_IP, valueFrom: { fieldRef: { fieldPath: status.podIP } } }
  - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: "metadata.labels['statefulset.kubernetes.io/pod-name']" } } }
  - { name: EXEQUATUR_CLUSTER_ADDRESS, value: {{ quote .Values.peer.address }} }
  {{- /* Server-side apply refuses a name that is listed twice, so `extraEnv` replaces a variable. */}}
  {{- $tracing := include "exequatur.tracing" . | fromYaml }}
  {{- range .Values.extraEnv }}
    {{- $_ := unset $tracing .name }}
  {{- end }}
  {{- range $name, $value := $tracing }}
  - { name: {{ $name }}, value: {{ quote $value }} }
  {{- end }}
  {{- range .Values.extraEnv }}
  - {{ toJson . }}
  {{- end }}
{{- with .Values.extraEnvFrom }}
envFrom: {{ toJson . }}
{{- end }}
volumeMounts:
  - { name: configuration, mountPath: /etc/exequatur, readOnly: true }
  {{- if .Values.teams }}
  - { name: teams, mountPath: {{ dig "teams" "folder" "" (fromToml .Values.rules) | print "/etc/exequatur/" | clean | quote }}, readOnly: true }
  {{- end }}
  - { name: secrets, mountPath: /run/secrets/exequatur, readOnly: true }
  - { name: rules-secrets, mountPath: /run/secrets/rules, readOnly: true }
  - { name: tls, mountPath: /run/secrets/tls, readOnly: true }
  {{- if .Values.admin.enabled }}
  - { name: admin-tls, mountPath: /run/secrets/admin-tls, readOnly: true }
  {{- end }}
  # `init` creates /var/lib/exequatur in it. The node refuses the root of a volume if all users may write to it.
  - { name: state, mountPath: /var/lib }
  - { name: tmp, mountPath: /tmp }
  {{- if .Values.transit }}
  - { name: vault, mountPath: /run/secrets/vault, readOnly: true }
  {{- end }}
  {{- range .Values.extraVolumeMounts }}
  - {{ toJson . }}
  {{- end }}
{{- end }}
