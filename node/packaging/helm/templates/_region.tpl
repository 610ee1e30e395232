{{/* The mistakes that values.schema.json cannot find, or cannot explain. */}}
{{- define "exequatur.check" -}}
{{- $rules := .Values.rules | required "`rules` is missing: add --set-file rules=FILE" | fromToml }}
{{- with $rules.Error }}
  {{- fail (printf "`rules` is not TOML: %s" .) }}
{{- end }}
{{- range list "listen" "store" "cluster" "folders" "admin" }}
  {{- if hasKey $rules . }}
    {{- fail (printf "`rules` has [%s]: remove it, because the chart writes the machine settings" .) }}
  {{- end }}
{{- end }}
{{- range list "store" "software" "pkcs11" "transit" "aws_kms" }}
  {{- if hasKey ($rules.keys | default dict) . }}
    {{- fail (printf "`rules` has keys.%s: remove it, and set the value `transit`, `pkcs11` or `awsKms`" .) }}
  {{- end }}
{{- end }}
{{- if regexMatch `(?m)^[ \t]*keys[ \t]*[.=]` (regexSplit `(?m)^[ \t]*\[` .Values.rules 2 | first) }}
  {{- fail "`rules` sets `keys` before its first table: write a table [keys]" }}
{{- end }}
{{- if not (or (dig "region" "tiebreaker" false $rules) (dig "region" "issuer" "" $rules | hasPrefix "https://")) }}
  {{- fail "`region.issuer` in `rules` must be the https:// URL at which clients reach the Service" }}
{{- end }}
{{- /* An empty folder would remove the clients of all teams. */}}
{{- if and (hasKey $rules "teams") (not .Values.teams) }}
  {{- fail "`rules` has [teams], but the value `teams` has no file: add each with --set-file 'teams.NAME\\.toml=FILE'" }}
{{- end }}
{{- if and .Values.teams (not (regexMatch `^(\.\./)?[-_a-zA-Z0-9]+/?$` (dig "teams" "folder" "" $rules))) }}
  {{- fail "the value `teams` has files, so `rules` needs [teams] with a `folder` such as \"teams\" or \"../teams\"" }}
{{- end }}
{{- /* `global` belongs to a parent chart, and enters no ConfigMap of this one. */}}
{{- if contains "PRIVATE KEY-----" (omit .Values "global" | toJson) }}
  {{- fail "a value has a private key, and would be stored in a ConfigMap: move the key to the Secret" }}
{{- end }}
{{- range .Values.rulesSecrets }}
  {{- if and (has (.secret).name (list $.Values.secret $.Values.tlsSecret $.Values.admin.tlsSecret)) (not (.secret).items) }}
    {{- fail (printf "`rulesSecrets` has the Secret %s, whose keys belong to the node: use another Secret, or select keys with `items`" .secret.name) }}
  {{- end }}
{{- end }}
{{- if contains "@" (toJson (.Values.transit).addresses) }}
  {{- fail "`transit.addresses` has credentials: write only scheme, host and port" }}
{{- end }}
{{- if not (regexMatch "^[a-z][-a-z0-9]{0,51}$" (include "exequatur.name" .)) }}
  {{- fail "the name of the release, or `fullnameOverride`, must begin with a letter, and have at most 52 characters of a-z, 0-9 and `-`" }}
{{- end }}
{{- if and (ne .Chart.Name "exequatur") (not .Values.fullnameOverride) }}
  {{- fail (printf "under the alias %s, two regions could get the same names: set `fullnameOverride`, for an installed region to %s" .Chart.Name .Release.Name) }}
{{- end }}
{{- range $value, $labels := dict "commonLabels" .Values.commonLabels "podLabels" .Values.podLabels "service.labels" .Values.service.labels }}
  {{- range list "app.kubernetes.io/name" "app.kubernetes.io/instance" "app.kubernetes.io/component" "statefulset.kubernetes.io/pod-name" }}
    {{- if hasKey ($labels | default dict) . }}
      {{- fail (printf "`%s` has %s, by which the chart selects pods and Services: remove it" $value .) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- if ne (toString .Values.podSecurityContext.fsGroupChangePolicy) "OnRootMismatch" }}
  {{- fail "`podSecurityContext.fsGroupChangePolicy` must be OnRootMismatch: otherwise each start gives the group access to the node's key, and the node refuses it" }}
{{- end }}
{{- if not (or .Values.serviceAccount.create .Values.serviceAccount.name) }}
  {{- fail "`serviceAccount.create` is false: set `serviceAccount.name` to the account that you have made" }}
{{- end }}
{{- if and .Values.serviceAccount.annotations (not .Values.serviceAccount.create) }}
  {{- fail "`serviceAccount.annotations` has no effect, because `serviceAccount.create` is false: annotate your own account" }}
{{- end }}
{{- if and .Values.admin.enabled (not .Values.admin.clientCa) }}
  {{- fail "`admin.clientCa` is missing: add --set-file admin.clientCa=FILE with the CA of the operators" }}
{{- end }}
{{- if and .Values.admin.service.type (not .Values.admin.enabled) }}
  {{- fail "no node would listen behind `admin.service`: set `admin.enabled`" }}
{{- end }}
{{- if and .Values.peer.service.type (not (contains "$(POD_NAME)" .Values.peer.address)) }}
  {{- fail "no node would use `peer.service`: set `peer.address` to a name with $(POD_NAME)" }}
{{- end }}
{{- range .Values.repair.pods }}
  {{- if ge (int .) (int $.Values.replicas) }}
    {{- fail (printf "`repair.pods` has %v, but the only pod is 0" .) }}
  {{- end }}
{{- end }}
{{- if ne (list .Values.transit .Values.pkcs11 .Values.awsKms | compact | len) 1 }}
  {{- fail "set exactly one of `transit`, `pkcs11` and `awsKms`" }}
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
{{- /* These names are taken only if the chart writes them. */}}
{{- range $file, $content := dict "kms-ca.pem" (.Values.awsKms).ca "operators-ca.pem" .Values.admin.clientCa "collector-ca.pem" .Values.tracing.ca }}
  {{- if and $content (hasKey $.Values.files $file) }}
    {{- fail (printf "`files` has %s, which the chart writes: choose another name" $file) }}
  {{- end }}
{{- end }}
{{- /* The statement must go when the region grows, or it would permit a later mistake. */}}
{{- if and (eq (int .Values.replicas) 1) (not .Values.shrinkGuard.singlePod) }}
  {{- fail "`replicas` is 1, and a region of 3 pods would lose its majority: set `replicas` to 3, or `shrinkGuard.singlePod` to true if the region is new or has only one node" }}
{{- end }}
{{- if and (ne (int .Values.replicas) 1) .Values.shrinkGuard.singlePod }}
  {{- fail "`replicas` is 3, but `shrinkGuard.singlePod` is true: set it to false" }}
{{- end }}
{{- /* The cache fills with the users, so a limit that is too low would end the pods at the busiest time. */}}
{{- $memory := ((.Values.resources).limits).memory | default "" | toString }}
{{- if regexMatch `^[0-9.]+[MG]i$` $memory }}
  {{- $limit := mulf (regexFind `^[0-9.]+` $memory) (hasSuffix "Gi" $memory | ternary 1024 1) | int }}
  {{- $cache := ($rules.limits).cache_mib | default 256 | int }}
  {{- $needed := add 128 (div (mul $cache 5) 4) }}
  {{- if lt $limit $needed }}
    {{- fail (printf "`resources.limits.memory` is %s, but a node with a cache of %d MiB needs at least %dMi: raise it, or lower `limits.cache_mib` in `rules`" $memory $cache $needed) }}
  {{- end }}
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
{{- with .Values.awsKms }}
[keys.aws_kms]
region = {{ quote .region }}
alias_prefix = {{ quote .aliasPrefix }}
{{- if eq .credentials "secret" }}
credentials_file = "/run/secrets/exequatur/aws-credentials"
{{- else }}
credentials = "default-chain"
{{- end }}
{{- with .endpoint }}
endpoint = {{ quote . }}
{{- end }}
{{- if .ca }}
ca_file = "/etc/exequatur/kms-ca.pem"
{{- end }}
{{- end }}

[listen]
public = "0.0.0.0:8443"
peer = "0.0.0.0:8445"
{{- if .Values.mtls }}
mtls = "0.0.0.0:8446"
{{- end }}
{{- if .Values.admin.enabled }}
admin = "0.0.0.0:8444"
{{- end }}
operations = "0.0.0.0:9090"
operations_public = true
tls = { certificate = "/run/secrets/tls/tls.crt", private_key = "/run/secrets/tls/tls.key" }
{{- if .Values.admin.enabled }}

[admin]
tls = { certificate = "/run/secrets/admin-tls/tls.crt", private_key = "/run/secrets/admin-tls/tls.key" }
client_ca = "/etc/exequatur/operators-ca.pem"
{{- end }}

[store]
{{- $url := .Values.database.url }}
{{- if .Values.database.ca }}
  {{- $url = print $url (contains "?" $url | ternary "&" "?") "sslrootcert=/etc/exequatur/database-ca.pem" }}
{{- end }}
url = {{ quote $url }}
password_file = "/run/secrets/exequatur/db-password"

[folders]
secrets = "/run/secrets/rules"

[cluster]
directory = "/var/lib/exequatur/cluster"
rollback_guard = "/var/lib/exequatur/cluster.rollback_guard"
{{ end }}

{{/* The rules come first, so that messages have their line numbers. They may have a table [keys] of their own. */}}
{{- define "exequatur.regionFile" -}}
{{- $header := `(?m)^[ \t]*\[[ \t]*keys[ \t]*\]` }}
{{- $keyStore := "transit" }}
{{- if .Values.pkcs11 }}{{ $keyStore = "pkcs11" }}{{ else if .Values.awsKms }}{{ $keyStore = "aws-kms" }}{{ end }}
{{- $keys := printf "[keys]\nstore = %q" $keyStore }}
{{- if regexMatch $header .Values.rules }}
  {{- regexReplaceAllLiteral $header .Values.rules $keys }}
{{- else }}
  {{- print .Values.rules "\n" $keys }}
{{- end }}
{{ include "exequatur.machineSettings" . }}
{{- end }}

{{/* A digest of what a node reads only at its start. Four such settings are in the rules. */}}
{{- define "exequatur.machineDigest" -}}
{{- $rules := fromToml .Values.rules }}
{{- $limits := pick ($rules.limits | default dict) "connections" "requests_in_flight" "cache_mib" }}
{{- $signing := dig "keys" "access_token" "signing" "" $rules }}
{{- $authorities := list .Values.database.ca (.Values.transit).ca (.Values.awsKms).ca .Values.admin.clientCa .Values.tracing.ca }}
{{- /* EKS reads the role from the annotations of the service account only when it admits a pod. */}}
{{- list (include "exequatur.machineSettings" .) $limits $signing $authorities .Values.serviceAccount.annotations | toJson | sha256sum }}
{{- end }}
