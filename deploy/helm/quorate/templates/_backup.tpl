{{/* The flags of the continuous backup, as a JSON list. --reuse-values may leave out .Values.backup. */}}
{{- define "quorate.backupFlags" -}}
{{- $backup := .Values.backup | default dict }}
{{- $values := dict "encrypt-to" ($backup.encryptTo | default list | join ",") }}
{{- range list "to" "interval" "baseInterval" "retention" "verifyInterval" }}
  {{- /* The number 0 is a value, so `default` cannot be used. */}}
  {{- $_ := set $values (kebabcase .) (get $backup . | toString) }}
{{- end }}
{{- if $backup.identitySecret }}
  {{- $_ := set $values "identity-file" "/etc/quorate/backup/identity" }}
{{- end }}
{{- $flags := list }}
{{- range $name, $value := $values }}
  {{- if $value }}
    {{- $flags = append $flags (printf "--backup-%s=%s" $name $value) }}
  {{- end }}
{{- end }}
{{- toJson $flags }}
{{- end }}

{{/* Rejects values with which the backup would silently not work. */}}
{{- define "quorate.checkBackup" -}}
{{- $backup := .Values.backup | default dict }}
{{- $hasFlags := without (include "quorate.backupFlags" . | fromJsonArray) "--backup-identity-file=/etc/quorate/backup/identity" }}
{{- /* A restore uses the credentials and the secret key too. */}}
{{- $hasAccess := or $backup.identitySecret $backup.credentialsSecret $backup.serviceAccountAnnotations }}
{{- if and (or $hasFlags (and $hasAccess (not (.Values.restore | default dict).id))) (not $backup.to) }}
  {{- fail "backup has settings, but no location; set backup.to" }}
{{- end }}
{{- range $name, $mayBeZero := dict "interval" false "baseInterval" false "retention" true "verifyInterval" true }}
  {{- with get $backup $name | toString }}
    {{- $isZero := and $mayBeZero (regexMatch "^0(d|h|m|s|ms)?$" .) }}
    {{- if not (or $isZero (regexMatch "^[1-9][0-9]{0,3}d$" .) (ge (include "quorate.milliseconds" . | int) 10)) }}
      {{- fail (printf "backup.%s cannot be %s; write at least 10ms in the units ms, s, m or h, or whole days such as 14d" $name .) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- if and $backup.serviceAccountAnnotations .Values.serviceAccountName }}
  {{- fail "the members can have only one service account; remove backup.serviceAccountAnnotations, and annotate the account in serviceAccountName" }}
{{- end }}
{{- $isVerified := regexMatch "[1-9]" (get $backup "verifyInterval" | toString) }}
{{- if and $backup.encryptTo $isVerified (not $backup.identitySecret) }}
  {{- fail "a member needs the secret key to verify an encrypted backup; set backup.identitySecret, or remove backup.verifyInterval and run `quorate backup verify` elsewhere" }}
{{- end }}
{{- end }}
