{{/* A hook that runs `quorate ctl`. The argument has the keys root, name, hooks and args.
Without args, the job completes at once and has no pod. */}}
{{- define "quorate.job" -}}
{{- $root := .root }}
{{- $values := $root.Values }}
{{- $now := now }}
{{- $waitSeconds := sub (mustDateModify $values.jobs.wait $now | unixEpoch) (unixEpoch $now) }}
{{- $endpoints := list }}
{{- range until (int $values.replicaCount) }}
{{- $scheme := include "quorate.scheme" $values.tls.client }}
{{- $endpoints = append $endpoints (printf "%s://%s:2379" $scheme (include "quorate.host" (list $root .))) }}
{{- end -}}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "quorate.fullname" $root }}-{{ .name }}
  namespace: {{ $root.Release.Namespace | quote }}
  labels: {{- include "quorate.labels" $root | nindent 4 }}
  annotations:
    helm.sh/hook: {{ .hooks }}
    # A failed job stays, so that its log can be read.
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  # The command does its own retries.
  backoffLimit: 0
  # A pod that lacks its image or a secret must not start long after Helm has given up.
  activeDeadlineSeconds: {{ add $waitSeconds 45 }}
  {{- if not .args }}
  completions: 0
  {{- end }}
  {{- $args := append (.args | default list) (print "--wait=" $values.jobs.wait) }}
  template: {{- include "quorate.ctlPod" (dict "root" $root "name" .name "args" $args "endpoints" $endpoints) | nindent 4 }}
{{- end }}

{{/* The template of a pod that runs `quorate ctl` with root's password.
The argument has the keys root, name, args and endpoints. */}}
{{- define "quorate.ctlPod" -}}
{{- $root := .root }}
{{- $values := $root.Values -}}
metadata:
  {{- $labels := include "quorate.releaseLabels" $root | fromYaml }}
  {{- $_ := set $labels "app.kubernetes.io/component" .name }}
  {{- /* The NetworkPolicy of Bitnami's chart admits pods with this label. */}}
  {{- $_ := set $labels (print (include "quorate.fullname" $root) "-client") "true" }}
  labels: {{- merge $labels ($values.jobs.podLabels | default dict) | toYaml | nindent 4 }}
  {{- with $values.jobs.podAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  restartPolicy: Never
  {{- include "quorate.pod" $root | nindent 2 }}
  containers:
    - name: {{ .name }}
      {{- include "quorate.container" $root | nindent 6 }}
      args:
        - ctl
        {{- range .args }}
        - {{ quote . }}
        {{- end }}
        {{- if $values.auth.existingSecret }}
        - --password-file=/etc/quorate/root/password
        {{- end }}
      env:
        - name: ETCDCTL_ENDPOINTS
          value: {{ join "," .endpoints | quote }}
        {{- include "quorate.clientEnv" $root | nindent 8 }}
        {{- if eq .name "shrink" }}
        - name: STOP_IF_RESTORED
          valueFrom:
            configMapKeyRef:
              name: {{ include "quorate.fullname" $root }}-restore
              key: {{ include "quorate.dataDirectory" $root | base }}
              optional: true
        {{- end }}
      resources: {{- toYaml $values.jobs.resources | nindent 8 }}
      volumeMounts: {{- include "quorate.clientMounts" $root | nindent 8 }}
  volumes: {{- include "quorate.clientVolumes" $root | nindent 4 }}
{{- end }}

{{/*
Cancels the job of an operation that failed: Helm deletes that job to create an empty one with the
same name. The argument has the keys root, name, and hooks, the events at which the real job runs.
*/}}
{{- define "quorate.cancelJob" -}}
{{- $name := printf "%s-%s" (include "quorate.fullname" .root) .name }}
{{- /* A rollback runs these hooks later, when a job may exist that does not exist now. */}}
{{- $events := list "pre-rollback" }}
{{- if lookup "batch/v1" "Job" .root.Release.Namespace $name }}
{{- $events = append $events "pre-install" | concat (list "pre-upgrade") }}
{{- end }}
{{- range splitList "," .hooks }}
{{- $events = without $events . }}
{{- end }}
{{- if $events }}
---
{{ include "quorate.job" (dict "root" .root "name" .name "hooks" (join "," $events)) }}
{{- end }}
{{- end }}
