{{/* The settings of the server, and those of the commands that run in pods. */}}

{{/*
Adds the settings of a map to a flat dictionary. Takes the dictionary, a prefix and the map. `--set config.num.partitions=6` gives
nested maps; they come last, so that they override a values file.
*/}}
{{- define "dlog.flatten" -}}
{{- $flat := index . 0 }}
{{- $prefix := index . 1 }}
{{- range $name, $value := index . 2 }}
{{- if not (or (kindIs "map" $value) (kindIs "invalid" $value)) }}{{ $_ := set $flat (print $prefix $name) $value }}{{ end }}
{{- end }}
{{- range $name, $value := index . 2 }}
{{- if kindIs "map" $value }}{{ include "dlog.flatten" (list $flat (print $prefix $name ".") $value) }}{{ end }}
{{- end }}
{{- end }}

{{- define "dlog.storeOptions" -}}
{{- $options := list }}
{{- range $name, $value := .options }}{{ $options = append $options (printf "%s=%v" $name $value) }}{{ end }}
{{- if .existingSecret }}{{ $options = append $options "credentials=/etc/dlog/store/credentials" }}{{ end }}
{{- if .podIdentity }}{{ $options = append $options "credentials=instance" }}{{ end }}
{{- join "," $options }}
{{- end }}

{{/* Adds the settings for an identity provider. Takes the dictionary and the values of oidc. */}}
{{- define "dlog.oidcSettings" -}}
{{- $settings := first . }}
{{- $oidc := last . }}
{{- /* An upgrade with --reuse-values lacks the defaults of values.yaml. */}}
{{- $all := dict "dlog.oauthbearer.user.prefix" (dig "userPrefix" "sso-" $oidc) }}
{{- $_ := set $all "sasl.oauthbearer.sub.claim.name" $oidc.userClaim }}
{{- $_ := set $all "dlog.oauthbearer.groups.claim" $oidc.groupsClaim }}
{{- if $oidc.caSecret }}{{ $_ := set $all "dlog.oauthbearer.jwks.ca.file" "/etc/dlog/oidc-ca/ca.crt" }}{{ end }}
{{- if ($oidc.console).url }}
{{- $_ := set $all "console.access" "open" }}
{{- $_ := set $all "console.url" $oidc.console.url }}
{{- $_ := set $all "console.oidc.issuer" $oidc.issuer }}
{{- $_ := set $all "console.oidc.client.id" $oidc.console.clientId }}
{{- $_ := set $all "console.oidc.client.secret.file" "/etc/dlog/oidc/clientSecret" }}
{{- $_ := set $all "console.oidc.scopes" $oidc.console.scopes }}
{{- $_ := set $all "console.oidc.recheck.ms" (mul $oidc.console.recheckSeconds 1000) }}
{{- end }}
{{- if ($oidc.tokens).jwksUrl }}
{{- $_ := set $all "sasl.enabled.mechanisms" "SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER" }}
{{- $_ := set $all "sasl.oauthbearer.jwks.endpoint.url" $oidc.tokens.jwksUrl }}
{{- $_ := set $all "sasl.oauthbearer.expected.issuer" $oidc.issuer }}
{{- $_ := set $all "sasl.oauthbearer.expected.audience" $oidc.tokens.audiences }}
{{- end }}
{{- range $name, $value := $all }}{{ if $value }}{{ $_ := set $settings $name $value }}{{ end }}{{ end }}
{{- end }}

{{/* dlog.toml. Texts, numbers and lists of JSON are valid in TOML. */}}
{{- define "dlog.toml" -}}
{{- $settings := dict "cluster.name" .Release.Name "dlog.rebalance.auto" true "peer" "0.0.0.0:9093" }}
{{- if (.Values.oidc).issuer }}{{ include "dlog.oidcSettings" (list $settings .Values.oidc) }}{{ end }}
{{- include "dlog.flatten" (list $settings "" .Values.config) }}
{{- if .Values.security.enabled }}
{{- $others := get $settings "super.users" }}
{{- if kindIs "slice" $others }}{{ $others = join ";" $others }}{{ end }}
{{- range (.Values.oidc).adminGroups }}{{ $others = list $others (print "Group:" .) | compact | join ";" }}{{ end }}
{{- $_ := set $settings "super.users" (list (print "User:" .Values.auth.username) $others | compact | join ";") }}
{{- $_ := set $settings "dlog.admin.file" "/etc/dlog/client" }}
{{- $_ := set $settings "tls.dir" "/etc/dlog/tls" }}
{{- $_ := set $settings "peer.security" "tls" }}
{{- $_ := set $settings "listener.security.protocol.map" "INTERNAL:SASL_SSL,EXTERNAL:SASL_SSL" }}
{{- end }}
{{- if .Values.objectStorage.url }}
{{- $_ := set $settings "dlog.remote.url" .Values.objectStorage.url }}
{{- $_ := set $settings "dlog.remote.options" (include "dlog.storeOptions" .Values.objectStorage) }}
{{- end }}
{{- range $name, $value := $settings -}}
{{ toRawJson $name }} = {{ toRawJson $value }}
{{ end }}
{{- end }}

{{/* The port of the setting grpc, or nothing. */}}
{{- define "dlog.grpcPort" -}}
{{ get (.Values.config | default dict) "grpc" | toString | regexFind ":[0-9]+$" | trimPrefix ":" }}
{{- end }}

{{/* The annotation from which pods get client.properties. A hook runs before the ConfigMap exists. */}}
{{- define "dlog.clientAnnotation" -}}
dlog/client.properties: |
  bootstrap.servers={{ include "dlog.podsDomain" . }}:9092
  {{- if .Values.security.enabled }}
  security.protocol=SASL_SSL
  sasl.mechanism=SCRAM-SHA-512
  ssl.truststore.location=/etc/dlog/client/ca.crt
  dlog.login.dir=/etc/dlog/client
  {{- end }}
{{- end }}

{{/* The volume with client.properties and the administrator's login. Takes the context, and whether the secrets may be missing. */}}
{{- define "dlog.clientVolume" -}}
{{- $ := first . -}}
- name: client
  projected:
    defaultMode: 0440
    sources:
      - downwardAPI:
          items:
            - path: client.properties
              fieldRef:
                fieldPath: metadata.annotations['dlog/client.properties']
      {{- if $.Values.security.enabled }}
      - secret:
          name: {{ include "dlog.tlsSecret" $ | quote }}
          optional: {{ last . }}
          items: [{key: ca.crt, path: ca.crt}]
      - secret:
          name: {{ include "dlog.adminSecret" $ | quote }}
          optional: {{ last . }}
          items: [{key: username, path: username}, {key: password, path: password}]
      {{- end }}
{{- end }}
