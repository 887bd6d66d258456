{{- with (.Values.backup | default dict).serviceAccountAnnotations -}}
# Only the members use this account. The jobs need no access to the backup.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "quorate.fullname" $ }}-backup
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "quorate.labels" $ | nindent 4 }}
  annotations: {{- toYaml . | nindent 4 }}
automountServiceAccountToken: false
{{- end }}
