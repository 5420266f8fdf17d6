{{- define "dlog.testScript" -}}
topic=helm-test-$(date +%s)
dlog topic create "$topic" --config dlog.remote.copy=false
# The topic remains if delete.topic.enable is false.
trap 'dlog topic delete "$topic" || true' EXIT
echo hello | dlog produce "$topic"
test "$(dlog consume "$topic" --from beginning)" = hello
echo "a record was written and read"
dlog cluster status
{{- end -}}

apiVersion: v1
kind: Pod
metadata:
  {{- include "dlog.metadata" (list . "-test" (include "dlog.scriptLabels" . | fromYaml)) | nindent 2 }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
    {{- include "dlog.scriptAnnotations" . | nindent 4 }}
spec: {{- include "dlog.scriptPod" (dict "root" . "script" (include "dlog.testScript" .)) | nindent 2 }}
