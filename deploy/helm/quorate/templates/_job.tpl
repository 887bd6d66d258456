{{/* A hook that runs `quorate ctl`. The argument has the keys root, name, hooks and args. */}}
{{- define "quorate.job" -}}
{{- $root := .root }}
{{- $values := $root.Values }}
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
  template:
    metadata:
      labels:
        {{- include "quorate.releaseLabels" $root | nindent 8 }}
        app.kubernetes.io/component: {{ .name }}
      {{- with $values.jobs.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      restartPolicy: Never
      {{- include "quorate.pod" $root | nindent 6 }}
      containers:
        - name: {{ .name }}
          {{- include "quorate.container" $root | nindent 10 }}
          args:
            - ctl
            {{- toYaml .args | nindent 12 }}
            - --wait={{ $values.jobs.wait }}
            {{- if $values.auth.existingSecret }}
            - --password-file=/etc/quorate/root/password
            {{- end }}
          env:
            - name: ETCDCTL_ENDPOINTS
              value: {{ join "," $endpoints | quote }}
            {{- include "quorate.clientEnv" $root | nindent 12 }}
          resources: {{- toYaml $values.jobs.resources | nindent 12 }}
          volumeMounts: {{- include "quorate.clientMounts" $root | nindent 12 }}
      volumes: {{- include "quorate.clientVolumes" $root | nindent 8 }}
{{- end }}
