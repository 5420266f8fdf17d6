{{/* The pods: those of the nodes, and those that run one script. */}}

{{/* Takes the context and a security context. OpenShift assigns the ids of user and groups, and refuses others. */}}
{{- define "dlog.securityContext" -}}
{{- if ((first .).Values.openShift).enabled }}
{{- omit (last . | default dict) "runAsUser" "runAsGroup" "fsGroup" | toYaml }}
{{- else }}
{{- toYaml (last .) }}
{{- end }}
{{- end }}

{{/* The parts that all pods share. */}}
{{- define "dlog.podBasics" -}}
enableServiceLinks: false
securityContext: {{- include "dlog.securityContext" (list . .Values.podSecurityContext) | nindent 2 }}
{{- range $name := list "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" }}
{{- with get $.Values $name }}
{{ $name }}: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
{{- end }}

{{/* The parts that all containers share. */}}
{{- define "dlog.containerBasics" -}}
image: {{ include "dlog.image" . }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext: {{- include "dlog.securityContext" (list . .Values.securityContext) | nindent 2 }}
terminationMessagePolicy: FallbackToLogsOnError
{{- end }}

{{/* The labels, annotations and resources of a pod that runs a script. After --reuse-values from 0.2.0, the value hooks is missing. */}}
{{- define "dlog.scriptLabels" -}}
{{ merge (include "dlog.releaseLabels" . | fromYaml) ((.Values.hooks).podLabels | default dict) | toYaml }}
{{- end }}

{{- define "dlog.scriptAnnotations" -}}
{{ include "dlog.clientAnnotation" . }}
{{- with (.Values.hooks).podAnnotations }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{- define "dlog.scriptResources" -}}
resources:
  {{- with (.Values.hooks).resources }}
  {{- toYaml . | nindent 2 }}
  {{- else }}
  requests: {cpu: 10m, memory: 32Mi}
  limits: {cpu: 250m, memory: 256Mi}
  {{- end }}
{{- end }}

{{/*
The spec of a pod that runs a script as the administrator. Takes a dictionary: root and script; optionally serviceAccount, and
files, the source of a volume at /etc/dlog/files.
*/}}
{{- define "dlog.scriptPod" -}}
{{ include "dlog.podBasics" .root }}
restartPolicy: Never
# The first process of a container ignores SIGTERM, and a replaced job must not work beside its successor.
terminationGracePeriodSeconds: 1
{{- with (.root.Values.affinity).nodeAffinity }}
affinity:
  nodeAffinity: {{- toYaml . | nindent 4 }}
{{- end }}
serviceAccountName: {{ .serviceAccount | default (include "dlog.serviceAccount" .root) | quote }}
automountServiceAccountToken: {{ hasKey . "serviceAccount" }}
containers:
  - name: dlog
    {{- include "dlog.containerBasics" .root | nindent 4 }}
    {{- include "dlog.scriptResources" .root | nindent 4 }}
    command:
      - /bin/sh
      - -euc
      - | {{- .script | nindent 8 }}
    env:
      - {name: DLOG_COMMAND_CONFIG, value: /etc/dlog/client/client.properties}
    volumeMounts:
      - {name: client, mountPath: /etc/dlog/client, readOnly: true}
      {{- if .files }}
      - {name: files, mountPath: /etc/dlog/files, readOnly: true}
      {{- end }}
volumes:
  {{- include "dlog.clientVolume" (list .root true) | nindent 2 }}
  {{- with .files }}
  - name: files {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end }}

{{/* The annotations of a node's pod, without the checksum of the pod. */}}
{{- define "dlog.nodeAnnotations" -}}
checksum/config: {{ print (include "dlog.toml" .) (.Files.Get "files/start.sh") | sha256sum }}
{{ include "dlog.clientAnnotation" . }}
{{- with .Values.podAnnotations }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* Changes exactly when Kubernetes restarts the pods. The hook compares it with that of the StatefulSet. */}}
{{- define "dlog.nodeChecksum" -}}
{{ print (include "dlog.nodeAnnotations" .) (toJson .Values.podLabels) (include "dlog.nodePod" .) | sha256sum }}
{{- end }}

{{/* The arguments of `dlog recover`. Kubernetes turns $$ into $. */}}
{{- define "dlog.recoveryArguments" -}}
{{- $recovery := .Values.recovery }}
{{- $arguments := list .Values.objectStorage.url }}
{{- with $recovery.cluster }}{{ $arguments = append $arguments (print "--cluster=" .) }}{{ end }}
{{- with $recovery.backup }}{{ $arguments = append $arguments (print "--backup=" .) }}{{ end }}
{{- range $name := list "keepRecords" "oldClusterIsGone" "acceptDataLoss" }}
{{- if get $recovery $name }}{{ $arguments = append $arguments (print "--" (kebabcase $name)) }}{{ end }}
{{- end }}
{{- toJson $arguments | replace "$" "$$" }}
{{- end }}

{{/* The spec of a node's pod. Nothing in it depends on replicaCount. */}}
{{- define "dlog.nodePod" -}}
{{- $external := .Values.externalAccess }}
{{- $isSecured := .Values.security.enabled }}
{{- $scheme := ternary "HTTPS" "HTTP" $isSecured -}}
{{ include "dlog.podBasics" . }}
serviceAccountName: {{ include "dlog.serviceAccount" . | quote }}
automountServiceAccountToken: false
# A node completes in-flight requests for at most 30 s, and then closes its logs.
terminationGracePeriodSeconds: 45
affinity:
  {{- with .Values.affinity }}
  {{- toYaml . | nindent 2 }}
  {{- else }}
  podAntiAffinity:
    preferredDuringSchedulingIgnoredDuringExecution:
      - weight: 100
        podAffinityTerm:
          topologyKey: kubernetes.io/hostname
          labelSelector:
            matchLabels: {{- include "dlog.selectorLabels" . | nindent 14 }}
  {{- end }}
topologySpreadConstraints:
  {{- with .Values.topologySpreadConstraints }}
  {{- toYaml . | nindent 2 }}
  {{- else }}
  - maxSkew: 1
    topologyKey: {{ .Values.rackAwareness.topologyKey }}
    whenUnsatisfiable: ScheduleAnyway
    labelSelector:
      matchLabels: {{- include "dlog.selectorLabels" . | nindent 8 }}
  {{- end }}
{{- if .Values.rackAwareness.enabled }}
initContainers:
  - name: zone
    {{- include "dlog.containerBasics" . | nindent 4 }}
    # It ends before the server starts, so the pod needs no more than the server's resources.
    resources: {{- toYaml .Values.resources | nindent 6 }}
    command:
      - /bin/sh
      - -euc
      - dlog kubernetes zone "$NODE_NAME" --label {{ .Values.rackAwareness.topologyKey }} > /etc/dlog/zone/zone
    env:
      - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
    volumeMounts:
      - {name: zone, mountPath: /etc/dlog/zone}
      - {name: account, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
{{- end }}
containers:
  - name: dlog
    {{- include "dlog.containerBasics" . | nindent 4 }}
    command: [/bin/sh, /etc/dlog/config/start.sh]
    {{- if .Values.recovery.enabled }}
    args: {{ include "dlog.recoveryArguments" . }}
    {{- end }}
    env:
      - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
      - {name: PODS_DOMAIN, value: {{ include "dlog.podsDomain" . | quote }}}
      {{- if $external.enabled }}
      - {name: NODE_IP, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}
      - {name: EXTERNAL_HOST, value: {{ $external.host | quote }}}
      {{- if eq $external.type "NodePort" }}
      - {name: FIRST_NODE_PORT, value: {{ $external.firstNodePort | int | quote }}}
      {{- end }}
      {{- end }}
      - {name: DLOG_CONFIG, value: /etc/dlog/config/dlog.toml}
      - {name: DLOG_COMMAND_CONFIG, value: /etc/dlog/client/client.properties}
      # The image has variables for the next three, which would override the file.
      - {name: DLOG_DATA_DIR, value: /var/lib/dlog}
      - {name: DLOG_KAFKA, value: "INTERNAL://0.0.0.0:9092{{ if $external.enabled }},EXTERNAL://0.0.0.0:9094{{ end }}"}
      - {name: DLOG_HTTP, value: "{{ if $isSecured }}tls://{{ end }}0.0.0.0:9644"}
      - {name: DLOG_REGISTRY, value: "{{ if $isSecured }}tls://{{ end }}0.0.0.0:8081"}
      {{- with .Values.extraEnv }}{{ toYaml . | nindent 6 }}{{ end }}
    ports:
      - {name: kafka, containerPort: 9092}
      - {name: peer, containerPort: 9093}
      - {name: http, containerPort: 9644}
      - {name: registry, containerPort: 8081}
      {{- if $external.enabled }}
      - {name: external, containerPort: 9094}
      {{- end }}
    # The port responds while logs recover. Only the plan of a recovery from a store comes before it, and gets an hour.
    startupProbe:
      httpGet: {path: /health/live, port: http, scheme: {{ $scheme }}}
      periodSeconds: 1
      timeoutSeconds: 5
      failureThreshold: 3600
    livenessProbe:
      httpGet: {path: /health/live, port: http, scheme: {{ $scheme }}}
      periodSeconds: 10
      timeoutSeconds: 5
      failureThreshold: 6
    # A slow pod leaves the bootstrap service, and uses up the disruption budget. Its own name still reaches it.
    readinessProbe:
      httpGet: {path: "/health/in-sync?slow=fail", port: http, scheme: {{ $scheme }}}
      periodSeconds: 2
      timeoutSeconds: 5
      failureThreshold: 3
    resources: {{- toYaml .Values.resources | nindent 6 }}
    volumeMounts:
      - {name: data, mountPath: /var/lib/dlog}
      - {name: config, mountPath: /etc/dlog/config, readOnly: true}
      - {name: client, mountPath: /etc/dlog/client, readOnly: true}
      {{- if $isSecured }}
      - {name: tls, mountPath: /etc/dlog/tls, readOnly: true}
      {{- end }}
      {{- if .Values.objectStorage.existingSecret }}
      - {name: store, mountPath: /etc/dlog/store, readOnly: true}
      {{- end }}
      {{- if .Values.rackAwareness.enabled }}
      - {name: zone, mountPath: /etc/dlog/zone, readOnly: true}
      {{- end }}
      {{- if ((.Values.oidc).console).existingSecret }}
      - {name: oidc, mountPath: /etc/dlog/oidc, readOnly: true}
      {{- end }}
      {{- if (.Values.oidc).caSecret }}
      - {name: oidc-ca, mountPath: /etc/dlog/oidc-ca, readOnly: true}
      {{- end }}
      {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 6 }}{{ end }}
volumes:
  - name: config
    configMap: {name: {{ include "dlog.fullname" . | quote }}}
  {{- include "dlog.clientVolume" (list . false) | nindent 2 }}
  {{- if $isSecured }}
  - name: tls
    secret: {secretName: {{ include "dlog.tlsSecret" . | quote }}, defaultMode: 0440}
  {{- end }}
  {{- with .Values.objectStorage.existingSecret }}
  - name: store
    secret: {secretName: {{ . | quote }}, defaultMode: 0440, items: [{key: credentials, path: credentials}]}
  {{- end }}
  {{- if .Values.rackAwareness.enabled }}
  - name: zone
    emptyDir: {}
  # Only the init container gets the token.
  - name: account
    projected:
      sources:
        - serviceAccountToken: {path: token}
        - configMap: {name: kube-root-ca.crt}
        - downwardAPI: {items: [{path: namespace, fieldRef: {fieldPath: metadata.namespace}}]}
  {{- end }}
  {{- with ((.Values.oidc).console).existingSecret }}
  - {name: oidc, secret: {secretName: {{ quote . }}, defaultMode: 0440, items: [{key: clientSecret, path: clientSecret}]}}
  {{- end }}
  {{- with (.Values.oidc).caSecret }}
  - {name: oidc-ca, secret: {secretName: {{ quote . }}, items: [{key: ca.crt, path: ca.crt}]}}
  {{- end }}
  {{- with .Values.extraVolumes }}{{ toYaml . | nindent 2 }}{{ end }}
{{- end }}
