{{- $monitor := .Values.metrics.serviceMonitor }}
{{- if $monitor.enabled -}}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "quorate.fullname" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- merge (include "quorate.labels" . | fromYaml) ($monitor.labels | default dict) | toYaml | nindent 4 }}
spec:
  # The headless service also lists the members that are not ready.
  selector:
    matchLabels:
      {{- include "quorate.releaseLabels" . | nindent 6 }}
      app.kubernetes.io/component: headless
  endpoints:
    - port: metrics
      interval: {{ $monitor.interval }}
      relabelings:
        # The alerts need one job per cluster, with "quorate" or "etcd" in its name.
        - targetLabel: job
          replacement: quorate/{{ .Release.Namespace }}/{{ include "quorate.fullname" . }}
        # A pod keeps its name when it is recreated, but not its address.
        - targetLabel: instance
          sourceLabels: [__meta_kubernetes_pod_name]
{{- end }}
