{{- /*
Records which directory on the claims has the data, and which ones a restore has replaced. The
record stays after `helm uninstall`, as the claims do. The shrink job of a rollback reads it.
*/}}
{{- $name := print (include "quorate.fullname" .) "-restore" }}
{{- $earlier := lookup "v1" "ConfigMap" .Release.Namespace $name | dig "data" dict }}
{{- if or $earlier (.Values.restore | default dict).id }}
{{- $directory := include "quorate.dataDirectory" . }}
{{- $installed := get (include "quorate.installedSettings" . | fromJson) "ETCD_DATA_DIR" }}
{{- $replaced := concat (omit $earlier "directory" | keys) (list "data" $installed (get $earlier "directory")) }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
data:
  {{- $data := dict "directory" $directory }}
  {{- range compact $replaced }}
  {{- if ne (base .) (base $directory) }}
  {{- $_ := set $data (base .) "--a-restore-has-replaced-the-data-of-this-revision" }}
  {{- end }}
  {{- end }}
  {{- toYaml $data | nindent 2 }}
{{- end }}
