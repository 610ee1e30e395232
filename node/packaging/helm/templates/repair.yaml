{{- range .Values.repair.pods }}
{{- $claim := printf "state-%s-%v" $.Release.Name . }}
{{- if not (lookup "v1" "PersistentVolumeClaim" $.Release.Namespace $claim) }}
---
# The StatefulSet makes a claim only with its pod, whose `init` would found a new region in an empty key store.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $claim }}
  namespace: {{ quote $.Release.Namespace }}
  labels: {{- include "exequatur.selector" $ | nindent 4 }}
  annotations:
    # The node's pod uses the volume after the repair.
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false
spec: {{- include "exequatur.claim" $ | nindent 2 }}
{{- end }}
---
# Has the files and the identity of a stopped pod, and waits for `kubectl exec`.
apiVersion: v1
kind: Pod
metadata:
  name: {{ $.Release.Name }}-repair-{{ . }}
  namespace: {{ quote $.Release.Namespace }}
  labels: {{- include "exequatur.labels" $ | nindent 4 }}
    app.kubernetes.io/component: repair
    statefulset.kubernetes.io/pod-name: {{ $.Release.Name }}-{{ . }}
  annotations:
    kubectl.kubernetes.io/default-container: exequatur
spec:
  {{- include "exequatur.pod" $ | nindent 2 }}
    - name: state
      persistentVolumeClaim: { claimName: {{ $claim }} }
  terminationGracePeriodSeconds: 1
  containers:
    - name: exequatur
      args: [node, idle]
      {{- include "exequatur.container" $ | nindent 6 }}
{{- end }}
