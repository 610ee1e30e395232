# For clients.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "exequatur.labels" . | nindent 4 }}
  annotations: {{ toJson .Values.service.annotations }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "exequatur.selector" . | nindent 4 }}
  ports:
    - { name: https, port: 443, targetPort: https }
    {{- if .Values.mtls }}
    - { name: mtls, port: 8446, targetPort: mtls }
    {{- end }}
---
# For metrics, also those of a pod that is not ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-nodes
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "exequatur.selector" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "exequatur.selector" . | nindent 4 }}
  ports:
    - { name: operations, port: 9090, targetPort: operations }
{{- if .Values.peer.service.type }}
{{- range until (int .Values.replicas) }}
{{- $pod := printf "%s-%d" $.Release.Name . }}
---
# For other nodes. A pod is ready only after they have reached it.
apiVersion: v1
kind: Service
metadata:
  name: {{ $pod }}
  namespace: {{ quote $.Release.Namespace }}
  labels: {{- include "exequatur.labels" $ | nindent 4 }}
  annotations: {{ toJson $.Values.peer.service.annotations | replace "$(POD_NAME)" $pod }}
spec:
  type: {{ $.Values.peer.service.type }}
  {{- if eq $.Values.peer.service.type "LoadBalancer" }}
  # Keeps the source address for the network policy.
  externalTrafficPolicy: Local
  {{- end }}
  publishNotReadyAddresses: true
  selector: {{- include "exequatur.selector" $ | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ $pod }}
  ports:
    - { name: peer, port: {{ splitList ":" $.Values.peer.address | last }}, targetPort: peer }
{{- end }}
{{- end }}
