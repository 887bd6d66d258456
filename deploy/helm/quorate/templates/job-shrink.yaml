{{- /*
The job names every pod that this release does not have, and so never removes a member that an
operator added from outside. A rollback runs the hooks of its target, whatever the size is by then.
An upgrade that is known not to shrink runs no pod, so that it can repair a cluster that is down.
*/}}
{{- $replicas := int .Values.replicaCount }}
{{- $max := include "quorate.replicasMax" . | int }}
{{- $hooks := "" }}
{{- if .Values.jobs.shrink }}
{{- $args := list "cluster" "shrink" }}
{{- range untilStep $replicas $max 1 }}
{{- $args = append $args (include "quorate.host" (list $ .)) }}
{{- end }}
{{- $readReplicas := include "quorate.readReplicas" . | int }}
{{- range untilStep $readReplicas $max 1 }}
{{- $args = append $args (include "quorate.replicaHost" (list $ .)) }}
{{- end }}
{{- /*
A rollback runs no checks, so this job must stop it if a restore has replaced the target's data. The
variable then expands to an unknown flag. Otherwise it is unset, and remains a name that no member has.
*/}}
{{- $args = append $args "$(STOP_IF_RESTORED)" }}
{{- $installed := include "quorate.currentReplicas" . | int }}
{{- if not $installed }}
{{- /* The size is unknown if pods have outlived their StatefulSet, or if Helm cannot ask the cluster: then even a list is nil. */}}
{{- $canAsk := and .Release.IsUpgrade (lookup "apps/v1" "StatefulSet" .Release.Namespace "") }}
{{- if or (not $canAsk) (lookup "v1" "Pod" .Release.Namespace (printf "%s-%d" (include "quorate.fullname" .) $replicas)) }}
{{- $installed = $max }}
{{- end }}
{{- end }}
{{- /* A restore founds a cluster of the new size, and its stopped members could not answer the job. */}}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "quorate.fullname" .) | dig "spec" "replicas" 0 }}
{{- $shrinks := or (gt $installed $replicas) (gt (include "quorate.installedReadReplicas" . | int) $readReplicas) }}
{{- if and (.Values.restore | default dict).from (not $running) }}
{{- $shrinks = false }}
{{- end }}
{{- $hooks = $shrinks | ternary "pre-upgrade,pre-rollback" "pre-rollback" }}
{{- include "quorate.job" (dict "root" . "name" "shrink" "hooks" $hooks "args" $args) }}
{{- end }}
{{- include "quorate.cancelJob" (dict "root" . "name" "shrink" "hooks" $hooks) }}
