# The identity of the pods at Vault. It needs no role in Kubernetes.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ .Release.Name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "exequatur.labels" . | nindent 4 }}
automountServiceAccountToken: false
