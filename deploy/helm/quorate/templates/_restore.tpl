{{/* Each restore has its own directory on the claims, so the earlier data stays. --reuse-values may leave out .Values.restore. */}}
{{- define "quorate.dataDirectory" -}}
/data/{{ with (.Values.restore | default dict).id }}restored-{{ . }}{{ else }}data{{ end }}
{{- end }}

{{/* The flags of a restore, as a JSON list. */}}
{{- define "quorate.restoreFlags" -}}
{{- $restore := .Values.restore | default dict }}
{{- $flags := list }}
{{- range $name := list "from" "at" "revision" "timeline" "bumpRevision" }}
  {{- with and $restore.from (get $restore $name) }}
    {{- /* Helm would print a large number with an exponent. */}}
    {{- $flags = append $flags (printf "--restore-%s=%v" (kebabcase $name) (kindIs "string" . | ternary . (int64 .))) }}
  {{- end }}
{{- end }}
{{- toJson $flags }}
{{- end }}

{{/* The members may change their directory only together, and only for a restore. */}}
{{- define "quorate.checkRestore" -}}
{{- $restore := .Values.restore | default dict }}
{{- if and $restore.from (not $restore.id) }}
  {{- fail "restore.from needs restore.id, which names the new data directory; choose a name that no earlier restore had, such as today's date" }}
{{- end }}
{{- if and (not $restore.from) (or $restore.at $restore.revision $restore.timeline) }}
  {{- fail "restore.at, restore.revision and restore.timeline would apply to the next restore; clear them together with restore.from: --set restore.from=,restore.at=,restore.revision=,restore.timeline=" }}
{{- end }}
{{- if and $restore.at $restore.revision }}
  {{- fail "restore.at and restore.revision both name a moment; clear one" }}
{{- end }}
{{- if and $restore.at (lt (toDate "2006-01-02T15:04:05Z07:00" $restore.at | unixEpoch | int) 0) }}
  {{- fail (printf "restore.at cannot be %s; write a time such as 2026-12-18T14:03:00Z" $restore.at) }}
{{- end }}
{{- $installed := include "quorate.installedSettings" . | fromJson }}
{{- $old := get $installed "ETCD_DATA_DIR" }}
{{- $new := get (include "quorate.newSettings" . | fromJson) "ETCD_DATA_DIR" }}
{{- $fullname := include "quorate.fullname" . }}
{{- if not $old }}
  {{- /* The claims and the record of the last restore outlive the StatefulSet and the release. */}}
  {{- range until (int .Values.replicaCount) }}
    {{- if lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "data-%s-%d" $fullname .) }}
      {{- $old = lookup "v1" "ConfigMap" $.Release.Namespace (print $fullname "-restore") | dig "data" "directory" "" }}
    {{- end }}
  {{- end }}
{{- end }}
{{- if and $old (or $restore.id (hasPrefix "/data/restored-" $old)) }}
  {{- if eq $old $new }}
    {{- if and $restore.from (not (hasKey $installed "ETCD_RESTORE_FROM")) }}
      {{- include "quorate.refuse" (list . "restore" (printf "the members already use %s, and a restore needs empty directories; choose a new restore.id" $old)) }}
    {{- end }}
  {{- else }}
    {{- if not $restore.from }}
      {{- include "quorate.refuse" (list . "restore" (printf "the members would leave their data in %s and start on %s; keep restore.id as it was, or set restore.from" $old $new)) }}
    {{- end }}
    {{- range list $fullname (print $fullname "-replica") }}
      {{- if lookup "apps/v1" "StatefulSet" $.Release.Namespace . | dig "spec" "replicas" 0 }}
        {{- fail (printf "all members must stop before restore.id changes; run `kubectl scale -n %s statefulset %s --replicas=0`, and follow docs/tasks/recovery.md" $.Release.Namespace .) }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}
