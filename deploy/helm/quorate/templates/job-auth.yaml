{{- /* The job checks the password in the secret, and turns authentication on if no starting member has. */}}
{{- if .Values.auth.existingSecret }}
{{- $hooks := "post-install,post-upgrade,post-rollback" }}
{{- include "quorate.job" (dict "root" . "name" "auth" "hooks" $hooks "args" (list "auth" "init")) }}
{{- else }}
{{- include "quorate.cancelJob" (dict "root" . "name" "auth" "hooks" "") }}
{{- end }}
