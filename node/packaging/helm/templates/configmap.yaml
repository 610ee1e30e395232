{{- include "exequatur.check" . -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "exequatur.name" . }}
  namespace: {{ quote .Release.Namespace }}
  {{- include "exequatur.metadata" (dict "root" .) | nindent 2 }}
data:
  {{- $files := dict "region.toml" (include "exequatur.regionFile" .) }}
  {{- with .Values.database.ca }}{{ $_ := set $files "database-ca.pem" . }}{{ end }}
  {{- with (.Values.transit).ca }}{{ $_ := set $files "transit-ca.pem" . }}{{ end }}
  {{- with (.Values.awsKms).ca }}{{ $_ := set $files "kms-ca.pem" . }}{{ end }}
  {{- with .Values.admin.clientCa }}{{ $_ := set $files "operators-ca.pem" . }}{{ end }}
  {{- with .Values.tracing.ca }}{{ $_ := set $files "collector-ca.pem" . }}{{ end }}
  {{- merge $files .Values.files | toYaml | nindent 2 }}
{{- with .Values.invite }}
binaryData:
  invite: {{ nospace . | quote }}
{{- end }}
{{- if .Values.teams }}
---
# A ConfigMap has no folders. With one of its own, the teams' folder gets a new file without a change of the pods.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "exequatur.name" . }}-teams
  namespace: {{ quote .Release.Namespace }}
  {{- include "exequatur.metadata" (dict "root" .) | nindent 2 }}
data: {{- toYaml .Values.teams | nindent 2 }}
{{- end }}
