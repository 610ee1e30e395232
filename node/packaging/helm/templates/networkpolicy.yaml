apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Release.Name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "exequatur.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "exequatur.labels" . | nindent 6 }}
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
            matchLabels: {{- include "exequatur.labels" . | nindent 14 }}
        {{- range .Values.peer.from }}
        - {{ toJson . }}
        {{- end }}
    {{- /* A rule with an empty `from` would admit everyone. */}}
    {{- with .Values.monitoring.from }}
    - ports:
        - port: 9090
      from: {{ toJson . }}
    {{- end }}
