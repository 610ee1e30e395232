{{- if .Values.monitoring.serviceMonitor }}
{{- $region := dig "region" "name" (include "exequatur.name" .) (fromToml .Values.rules) }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "exequatur.name" . }}
  namespace: {{ quote .Release.Namespace }}
  {{- include "exequatur.metadata" (dict "root" . "labels" (list .Values.monitoring.labels)) | nindent 2 }}
spec:
  # The alerts expect the job `exequatur`, which is the value of this label.
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels: {{- include "exequatur.selector" . | nindent 6 }}
  endpoints:
    - port: operations
      # Otherwise the operator's label `endpoint` replaces that of the node's metrics.
      honorLabels: true
      relabelings:
        - targetLabel: region
          replacement: {{ quote $region }}
{{- if .Values.balancer.config }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "exequatur.name" . }}-balancer
  namespace: {{ quote .Release.Namespace }}
  {{- include "exequatur.metadata" (dict "root" . "labels" (list .Values.monitoring.labels)) | nindent 2 }}
spec:
  selector:
    matchLabels: {{- include "exequatur.balancerSelector" . | nindent 6 }}
  endpoints:
    - port: metrics
      relabelings:
        - { targetLabel: job, replacement: exequatur-balancer }
        - { targetLabel: region, replacement: {{ quote $region }} }
{{- end }}
{{- end }}
{{- if .Values.monitoring.alerts }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "exequatur.name" . }}
  namespace: {{ quote .Release.Namespace }}
  {{- include "exequatur.metadata" (dict "root" . "labels" (list .Values.monitoring.labels)) | nindent 2 }}
spec: {{- .Files.Get "alerts.yml" | nindent 2 }}
{{- end }}
