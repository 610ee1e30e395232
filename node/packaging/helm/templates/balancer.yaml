{{- if .Values.balancer.config }}
{{- $name := printf "%s-balancer" (include "exequatur.name" .) }}
{{- $selector := include "exequatur.balancerSelector" . | fromYaml }}
{{- $files := merge (dict "haproxy.cfg" .Values.balancer.config) .Values.balancer.files }}
{{- /* The file must fit the pod below. */}}
{{- range $line, $options := dict "bind 0.0.0.0:8443 ssl crt '/run/secrets/tls/issuer.pem'" "--listen 0.0.0.0:8443 --certificate /run/secrets/tls/issuer.pem" "bind 0.0.0.0:8405" "--metrics 0.0.0.0:8405" }}
  {{- if not (contains $line $.Values.balancer.config) }}
    {{- fail (printf "`balancer.config` lacks `%s`: export it with %s" $line $options) }}
  {{- end }}
{{- end }}
{{- if regexMatch `(?m)^ +user ` .Values.balancer.config }}
  {{- fail "`balancer.config` changes the user, which a pod cannot do: export it with --keep-user" }}
{{- end }}
{{- range regexFindAll `ca-file '/etc/haproxy/[^']*` .Values.balancer.config -1 }}
  {{- if not (hasKey $files (base .)) }}
    {{- fail (printf "`balancer.config` names %s, which `balancer.files` lacks: add it with --set-file" (base .)) }}
  {{- end }}
{{- end -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  namespace: {{ quote .Release.Namespace }}
  {{- include "exequatur.metadata" (dict "root" .) | nindent 2 }}
data: {{- toYaml $files | nindent 2 }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  namespace: {{ quote .Release.Namespace }}
  {{- include "exequatur.metadata" (dict "root" .) | nindent 2 }}
spec:
  # A repair stops the nodes, and not these pods: they lead to the stand-in meanwhile.
  replicas: {{ .Values.balancer.replicas }}
  selector:
    matchLabels: {{- toYaml $selector | nindent 6 }}
  template:
    metadata:
      {{- $own := dict "checksum/files" (toJson $files | sha256sum) }}
      {{- include "exequatur.metadata" (dict "root" . "labels" (list .Values.podLabels $selector) "annotations" (list .Values.podAnnotations $own)) | nindent 6 }}
    spec:
      {{- /* The nodes' service account may sign with the region's keys, so these pods do not get it. */}}
      {{- include "exequatur.placement" . | nindent 6 }}
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints:
        {{- range . }}
        - {{ merge (dict "labelSelector" (dict "matchLabels" $selector)) (omit . "labelSelector") | toJson }}
        {{- end }}
      {{- end }}
      volumes:
        - name: configuration
          configMap: { name: {{ $name }} }
        # HAProxy looks for the key of a certificate FILE in FILE.key.
        - name: tls
          secret:
            secretName: {{ quote .Values.tlsSecret }}
            defaultMode: 0440
            items: [{ key: tls.crt, path: issuer.pem }, { key: tls.key, path: issuer.pem.key }]
      containers:
        - name: haproxy
          image: {{ required "`balancer.image` is missing: name an image of HAProxy 2.6 or later" .Values.balancer.image | quote }}
          {{- with .Values.image.pullPolicy }}
          imagePullPolicy: {{ . }}
          {{- end }}
          command: [haproxy, -W, -db, -f, /etc/haproxy/haproxy.cfg]
          resources: {{ toJson .Values.balancer.resources }}
          securityContext: {{ include "exequatur.securityContext" (list . .Values.securityContext) }}
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - { name: configuration, mountPath: /etc/haproxy, readOnly: true }
            - { name: tls, mountPath: /run/secrets/tls, readOnly: true }
          ports:
            - { name: balancer, containerPort: 8443 }
            - { name: metrics, containerPort: 8405 }
          # Proxies learn a little later that the pod ends.
          lifecycle:
            preStop: { sleep: { seconds: 5 } }
          # It passes whoever serves. The delay lets a new pod finish its first checks.
          readinessProbe:
            httpGet: { path: /serving, port: metrics }
            initialDelaySeconds: 4
            periodSeconds: 2
            timeoutSeconds: 2
          livenessProbe:
            httpGet: { path: /serving, port: metrics }
            initialDelaySeconds: 30
            periodSeconds: 10
            timeoutSeconds: 5
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  namespace: {{ quote .Release.Namespace }}
  {{- include "exequatur.metadata" (dict "root" .) | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- toYaml $selector | nindent 6 }}
---
# For clients. Each port leads to the pods that have a port of that name: only a node may see a client's certificate.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ quote .Release.Namespace }}
  {{- include "exequatur.metadata" (dict "root" . "annotations" (list .Values.balancer.service.annotations)) | nindent 2 }}
spec:
  type: {{ .Values.balancer.service.type }}
  selector: {{- include "exequatur.instance" . | nindent 4 }}
  ports:
    - { name: https, port: 443, targetPort: balancer }
    {{- if .Values.mtls }}
    - { name: mtls, port: 8446, targetPort: mtls, appProtocol: tls }
    {{- end }}
---
# For metrics.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}s
  namespace: {{ quote .Release.Namespace }}
  {{- include "exequatur.metadata" (dict "root" . "labels" (list $selector)) | nindent 2 }}
spec:
  clusterIP: None
  selector: {{- toYaml $selector | nindent 4 }}
  ports:
    - { name: metrics, port: 8405, targetPort: metrics, appProtocol: http }
{{- end }}
