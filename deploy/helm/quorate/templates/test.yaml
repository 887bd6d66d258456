{{- /*
`helm test` connects through the service, as clients do. The command fails unless the cluster
commits an entry. The hook is a pod, because `helm test --logs` shows no log of a job.
*/}}
{{- $fullname := include "quorate.fullname" . }}
{{- $url := printf "%s://%s.%s.svc.%s:%d" (include "quorate.scheme" .Values.tls.client) $fullname .Release.Namespace .Values.clusterDomain (int .Values.service.port) }}
{{- /* The pod requests little CPU, so on a busy node it could miss the default timeouts. */}}
{{- $args := list "cluster" "status" "--dial-timeout=30s" "--command-timeout=30s" }}
{{- $pod := include "quorate.ctlPod" (dict "root" . "name" "test" "args" $args "endpoints" (list $url)) | fromYaml -}}
apiVersion: v1
kind: Pod
metadata:
  name: {{ $fullname }}-test
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- merge $pod.metadata.labels (include "quorate.labels" . | fromYaml) | toYaml | nindent 4 }}
  annotations:
    helm.sh/hook: test
    {{- with $pod.metadata.annotations }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec: {{- toYaml $pod.spec | nindent 2 }}
