{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "exequatur.name" . }}
  namespace: {{ quote .Release.Namespace }}
  {{- include "exequatur.metadata" (dict "root" .) | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "exequatur.instance" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: 8443
        {{- if .Values.mtls }}
        - port: 8446
        {{- end }}
    - ports:
        - port: 8445
      from:
        - podSelector:
            matchLabels: {{- include "exequatur.instance" . | nindent 14 }}
            matchExpressions: [{ key: app.kubernetes.io/component, operator: NotIn, values: [balancer] }]
        {{- range .Values.peer.from }}
        - {{ toJson . }}
        {{- end }}
    {{- /* A rule with an empty `from` would admit everyone. */}}
    {{- with .Values.monitoring.from }}
    - ports:
        - port: 9090
        {{- if $.Values.balancer.config }}
        - port: 8405
        {{- end }}
      from: {{ toJson . }}
    {{- end }}
    {{- if .Values.balancer.config }}
    - ports:
        - port: 9090
      from:
        - podSelector:
            matchLabels: {{- include "exequatur.balancerSelector" . | nindent 14 }}
    {{- end }}
    {{- if and .Values.admin.enabled .Values.admin.from }}
    - ports:
        - port: 8444
      from: {{ toJson .Values.admin.from }}
    {{- end }}
    {{- range .Values.networkPolicy.extraIngress }}
    - {{ toJson . }}
    {{- end }}
{{- end }}
