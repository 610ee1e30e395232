{{- define "exequatur.labels" -}}
app.kubernetes.io/name: exequatur
app.kubernetes.io/instance: {{ quote .Release.Name }}
{{- end }}

{{/* The labels of the pods that run a node. */}}
{{- define "exequatur.selector" -}}
{{ include "exequatur.labels" . }}
app.kubernetes.io/component: node
{{- end }}

{{/* What the pods of nodes and of repairs share. It ends with the list of volumes. */}}
{{- define "exequatur.pod" -}}
serviceAccountName: {{ .Release.Name }}
automountServiceAccountToken: false
enableServiceLinks: false
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  # Otherwise the group gets access to every file of the volume, and the node refuses its key.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
volumes:
  - name: configuration
    configMap: { name: {{ .Release.Name }} }
  # The node refuses secrets that every user can read.
  - name: secrets
    secret: { secretName: {{ quote .Values.secret }}, defaultMode: 0440 }
  - name: tls
    secret: { secretName: {{ quote .Values.tlsSecret }}, defaultMode: 0440 }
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
resources: {{ toJson .Values.resources }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
terminationMessagePolicy: FallbackToLogsOnError
workingDir: /tmp
env:
  - { name: POD_IP, valueFrom: { fieldRef: { fieldPath: status.podIP } } }
  - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: "metadata.labels['statefulset.kubernetes.io/pod-name']" } } }
  - { name: EXEQUATUR_CLUSTER_ADDRESS, value: {{ quote .Values.peer.address }} }
  {{- range .Values.extraEnv }}
  - {{ toJson . }}
  {{- end }}
volumeMounts:
  - { name: configuration, mountPath: /etc/exequatur, readOnly: true }
  - { name: secrets, mountPath: /run/secrets/exequatur, readOnly: true }
  - { name: tls, mountPath: /run/secrets/tls, readOnly: true }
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
