{{/* The mistakes that values.schema.json cannot find, or cannot explain. */}}
{{- define "exequatur.check" -}}
{{- $rules := .Values.rules | required "`rules` is missing: add --set-file rules=FILE" | fromToml }}
{{- with $rules.Error }}
  {{- fail (printf "`rules` is not TOML: %s" .) }}
{{- end }}
{{- range list "listen" "store" "cluster" "admin" }}
  {{- if hasKey $rules . }}
    {{- fail (printf "`rules` has [%s]: remove it, because the chart writes the machine settings" .) }}
  {{- end }}
{{- end }}
{{- range list "provider" "software" "pkcs11" "transit" }}
  {{- if hasKey ($rules.keys | default dict) . }}
    {{- fail (printf "`rules` has keys.%s: remove it, and set the value `transit` or `pkcs11`" .) }}
  {{- end }}
{{- end }}
{{- if regexMatch `(?m)^[ \t]*keys[ \t]*[.=]` (regexSplit `(?m)^[ \t]*\[` .Values.rules 2 | first) }}
  {{- fail "`rules` sets `keys` before its first table: write a table [keys]" }}
{{- end }}
{{- if not (or (dig "region" "tiebreaker" false $rules) (dig "region" "issuer" "" $rules | hasPrefix "https://")) }}
  {{- fail "`region.issuer` in `rules` must be the https:// URL at which clients reach the Service" }}
{{- end }}
{{- if contains "PRIVATE KEY-----" (toJson .Values) }}
  {{- fail "a value has a private key, and would be stored in a ConfigMap: move the key to the Secret" }}
{{- end }}
{{- if contains "@" (toJson (.Values.transit).addresses) }}
  {{- fail "`transit.addresses` has credentials: write only scheme, host and port" }}
{{- end }}
{{- if not (regexMatch "^[a-z][-a-z0-9]{0,51}$" .Release.Name) }}
  {{- fail "the name of the release must begin with a letter, and have at most 52 characters of a-z, 0-9 and `-`" }}
{{- end }}
{{- if and .Values.peer.service.type (not (contains "$(POD_NAME)" .Values.peer.address)) }}
  {{- fail "no node would use `peer.service`: set `peer.address` to a name with $(POD_NAME)" }}
{{- end }}
{{- range .Values.repair.pods }}
  {{- if ge (int .) (int $.Values.replicas) }}
    {{- fail (printf "`repair.pods` has %v, but the only pod is 0" .) }}
  {{- end }}
{{- end }}
{{- if eq (empty .Values.transit) (empty .Values.pkcs11) }}
  {{- fail "set exactly one of `transit` and `pkcs11`" }}
{{- end }}
{{- if not (regexMatch "^postgres(ql)?://" .Values.database.url) }}
  {{- fail "`database.url` must have the form postgres://USER@HOST/DATABASE" }}
{{- end }}
{{- if regexMatch "://[^/?]*:[^/?]*@|password=" .Values.database.url }}
  {{- fail "`database.url` has a password: move it to the key `db-password` of the Secret" }}
{{- end }}
{{- range list "region.toml" "database-ca.pem" "transit-ca.pem" "invite" }}
  {{- if hasKey $.Values.files . }}
    {{- fail (printf "`files` has %s, which the chart writes: choose another name" .) }}
  {{- end }}
{{- end }}
{{- $second := lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "state-%s-1" .Release.Name) }}
{{- if and $second (eq (int .Values.replicas) 1) }}
  {{- fail "the region has the volumes of 3 pods, and would lose its majority: set `replicas` to 3" }}
{{- end }}
{{- end }}

{{- define "exequatur.machineSettings" -}}
{{- with .Values.transit }}
[keys.transit]
addresses = {{ toJson .addresses }}
mount = {{ quote .mount }}
{{- with .namespace }}
namespace = {{ quote . }}
{{- end }}
{{- if .ca }}
ca_file = "/etc/exequatur/transit-ca.pem"
{{- end }}

[keys.transit.kubernetes]
role = {{ quote .role }}
mount = {{ .authMount | default "kubernetes" | quote }}
token_file = "/run/secrets/vault/token"
{{- end }}
{{- with .Values.pkcs11 }}
[keys.pkcs11]
module = {{ quote .module }}
slot = {{ quote .slot }}
pin_file = "/run/secrets/exequatur/pin"
{{- with .sessions }}
sessions = {{ . }}
{{- end }}
{{- if hasKey . "sessionCopies" }}
session_copies = {{ .sessionCopies }}
{{- end }}
{{- end }}

[listen]
public = "0.0.0.0:8443"
peer = "0.0.0.0:8445"
{{- if .Values.mtls }}
mtls = "0.0.0.0:8446"
{{- end }}
operations = "0.0.0.0:9090"
operations_public = true
tls = { certificate = "/run/secrets/tls/tls.crt", private_key = "/run/secrets/tls/tls.key" }

[store]
{{- $url := .Values.database.url }}
{{- if .Values.database.ca }}
  {{- $url = print $url (contains "?" $url | ternary "&" "?") "sslrootcert=/etc/exequatur/database-ca.pem" }}
{{- end }}
url = {{ quote $url }}
password_file = "/run/secrets/exequatur/db-password"

[cluster]
directory = "/var/lib/exequatur/cluster"
anchor = "/var/lib/exequatur/cluster.anchor"
{{ end }}

{{/* The rules come first, so that messages have their line numbers. They may have a table [keys] of their own. */}}
{{- define "exequatur.regionFile" -}}
{{- $header := `(?m)^[ \t]*\[[ \t]*keys[ \t]*\]` }}
{{- $keys := printf "[keys]\nprovider = %q" (empty .Values.transit | ternary "pkcs11" "transit") }}
{{- if regexMatch $header .Values.rules }}
  {{- regexReplaceAllLiteral $header .Values.rules $keys }}
{{- else }}
  {{- print .Values.rules "\n" $keys }}
{{- end }}
{{ include "exequatur.machineSettings" . }}
{{- end }}

{{/* A digest of what a node reads only at its start. Three such settings are in the rules. */}}
{{- define "exequatur.machineDigest" -}}
{{- $rules := fromToml .Values.rules }}
{{- $limits := pick ($rules.limits | default dict) "connections" "requests_in_flight" }}
{{- $signing := dig "keys" "access_token" "signing" "" $rules }}
{{- $authorities := list .Values.database.ca (.Values.transit).ca }}
{{- list (include "exequatur.machineSettings" .) $limits $signing $authorities | toJson | sha256sum }}
{{- end }}
