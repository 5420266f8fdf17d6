{{- define "dlog.metricsUserScript" -}}
password=/etc/dlog/files/password
until dlog user passwd prometheus --password-file $password || dlog user add prometheus --password-file $password; do sleep 2; done
until dlog acl add --allow prometheus --operation describe --cluster; do sleep 2; done
{{- end }}

{{- $name := include "dlog.fullname" . }}
{{- $metrics := .Values.metrics }}
{{- if $metrics.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata: {{- include "dlog.metadata" (list . "" $metrics.serviceMonitor.labels) | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "dlog.releaseLabels" . | nindent 6 }}
      app.kubernetes.io/component: headless
  endpoints:
    {{- range $job, $path := dict "dlog" "/metrics" "dlog-partitions" "/metrics/partitions" }}
    - port: http
      path: {{ $path }}
      interval: {{ ternary $metrics.serviceMonitor.interval "60s" (eq $job "dlog") }}
      # The alerts and dashboards look for these jobs. The name of a pod outlives its address.
      relabelings:
        - {action: replace, targetLabel: job, replacement: {{ $job }}}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
      {{- if $.Values.security.enabled }}
      scheme: https
      tlsConfig:
        serverName: {{ include "dlog.serviceHost" $ }}
        ca:
          secret: {name: {{ include "dlog.tlsSecret" $ | quote }}, key: ca.crt}
      basicAuth:
        username: {name: {{ $name }}-metrics, key: username}
        password: {name: {{ $name }}-metrics, key: password}
      {{- end }}
    {{- end }}
{{- if .Values.security.enabled }}
---
# Creates the user that Prometheus logs in as.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "dlog.metadata" (list . "-metrics-user") | nindent 2 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  activeDeadlineSeconds: 3600
  template:
    metadata:
      labels: {{- include "dlog.scriptLabels" . | nindent 8 }}
      annotations: {{- include "dlog.scriptAnnotations" . | nindent 8 }}
    spec:
      {{- $files := dict "secret" (dict "secretName" (print $name "-metrics") "defaultMode" 0440) }}
      {{- include "dlog.scriptPod" (dict "root" . "script" (include "dlog.metricsUserScript" .) "files" $files) | nindent 6 }}
{{- end }}
{{- end }}
{{- if $metrics.prometheusRule.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {{- include "dlog.metadata" (list . "" $metrics.prometheusRule.labels) | nindent 2 }}
spec: {{- .Files.Get "files/alerts.yaml" | required "the chart lacks files/alerts.yaml" | nindent 2 }}
{{- end }}
{{- if $metrics.dashboards.enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata: {{- include "dlog.metadata" (list . "-dashboards" $metrics.dashboards.labels) | nindent 2 }}
{{- $dashboards := .Files.Glob "files/dashboards/*.json" }}
{{- if not $dashboards }}{{ fail "the chart lacks files/dashboards" }}{{ end }}
data: {{- $dashboards.AsConfig | nindent 2 }}
{{- end }}
