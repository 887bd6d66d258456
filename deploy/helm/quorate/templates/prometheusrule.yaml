{{- $rule := .Values.metrics.prometheusRule }}
{{- if $rule.enabled -}}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "quorate.fullname" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- merge (include "quorate.labels" . | fromYaml) ($rule.labels | default dict) | toYaml | nindent 4 }}
{{- /* The file is a copy of deploy/prometheus/alerts.yaml; compat/chart checks that. */}}
spec: {{- .Files.Get "files/alerts.yaml" | fromYaml | toYaml | nindent 2 }}
{{- end }}
