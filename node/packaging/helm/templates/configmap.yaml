{{- include "exequatur.check" . -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "exequatur.labels" . | nindent 4 }}
data:
  {{- $files := dict "region.toml" (include "exequatur.regionFile" .) }}
  {{- with .Values.database.ca }}{{ $_ := set $files "database-ca.pem" . }}{{ end }}
  {{- with (.Values.transit).ca }}{{ $_ := set $files "transit-ca.pem" . }}{{ end }}
  {{- merge $files .Values.files | toYaml | nindent 2 }}
{{- with .Values.invite }}
binaryData:
  invite: {{ nospace . | quote }}
{{- end }}
