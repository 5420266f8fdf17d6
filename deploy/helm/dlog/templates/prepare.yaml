{{/* The hook before each change: it checks the settings, creates missing secrets, checks a rollout, and removes surplus nodes. */}}
{{- define "dlog.beforeChange" -}}
helm.sh/hook: pre-install,pre-upgrade,pre-rollback
helm.sh/hook-weight: {{ . | quote }}
{{- end }}

{{/* At a timeout Helm deletes the earlier hooks that have the policy hook-succeeded. The job keeps running, and needs its account. */}}
{{- define "dlog.beforeJob" -}}
{{ include "dlog.beforeChange" . }}
helm.sh/hook-delete-policy: before-hook-creation
{{- end }}

{{- define "dlog.issuesCertificate" -}}
{{ if and .Values.security.enabled (not .Values.tls.existingSecret) (not .Values.tls.certManager.issuerRef) }}true{{ end }}
{{- end }}

{{- define "dlog.generatesPassword" -}}
{{ if and .Values.security.enabled (not .Values.auth.password) (not .Values.auth.existingSecret) }}true{{ end }}
{{- end }}

{{- define "dlog.createsSecrets" -}}
{{ include "dlog.issuesCertificate" . }}{{ include "dlog.generatesPassword" . }}
{{- if and .Values.security.enabled .Values.metrics.serviceMonitor.enabled }}true{{ end }}
{{- end }}

{{- define "dlog.prepareScript" -}}
{{- $name := include "dlog.fullname" . -}}
dlog config print --config /etc/dlog/files/dlog.toml > /dev/null
{{- if .Values.auth.existingSecret }}
case $(cat /etc/dlog/client/username) in
  {{ .Values.auth.username | squote }} | {{ .Values.auth.username | squote }}[[:space:]]* | '') ;;
  *) echo "the username in auth.existingSecret must be that of auth.username, {{ .Values.auth.username }}" >&2; exit 1 ;;
esac
{{- end }}
{{- if include "dlog.createsSecrets" . }}
dlog kubernetes secrets
{{- range $label, $value := include "dlog.releaseLabels" . | fromYaml }} \
  --label {{ $label }}={{ $value }}
{{- end }}
{{- if include "dlog.generatesPassword" . }} \
  --login {{ include "dlog.adminSecret" . }}={{ .Values.auth.username }}
{{- end }}
{{- if .Values.metrics.serviceMonitor.enabled }} \
  --login {{ $name }}-metrics=prometheus
{{- end }}
{{- if include "dlog.issuesCertificate" . }} \
  --authority {{ $name }}-ca --certificate {{ $name }}-tls
{{- range include "dlog.hosts" . | splitList " " }} \
  --host {{ squote . }}
{{- end }}
{{- end }}
{{- end }}
# The service leads only to ready pods. A pod with the volume of a lost cluster accepts connections, and never responds.
exec dlog kubernetes prepare {{ $name }} --bootstrap {{ include "dlog.serviceHost" . }}:9092 \
  --replicas {{ int .Values.replicaCount }} --checksum {{ include "dlog.nodeChecksum" . }}
{{- if .Values.rollout.force }} --force{{ end }}
{{- if (.Values.confirm).scaleDownTo }} --scale-down{{ end }}
{{- range $annotation, $value := include "dlog.fixedValues" . | fromYaml }} \
  --fixed {{ trimPrefix "dlog/" $annotation }}={{ $value }}
{{- end }}
{{- end }}

{{- $name := include "dlog.fullname" . }}
{{- if .Values.auth.password }}
# A hook, so that it exists for the job, and stays after an uninstallation as the volumes do.
apiVersion: v1
kind: Secret
metadata:
  {{- include "dlog.metadata" (list . "-admin-given") | nindent 2 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation
type: kubernetes.io/basic-auth
data:
  username: {{ b64enc .Values.auth.username | quote }}
  password: {{ b64enc .Values.auth.password | quote }}
{{- end }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "dlog.metadata" (list . "-prepare") | nindent 2 }}
  annotations: {{- include "dlog.beforeJob" -1 | nindent 4 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "dlog.metadata" (list . "-prepare") | nindent 2 }}
  annotations: {{- include "dlog.beforeJob" -1 | nindent 4 }}
rules:
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ $name | quote }}], verbs: [get]}
  # The number of pods before the change is not known here, so these are all that replicaCount allows.
  {{- range $resource, $prefix := dict "pods" $name "persistentvolumeclaims" (print "data-" $name) }}
  - apiGroups: [""]
    resources: [{{ $resource }}]
    verbs: [get, delete{{ if ne $resource "pods" }}, patch{{ end }}]
    resourceNames: [{{ range until 200 }}{{ if . }}, {{ end }}{{ $prefix }}-{{ . }}{{ end }}]
  {{- end }}
  {{- if include "dlog.createsSecrets" . }}
  - {apiGroups: [""], resources: [secrets], verbs: [create]}
  {{- end }}
  {{- if include "dlog.issuesCertificate" . }}
  - {apiGroups: [""], resources: [secrets], resourceNames: [{{ $name }}-ca], verbs: [get]}
  - {apiGroups: [""], resources: [secrets], resourceNames: [{{ $name }}-tls], verbs: [get, update]}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "dlog.metadata" (list . "-prepare") | nindent 2 }}
  annotations: {{- include "dlog.beforeJob" 0 | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-prepare}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}-prepare, namespace: {{ .Release.Namespace | quote }}}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "dlog.metadata" (list . "-prepare") | nindent 2 }}
  annotations:
    {{- include "dlog.beforeChange" 1 | nindent 4 }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  template:
    metadata:
      labels: {{- include "dlog.scriptLabels" . | nindent 8 }}
      annotations:
        {{- include "dlog.scriptAnnotations" . | nindent 8 }}
        dlog/dlog.toml: | {{- include "dlog.toml" . | trim | nindent 10 }}
    spec:
      {{- $settings := dict "path" "dlog.toml" "fieldRef" (dict "fieldPath" "metadata.annotations['dlog/dlog.toml']") }}
      {{- $files := dict "downwardAPI" (dict "items" (list $settings)) }}
      {{- $pod := dict "root" . "script" (include "dlog.prepareScript" .) "serviceAccount" (print $name "-prepare") "files" $files }}
      {{- include "dlog.scriptPod" $pod | nindent 6 }}
