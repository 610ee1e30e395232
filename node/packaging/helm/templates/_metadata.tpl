{{/*
The name of the region's objects. Unlike in most charts, it does not contain the chart's name: the volumes are found by
it, so it must not change between releases.
*/}}
{{- define "exequatur.name" -}}
{{ .Values.fullnameOverride | default .Release.Name }}
{{- end }}

{{- define "exequatur.serviceAccount" -}}
{{ .Values.serviceAccount.name | default (include "exequatur.name" .) }}
{{- end }}

{{/* Selects all pods of the region. Kubernetes refuses a changed selector, so no other label may enter it. */}}
{{- define "exequatur.instance" -}}
app.kubernetes.io/name: exequatur
app.kubernetes.io/instance: {{ include "exequatur.name" . | quote }}
{{- end }}

{{/* Selects the pods that run a node. */}}
{{- define "exequatur.selector" -}}
{{ include "exequatur.instance" . }}
app.kubernetes.io/component: node
{{- end }}

{{/* Selects the pods that run HAProxy. */}}
{{- define "exequatur.balancerSelector" -}}
{{ include "exequatur.instance" . }}
app.kubernetes.io/component: balancer
{{- end }}

{{/*
The labels and annotations of an object. It takes a dictionary with `root`, and optionally with `labels` and
`annotations`, which are lists of maps. A later map wins over an earlier one, and each wins over the common values.
*/}}
{{- define "exequatur.metadata" -}}
{{- $labels := dict }}
{{- range concat (list .root.Values.commonLabels) (.labels | default list) }}
  {{- $labels = mergeOverwrite $labels (. | default dict) }}
{{- end }}
{{- $annotations := dict }}
{{- range concat (list .root.Values.commonAnnotations) (.annotations | default list) }}
  {{- $annotations = mergeOverwrite $annotations (. | default dict) }}
{{- end -}}
labels: {{- mergeOverwrite $labels (include "exequatur.instance" .root | fromYaml) | toYaml | nindent 2 }}
{{- with $annotations }}
annotations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
