{{- $external := .Values.externalAccess }}
{{- $grpc := include "dlog.grpcPort" . -}}
# The bootstrap address for clients.
apiVersion: v1
kind: Service
metadata: {{- include "dlog.metadata" (list . "") | nindent 2 }}
spec:
  selector: {{- include "dlog.selectorLabels" . | nindent 4 }}
  ports:
    - {name: kafka, port: 9092}
    - {name: http, port: 9644}
    - {name: registry, port: 8081}
    {{- with $grpc }}
    - {name: grpc, port: {{ . }}}
    {{- end }}
---
# The names of the pods. A node needs the others to become ready, and may lead partitions before it is.
apiVersion: v1
kind: Service
metadata: {{- include "dlog.metadata" (list . "-headless" (dict "app.kubernetes.io/component" "headless")) | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "dlog.selectorLabels" . | nindent 4 }}
  ports:
    - {name: kafka, port: 9092}
    - {name: peer, port: 9093}
    - {name: http, port: 9644}
{{- if $external.enabled }}
{{- range $index := until (int .Values.replicaCount) }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "dlog.metadata" (list $ (printf "-%d-external" $index)) | nindent 2 }}
  {{- with $external.annotations }}
  annotations: {{ toJson . | replace "{index}" (toString $index) }}
  {{- end }}
spec:
  type: {{ $external.type }}
  publishNotReadyAddresses: true
  {{- with $external.loadBalancerClass }}
  loadBalancerClass: {{ quote . }}
  {{- end }}
  {{- with $external.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  selector:
    {{- include "dlog.selectorLabels" $ | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ include "dlog.fullname" $ }}-{{ $index }}
  ports:
    - name: external
      port: 9094
      {{- if eq $external.type "NodePort" }}
      nodePort: {{ add $external.firstNodePort $index }}
      {{- end }}
{{- end }}
{{- end }}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "dlog.metadata" (list . "") | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "dlog.selectorLabels" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: 9093
      from:
        - podSelector:
            matchLabels: {{- include "dlog.selectorLabels" . | nindent 14 }}
    - ports:
        - port: 9092
        - port: 9644
        - port: 8081
        {{- if $external.enabled }}
        - port: 9094
        {{- end }}
        {{- with $grpc }}
        - port: {{ . }}
        {{- end }}
{{- end }}
