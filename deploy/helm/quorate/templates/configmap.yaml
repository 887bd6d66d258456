{{- $fullname := include "quorate.fullname" . }}
{{- $installed := include "quorate.installedReplicas" . }}
{{- $scheme := include "quorate.scheme" .Values.tls.peer }}
{{- $members := list }}
{{- range until (int .Values.replicaCount) }}
{{- $url := printf "%s://%s:2380" $scheme (include "quorate.host" (list $ .)) }}
{{- $members = append $members (printf "%s-%d=%s" $fullname . $url) }}
{{- /* A removed member stays removed, so a new pod could never start on its old volume. */}}
{{- if and $installed (ge . (int $installed)) }}
{{- $claim := printf "data-%s-%d" $fullname . }}
{{- if lookup "v1" "PersistentVolumeClaim" $.Release.Namespace $claim }}
{{- $remedy := printf "kubectl delete pvc -n %s %s" $.Release.Namespace $claim }}
{{- fail (printf "a new member needs an empty volume, but the claim %s is left from an earlier one; run: %s" $claim $remedy) }}
{{- end }}
{{- end }}
{{- end -}}
# The member list is not in the pod template, so scaling does not restart the other members.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $fullname }}-members
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
data:
  count: {{ len $members | quote }}
  initial-cluster: {{ join "," $members | quote }}
