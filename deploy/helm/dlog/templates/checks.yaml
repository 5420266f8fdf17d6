{{/* Refuses values that contradict each other, and unknown settings. values.schema.json checks each value alone. */}}
{{- $v := .Values }}

{{- if not (regexMatch "^[a-z]" (include "dlog.fullname" .)) }}
{{- fail "the name of a service must begin with a letter: set fullnameOverride" }}
{{- end }}

{{- with ($v.confirm).scaleDownTo }}
{{- if ne (int .) (int $v.replicaCount) }}
{{- fail (printf "confirm.scaleDownTo is %d, but replicaCount is %d: remove the confirmation, or correct one of them" (int .) (int $v.replicaCount)) }}
{{- end }}
{{- end }}

{{/* An upgrade with --set and without the values file resets all other values. A lost retention setting would delete records. */}}
{{- if and .Release.IsUpgrade (not ($v.confirm).removeSettings) }}
{{- $installed := lookup "v1" "ConfigMap" .Release.Namespace (include "dlog.fullname" .) | dig "data" "dlog.toml" "" }}
{{- $kept := regexFindAll `(?m)^"[^"]+"` (include "dlog.toml" .) -1 }}
{{- $removed := list }}
{{- range regexFindAll `(?m)^"[^"]+"` $installed -1 }}
{{- if not (has . $kept) }}{{ $removed = append $removed (trimAll `"` .) }}{{ end }}
{{- end }}
{{- if $removed }}
{{- fail (printf "this upgrade would remove the settings %s: upgrade with your values file, and if you mean to remove them, add --set confirm.removeSettings=true" (join ", " $removed)) }}
{{- end }}
{{- end }}

{{- $settings := dict }}
{{- include "dlog.flatten" (list $settings "" $v.config) }}
{{- $known := .Files.Lines "files/settings.txt" }}
{{- $elsewhere := dict "dlog.remote.url" "objectStorage.url" "dlog.remote.options" "objectStorage.options" "broker.rack" "rackAwareness" "advertised.listeners" "externalAccess" }}
{{- $ofChart := list "kafka" "http" "registry" "peer" "join" "node.id" "data.dir" "tls.dir" "peer.security" "peer.tls.dir" "peer.tls.name" "dlog.admin.file" "listener.security.protocol.map" }}
{{- range $name, $value := $settings }}
{{- if hasKey $elsewhere $name }}
{{- fail (printf "config: use the value %s instead of the setting %s" (get $elsewhere $name) $name) }}
{{- else if has $name $ofChart }}
{{- fail (printf "config: the chart sets %s itself" $name) }}
{{- else if not (has $name $known) }}
{{- fail (printf "config: %s is unknown or has no effect; see docs/SETTINGS.md" $name) }}
{{- else if and (kindIs "float64" $value) (ge $value 9007199254740992.0) }}
{{- fail (printf "config: Helm rounds the large number of %s: put it in quotes" $name) }}
{{- else if and $v.security.enabled (eq $name "sasl.enabled.mechanisms") (not (contains "SCRAM-SHA-512" (toString $value | upper))) }}
{{- fail "config: sasl.enabled.mechanisms needs SCRAM-SHA-512, with which the administrator authenticates" }}
{{- end }}
{{- end }}
{{- range $name := list "checksum/pod" "checksum/config" "dlog/client.properties" }}
{{- if hasKey ($v.podAnnotations | default dict) $name }}{{ fail (printf "podAnnotations: the chart sets %s itself" $name) }}{{ end }}
{{- end }}
{{- range $name, $_ := ($v.hooks).podAnnotations }}
{{- if regexMatch "^(dlog/|helm.sh/hook)" $name }}{{ fail (printf "hooks.podAnnotations: %s is reserved for the chart" $name) }}{{ end }}
{{- end }}
{{- if eq (get (($v.hooks).podLabels | default dict) "app.kubernetes.io/component") "broker" }}
{{- fail "hooks.podLabels: the services would send clients to a pod with the component broker" }}
{{- end }}

{{- $ofSecurity := dict "oidc.issuer" ($v.oidc).issuer "auth.password" $v.auth.password "auth.existingSecret" $v.auth.existingSecret "tls.existingSecret" $v.tls.existingSecret "tls.extraHosts" $v.tls.extraHosts "tls.certManager.issuerRef" $v.tls.certManager.issuerRef }}
{{- range $name, $value := $ofSecurity }}
{{- if and $value (not $v.security.enabled) }}{{ fail (printf "%s needs security.enabled=true" $name) }}{{ end }}
{{- end }}
{{- if and $v.auth.password $v.auth.existingSecret }}
{{- fail "set only one of auth.password and auth.existingSecret" }}
{{- end }}
{{- if and $v.tls.existingSecret $v.tls.certManager.issuerRef }}
{{- fail "set only one of tls.existingSecret and tls.certManager.issuerRef" }}
{{- end }}
{{- if and $v.tls.existingSecret $v.tls.extraHosts }}
{{- fail "tls.extraHosts cannot change the certificate of tls.existingSecret" }}
{{- end }}
{{- if and $v.tls.certManager.issuerRef (not $v.tls.certManager.issuerRef.name) }}
{{- fail "tls.certManager.issuerRef needs a name" }}
{{- end }}

{{- with $v.oidc }}
{{- $console := list (.console).url (.console).clientId (.console).existingSecret | compact }}
{{- $tokens := list (.tokens).jwksUrl (.tokens).audiences | compact }}
{{- if and (not .issuer) (or $console $tokens .userClaim .groupsClaim .adminGroups .caSecret) }}
{{- fail "the other values of oidc need oidc.issuer" }}
{{- else if and .issuer (not $console) (not $tokens) }}
{{- fail "oidc.issuer needs oidc.console, oidc.tokens, or both" }}
{{- else if and $console (lt (len $console) 3) }}
{{- fail "oidc.console needs url, clientId and existingSecret" }}
{{- else if eq (len $tokens) 1 }}
{{- fail "oidc.tokens needs jwksUrl and audiences" }}
{{- else if and .adminGroups (not .groupsClaim) }}
{{- fail "oidc.adminGroups needs oidc.groupsClaim" }}
{{- else if and $tokens (not (get $settings "sasl.enabled.mechanisms" | default "OAUTHBEARER" | toString | contains "OAUTHBEARER")) }}
{{- fail "config: sasl.enabled.mechanisms needs OAUTHBEARER for oidc.tokens" }}
{{- end }}
{{- end }}

{{- with $v.externalAccess }}
{{- if and .enabled (eq .type "LoadBalancer") (not (contains "{index}" .host)) }}
{{- fail "each LoadBalancer needs its own host: set externalAccess.host to a name with {index}, such as dlog-{index}.example.com" }}
{{- end }}
{{- if and .enabled (eq .host "{nodeIP}") $v.security.enabled (not $v.tls.existingSecret) (not $v.tls.extraHosts) }}
{{- fail "clients check the address in externalAccess.host: list the addresses of the machines in tls.extraHosts, or use a host name" }}
{{- end }}
{{- range $name := list "loadBalancerClass" "loadBalancerSourceRanges" }}
{{- if and (get $v.externalAccess $name) (ne $v.externalAccess.type "LoadBalancer") }}
{{- fail (printf "externalAccess.%s needs externalAccess.type=LoadBalancer" $name) }}
{{- end }}
{{- end }}
{{- end }}

{{- with $v.objectStorage }}
{{- if and (not .url) (or .options .existingSecret .podIdentity $v.recovery.enabled) }}
{{- fail "recovery.enabled and the other values of objectStorage need objectStorage.url" }}
{{- end }}
{{- if and .url (not (hasPrefix "file:" .url)) (eq .podIdentity (ne .existingSecret "")) }}
{{- fail "objectStorage.url needs exactly one of objectStorage.existingSecret and objectStorage.podIdentity" }}
{{- end }}
{{- end }}
{{- if and (or $v.recovery.cluster $v.recovery.backup) (not $v.recovery.enabled) }}
{{- fail "recovery.cluster and recovery.backup need recovery.enabled=true" }}
{{- end }}
{{- if and $v.recovery.enabled (hasKey $settings "cluster.id") }}
{{- fail "a recovered cluster gets a new id: with recovery.enabled, remove cluster.id from config" }}
{{- end }}

{{- if and $v.rackAwareness.enabled (not $v.serviceAccount.create) (not $v.serviceAccount.name) }}
{{- fail "rackAwareness.enabled would give a role to the default service account: set serviceAccount.name or serviceAccount.create" }}
{{- end }}
