apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "exequatur.labels" . | nindent 4 }}
spec:
  serviceName: {{ .Release.Name }}-nodes
  replicas: {{ empty .Values.repair.pods | ternary .Values.replicas 0 }}
  # After all pods were stopped, none is ready until most of them run. So they must start at the same time.
  podManagementPolicy: Parallel
  # A pod is ready only when it has caught up and has its vote. A rolling update then waits a little longer.
  minReadySeconds: 10
  selector:
    matchLabels: {{- include "exequatur.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "exequatur.selector" . | nindent 8 }}
      annotations:
        checksum/machine-settings: {{ include "exequatur.machineDigest" . | quote }}
        kubectl.kubernetes.io/default-container: exequatur
    spec:
      {{- include "exequatur.pod" . | nindent 6 }}
      # Pods share a machine only if there are fewer eligible machines than pods.
      topologySpreadConstraints:
        {{- range $key, $action := dict "kubernetes.io/hostname" "DoNotSchedule" "topology.kubernetes.io/zone" "ScheduleAnyway" }}
        - topologyKey: {{ $key }}
          whenUnsatisfiable: {{ $action }}
          maxSkew: 1
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels: {{- include "exequatur.selector" $ | nindent 14 }}
        {{- end }}
      initContainers:
        # Creates what is missing. The first pod founds the region, and the others join when it runs.
        - name: init
          args: [init{{ if .Values.invite }}, --invite, /etc/exequatur/invite{{ end }}]
          {{- include "exequatur.container" . | nindent 10 }}
      containers:
        - name: exequatur
          args: [run, --watch, --log, json]
          {{- include "exequatur.container" . | nindent 10 }}
          ports:
            - { name: https, containerPort: 8443 }
            - { name: peer, containerPort: 8445 }
            {{- if .Values.mtls }}
            - { name: mtls, containerPort: 8446 }
            {{- end }}
            - { name: operations, containerPort: 9090 }
          # Proxies learn a little later that the pod ends.
          lifecycle:
            preStop: { sleep: { seconds: 5 } }
          startupProbe:
            httpGet: { path: /livez, port: operations }
            periodSeconds: 1
            # An invited node opens no port until the other regions have approved it.
            failureThreshold: {{ empty .Values.invite | ternary 120 86400 }}
          readinessProbe:
            httpGet: { path: /readyz, port: operations }
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          livenessProbe:
            httpGet: { path: /livez, port: operations }
            periodSeconds: 10
            timeoutSeconds: 5
  volumeClaimTemplates:
    - metadata:
        name: state
      spec: {{- include "exequatur.claim" . | nindent 8 }}
