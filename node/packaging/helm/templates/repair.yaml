{{- range .Values.repair.pods }}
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
      persistentVolumeClaim: { claimName: state-{{ $.Release.Name }}-{{ . }} }
  terminationGracePeriodSeconds: 1
  initContainers:
    # The image of the program has no `sleep`.
    - name: busybox
      image: {{ quote $.Values.repair.image }}
      command: [/bin/busybox, cp, /bin/busybox, /tmp/sleep]
      {{- include "exequatur.restrictions" $ | nindent 6 }}
      volumeMounts:
        - { name: tmp, mountPath: /tmp }
  containers:
    - name: exequatur
      command: [/tmp/sleep, "86400"]
      {{- include "exequatur.container" $ | nindent 6 }}
{{- end }}
