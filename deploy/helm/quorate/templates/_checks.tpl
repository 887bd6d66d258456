{{/* Rejects combinations of values that the schema cannot describe clearly. */}}
{{- define "quorate.checkValues" -}}
{{- include "quorate.checkBackup" . }}
{{- $tls := .Values.tls }}
{{- range $port := list "client" "peer" }}
  {{- $values := get $tls $port }}
  {{- if and (or $values.existingSecret $values.selfSigned) (not $values.enabled) }}
    {{- fail (printf "tls.%s has a certificate, but TLS is off; set tls.%s.enabled" $port $port) }}
  {{- end }}
{{- end }}
{{- if and $tls.certManager.issuerRef (not (or $tls.client.enabled $tls.peer.enabled)) }}
  {{- fail "tls.certManager has an issuer, but TLS is off; set tls.client.enabled, tls.peer.enabled or both" }}
{{- end }}
{{- if and $tls.peer.enabled (not $tls.peer.selfSigned) .Values.auth.existingSecret (not $tls.client.enabled) }}
  {{- fail "with peer certificates, a joining member sends the root password only over TLS; set tls.client.enabled, and in a takeover first move the old release and its clients to TLS" }}
{{- end }}
{{- $token := .Values.auth.token | default dict }}
{{- if and (eq (get $token "type") "jwt") (lt (include "quorate.milliseconds" ($token.ttl | default "10m") | int) 1000) }}
  {{- fail "auth.token.ttl must be at least 1s, in the units s, m or h" }}
{{- end }}
{{- if and (not .Values.persistence.enabled) (eq (int .Values.replicaCount) 2) }}
  {{- fail "two members without volumes lose their quorum for good when a pod is replaced; set persistence.enabled or replicaCount=3" }}
{{- end }}
{{- range $field, $value := .Values.service }}
  {{- if and $value (hasPrefix "loadBalancer" $field) (ne $.Values.service.type "LoadBalancer") }}
    {{- fail (printf "service.%s applies only to a load balancer; remove it, or set service.type=LoadBalancer" $field) }}
  {{- end }}
{{- end }}
{{- if regexMatch ":[^/]*$" (.Values.image.repository | default "") }}
  {{- fail "image.repository includes a tag or a digest; move that part to image.tag or image.digest" }}
{{- end }}
{{- $pod := (include "quorate.memberTemplate" . | fromYaml).spec }}
{{- $settings := include "quorate.settings" $pod | fromJson }}
{{- if hasKey $settings "ETCD_FORCE_NEW_CLUSTER" }}
  {{- fail "with --force-new-cluster, every pod would form its own cluster; remove it, and follow docs/tasks/recovery.md" }}
{{- end }}
{{- if hasKey $settings "ETCD_CONFIG_FILE" }}
  {{- fail "with --config-file, the members would ignore the chart's flags, including those for TLS; put the settings in extraArgs" }}
{{- end }}
{{- $container := first $pod.containers }}
{{- $flags := include "quorate.settings" (dict "containers" (list (pick $container "args"))) | fromJson }}
{{- range $container.env }}
  {{- if hasKey $flags .name }}
    {{- fail (printf "a member exits if it has both the variable %s and the same flag; remove that setting from extraEnvVars or extraArgs" .name) }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Refuses an open port beside a closed one, and an open port outside the Kubernetes cluster. */}}
{{- define "quorate.checkPorts" -}}
{{- $settings := include "quorate.newSettings" . | fromJson }}
{{- $hasCA := dict
  "client" (and .Values.tls.client.enabled (hasKey $settings "ETCD_TRUSTED_CA_FILE"))
  "peer" (and .Values.tls.peer.enabled (not .Values.tls.peer.selfSigned))
}}
{{- range $name, $value := $settings }}
  {{- $port := hasPrefix "ETCD_PEER_" $name | ternary "peer" "client" }}
  {{- $isDemand := regexMatch "^ETCD_(CLIENT|PEER)_(CERT_ALLOWED_|CRL_FILE)" $name | and $value }}
  {{- if and $isDemand (not (get $hasCA $port)) }}
    {{- fail (printf "a member exits at %s or its flag, because the %s port checks no certificates; remove it, or turn those checks on in tls.%s" $name $port $port) }}
  {{- end }}
{{- end }}
{{- $checksClients := or $hasCA.client (hasKey $settings "ETCD_AUTH_INIT_PASSWORD_FILE") }}
{{- if and $checksClients (not $hasCA.peer) (not .Values.tls.peer.protectedOtherwise) }}
  {{- fail "clients must authenticate, but every pod could control the cluster through port 2380; in a new release, set tls.peer.enabled with a certificate that is not self-signed; otherwise admit only the members to that port (see \"Network policies\" in docs/reference/chart.md), and set tls.peer.protectedOtherwise=true" }}
{{- end }}
{{- with .Values.service }}
  {{- if and (or (ne .type "ClusterIP") .externalIPs) (not $checksClients) (not .protectedOtherwise) }}
    {{- fail "the service would let everybody who reaches it from outside the Kubernetes cluster read and write all keys; set auth.existingSecret or require client certificates, or restrict who reaches it and set service.protectedOtherwise=true" }}
  {{- end }}
{{- end }}
{{- end }}

{{/* The milliseconds in a duration of Go, or 0 if it is invalid. */}}
{{- define "quorate.milliseconds" -}}
{{- $start := now }}
{{- ((dateModify . $start).Sub $start).Milliseconds }}
{{- end }}

{{/* The variables and flags in the spec of a member's pod, as JSON. A flag has the name of its variable. */}}
{{- define "quorate.settings" -}}
{{- $settings := dict }}
{{- range .containers }}
  {{- range .env }}
    {{- $_ := set $settings .name (.value | default "" | toString) }}
  {{- end }}
  {{- $name := "" }}
  {{- range .args }}
    {{- if hasPrefix "-" . }}
      {{- $flag := splitn "=" 2 . }}
      {{- $name = trimAll "-" $flag._0 | replace "-" "_" | upper | print "ETCD_" }}
      {{- $_ := set $settings $name ($flag._1 | default "") }}
    {{- else if $name }}
      {{- $_ := set $settings $name . }}
    {{- end }}
  {{- end }}
{{- end }}
{{- toJson $settings }}
{{- end }}

{{/* The pod spec of the installed members, from either chart, as JSON. Pods outlive a StatefulSet that is being replaced. */}}
{{- define "quorate.installedPod" -}}
{{- $fullname := include "quorate.fullname" . }}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace $fullname }}
{{- $pod := dig "spec" "template" dict $set | default (lookup "v1" "Pod" .Release.Namespace (print $fullname "-0")) }}
{{- dig "spec" dict $pod | toJson }}
{{- end }}

{{- define "quorate.installedSettings" -}}
{{- include "quorate.installedPod" . | fromJson | include "quorate.settings" }}
{{- end }}

{{- define "quorate.newSettings" -}}
{{- include "quorate.settings" (include "quorate.memberTemplate" . | fromYaml).spec }}
{{- end }}

{{/* Not empty if the upgrade replaces another chart. A parent chart that adds this one replaces nothing. */}}
{{- define "quorate.isTakeover" -}}
{{- $service := lookup "v1" "Service" .Release.Namespace (print (include "quorate.fullname" .) "-headless") }}
{{- if and .Release.IsUpgrade (or $service (include "quorate.installedPod" . | fromJson)) (not (include "quorate.installedReplicas" .)) }}true{{ end }}
{{- end }}

{{/* Not empty if the pod template differs from the installed one. */}}
{{- define "quorate.changesPods" -}}
{{- $fullname := include "quorate.fullname" . }}
{{- /* The StatefulSet comes first, because a failed upgrade may have changed only the ConfigMap. */}}
{{- $applied := lookup "apps/v1" "StatefulSet" .Release.Namespace $fullname | default (lookup "v1" "ConfigMap" .Release.Namespace (print $fullname "-members")) }}
{{- $checksum := dig "metadata" "annotations" "checksum/template" "" $applied }}
{{- if ne $checksum (include "quorate.memberTemplate" . | sha256sum) }}true{{ end }}
{{- end }}

{{/*
Fails unless the operator skips the check. The argument is a list of the root context, the check's
name and the message. A skip names one revision, so --reuse-values does not carry it to the next.
*/}}
{{- define "quorate.refuse" -}}
{{- $root := first . }}
{{- $check := index . 1 }}
{{- if ne (get ($root.Values.skipCheck | default dict) $check | int) $root.Release.Revision }}
  {{- /* The templates of a subchart are in PARENT/charts/NAME/templates, and its values are below NAME. */}}
  {{- $value := append (dir $root.Template.BasePath | splitList "/charts/" | rest) "skipCheck" | join "." }}
  {{- fail (printf "%s (see docs/reference/chart.md; --set %s.%s=%d skips this check once)" (last .) $value $check $root.Release.Revision) }}
{{- end }}
{{- end }}

{{/* The bytes in a quantity. Kubernetes rewrites quantities, for example 1024Mi as 1Gi. */}}
{{- define "quorate.bytes" -}}
{{- $unit := regexFind "[A-Za-z]*$" . }}
{{- $bytes := trimSuffix $unit . | float64 }}
{{- range until (get (dict "k" 1 "K" 1 "M" 2 "G" 3 "T" 4 "P" 5 "E" 6) (trimSuffix "i" $unit) | int) }}
  {{- $bytes = mulf $bytes (hasSuffix "i" $unit | ternary 1024 1000) }}
{{- end }}
{{- divf $bytes (eq $unit "m" | ternary 1000 1) | printf "%.0f" }}
{{- end }}

{{/* The immutable fields of a StatefulSet's spec, as JSON, under the names that an operator knows. */}}
{{- define "quorate.immutableFields" -}}
{{- $fields := pick . "selector" "serviceName" "podManagementPolicy" }}
{{- $_ := set $fields "persistence.enabled" (not (empty .volumeClaimTemplates)) }}
{{- range .volumeClaimTemplates }}
  {{- $_ := set $fields "the claim's name" .metadata.name }}
  {{- $_ := set $fields "persistence.annotations" .metadata.annotations }}
  {{- $_ := set $fields "persistence.labels" .metadata.labels }}
  {{- $_ := set $fields "persistence.accessModes" .spec.accessModes }}
  {{- $_ := set $fields "persistence.storageClass" .spec.storageClassName }}
  {{- $_ := set $fields "persistence.selector" .spec.selector }}
  {{- $_ := set $fields "persistence.size in bytes" (include "quorate.bytes" .spec.resources.requests.storage) }}
{{- end }}
{{- toJson $fields }}
{{- end }}

{{/* Kubernetes would reject the StatefulSet only after the hooks have run and the services have changed. */}}
{{- define "quorate.checkImmutable" -}}
{{- $fullname := include "quorate.fullname" . }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $fullname }}
  {{- $old := include "quorate.immutableFields" .spec | fromJson }}
  {{- $rendered := include (print $.Template.BasePath "/statefulset.yaml") $ | fromYaml }}
  {{- range $field, $new := include "quorate.immutableFields" $rendered.spec | fromJson }}
    {{- if and (hasKey $old $field) (ne (toJson $new) (get $old $field | toJson)) }}
      {{- $change := printf "%s cannot change from %s to %s" $field (get $old $field | toJson) (toJson $new) }}
      {{- $remedy := "keep the old value, or follow the documented steps" }}
      {{- if eq $field "podManagementPolicy" }}
        {{- $remedy = "no value sets it, so replace the StatefulSet with --cascade=orphan, as \"Bitnami's values\" describes" }}
      {{- end }}
      {{- include "quorate.refuse" (list $ "immutable" (print $change "; " $remedy)) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- /* Pods outlive a StatefulSet that is being replaced, and the services must still select them. */}}
{{- range until (int .Values.replicaCount) }}
  {{- with lookup "v1" "Pod" $.Release.Namespace (printf "%s-%d" $fullname .) }}
    {{- $pod := .metadata }}
    {{- range $key, $value := include "quorate.selectorLabels" $ | fromYaml }}
      {{- if ne (dig "labels" $key "" $pod) $value }}
        {{- include "quorate.refuse" (list $ "immutable" (printf "the services would not select the pod %s; give it the label %s=%s" $pod.name $key $value)) }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- /* Another chart has no such ConfigMap. Its peer URL has a variable for the name of the pod. */}}
{{- $old := get (include "quorate.installedSettings" . | fromJson) "ETCD_INITIAL_ADVERTISE_PEER_URLS" }}
{{- $old = regexReplaceAll "[$][(][A-Z_]+[)]" $old (print $fullname "-0") }}
{{- with lookup "v1" "ConfigMap" .Release.Namespace (print $fullname "-members") }}
  {{- $old = get .data "initial-cluster" | splitList "," | first | splitList "=" | last }}
{{- end }}
{{- $new := printf "%s://%s:2380" (include "quorate.scheme" .Values.tls.peer) (include "quorate.host" (list . 0)) }}
{{- if and $old (ne $old $new) }}
  {{- include "quorate.refuse" (list . "immutable" (printf "a peer URL cannot change from %s to %s; set clusterDomain and tls.peer.enabled to match the old URL" $old $new)) }}
{{- end }}
{{- end }}

{{/* Bitnami's hook removes the member of each pod that stops. A pod keeps the hook until it is replaced. */}}
{{- define "quorate.checkPreStop" -}}
{{- if include "quorate.isTakeover" . }}
  {{- $containers := (include "quorate.installedPod" . | fromJson).containers | default list }}
  {{- range until (include "quorate.replicasMax" . | int) }}
    {{- $pod := lookup "v1" "Pod" $.Release.Namespace (printf "%s-%d" (include "quorate.fullname" $) .) }}
    {{- $containers = dig "spec" "containers" list $pod | concat $containers }}
  {{- end }}
  {{- range $containers }}
    {{- if and (eq .name "etcd") (dig "lifecycle" "preStop" "" .) }}
      {{- include "quorate.refuse" (list $ "preStop" "the old pods have a preStop hook, which would remove each member before it is taken over; upgrade the old chart with removeMemberOnContainerTermination=false, and wait until all members are back") }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{/* The members use the directory data/ of their claims, and would start empty if the old data were elsewhere. */}}
{{- define "quorate.checkDataDirectory" -}}
{{- $old := get (include "quorate.installedSettings" . | fromJson) "ETCD_DATA_DIR" }}
{{- if and $old .Values.persistence.enabled (include "quorate.isTakeover" .) }}
  {{- $expected := list }}
  {{- range (include "quorate.installedPod" . | fromJson).containers }}
    {{- range .volumeMounts }}
      {{- if and (eq .name "data") (not .subPath) }}
        {{- $expected = append $expected (print .mountPath "/data" | clean) }}
      {{- end }}
    {{- end }}
  {{- end }}
  {{- if not (has (clean $old) $expected) }}
    {{- include "quorate.refuse" (list . "immutable" (printf "the old data is in %s, but the members would start empty in the directory data/ of their claims; install a new release, and restore a snapshot into it" $old)) }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Which protections these settings have, as JSON. A trusted CA makes a port require certificates. */}}
{{- define "quorate.protections" -}}
{{- toJson (dict
  "client TLS (tls.client.enabled)" (get . "ETCD_LISTEN_CLIENT_URLS" | hasPrefix "https:")
  "client certificate checks (tls.client.requireCertificate)" (hasKey . "ETCD_TRUSTED_CA_FILE")
  "peer certificate checks (tls.peer)" (hasKey . "ETCD_PEER_TRUSTED_CA_FILE")
  "signed tokens (auth.token.type=jwt)" (get . "ETCD_AUTH_TOKEN" | hasPrefix "jwt")
  "the continuous backup (backup.to)" (hasKey . "ETCD_BACKUP_TO")
  "the root password (auth.existingSecret)" (pick . "ETCD_AUTO_JOIN_PASSWORD_FILE" "ETCD_ROOT_PASSWORD" "ETCD_ROOT_PASSWORD_FILE" | empty | not)
) }}
{{- end }}

{{/* Helm forgets values without a warning. In a takeover, a different default can also lock the clients out. */}}
{{- define "quorate.checkSecurity" -}}
{{- $installed := include "quorate.installedSettings" . | fromJson }}
{{- if and .Release.IsUpgrade $installed }}
  {{- $old := include "quorate.protections" $installed | fromJson }}
  {{- $isTakeover := include "quorate.isTakeover" . }}
  {{- $new := include "quorate.newSettings" . | fromJson }}
  {{- $changes := list }}
  {{- range $name, $isOn := include "quorate.protections" $new | fromJson }}
    {{- if and (get $old $name) (not $isOn) }}
      {{- $changes = append $changes (print "drop " $name) }}
    {{- else if and $isTakeover (regexMatch "^(client|signed)" $name) $isOn (not (get $old $name)) }}
      {{- $changes = append $changes (print "add " $name) }}
    {{- end }}
  {{- end }}
  {{- range $name, $_ := $installed }}
    {{- if and $isTakeover (regexMatch "^ETCD_.*(CIPHER_SUITES|TLS_M|CRL_FILE|CERT_ALLOWED|AUTO_COMPACTION|QUOTA|WAL_DIR)" $name) (not (hasKey $new $name)) }}
      {{- $changes = append $changes (printf "drop %s (extraEnvVars)" $name) }}
    {{- end }}
  {{- end }}
  {{- if and $isTakeover (not (hasKey $new "ETCD_BACKUP_TO")) (lookup "batch/v1" "CronJob" .Release.Namespace (print (include "quorate.fullname" .) "-snapshotter")) }}
    {{- $changes = append $changes "stop the scheduled snapshots without a continuous backup (backup.to)" }}
  {{- end }}
  {{- $remedy := "skip this check if you intend that, for example to undo an upgrade that cannot finish; otherwise pass --reuse-values, and repeat the values of any upgrade that failed" }}
  {{- if $isTakeover }}
    {{- $remedy = "make these values match the old release" }}
    {{- if has "drop the root password (auth.existingSecret)" $changes }}
      {{- $remedy = print $remedy ", but set auth.existingSecret only if authentication is on (etcdctl auth status), because it turns authentication on; if it is off, skip this check once nothing else differs" }}
    {{- end }}
  {{- end }}
  {{- if $changes }}
    {{- include "quorate.refuse" (list . "security" (printf "this upgrade would %s; %s" (join " and " $changes) $remedy)) }}
  {{- end }}
  {{- if and (hasKey $installed "ETCD_PEER_AUTO_TLS") (hasKey $new "ETCD_PEER_TRUSTED_CA_FILE") }}
    {{- include "quorate.refuse" (list . "security" "a pod with a peer secret rejects the self-signed members, so a rolling upgrade cannot finish; keep tls.peer.selfSigned, or restart all pods at once as \"Rare changes\" describes") }}
  {{- end }}
{{- end }}
{{- end }}

{{/* An annotation can make a load balancer internal, and source ranges limit who reaches it. */}}
{{- define "quorate.checkNetwork" -}}
{{- $old := lookup "v1" "Service" .Release.Namespace (include "quorate.fullname" .) }}
{{- $new := .Values.service }}
{{- $changes := list }}
{{- if and $old (include "quorate.isTakeover" .) }}
  {{- $spec := merge (dict "port" (first $old.spec.ports).port) $old.spec }}
  {{- range list "type" "port" "externalIPs" "loadBalancerSourceRanges" "loadBalancerIP" "loadBalancerClass" }}
    {{- $value := get $spec . | default "" | toJson }}
    {{- if ne $value (get $new . | default "" | toJson) }}
      {{- $changes = append $changes (printf "service.%s (now %s)" . $value) }}
    {{- end }}
  {{- end }}
  {{- range $key, $value := $old.metadata.annotations }}
    {{- if and (eq $spec.type "LoadBalancer") (not (contains "helm.sh/" $key)) (ne $value (get ($new.annotations | default dict) $key)) }}
      {{- $changes = append $changes (printf "%s in service.annotations (now %q)" $key $value) }}
    {{- end }}
  {{- end }}
{{- else if and (dig "spec" "loadBalancerSourceRanges" list $old) (not $new.loadBalancerSourceRanges) (ne $new.type "ClusterIP") }}
  {{- $changes = list (printf "service.loadBalancerSourceRanges (now %s)" (toJson $old.spec.loadBalancerSourceRanges)) }}
{{- end }}
{{- if $changes }}
  {{- include "quorate.refuse" (list . "network" (printf "this upgrade could change who reaches the service; keep %s" (join " and " $changes))) }}
{{- end }}
{{- end }}

{{/* Refuses to let Helm delete an object. The argument is a list of the root context, the check, the object and the reason. */}}
{{- define "quorate.requireKept" -}}
{{- $object := index . 2 }}
{{- $annotations := dig "metadata" "annotations" dict $object }}
{{- if and (eq (get $annotations "meta.helm.sh/release-name") (first .).Release.Name) (ne (get $annotations "helm.sh/resource-policy") "keep") }}
  {{- $message := printf "Helm would remove the %s %s with the old chart, but %s; annotate it with helm.sh/resource-policy=keep" $object.kind $object.metadata.name (last .) }}
  {{- include "quorate.refuse" (list (first .) (index . 1) $message) }}
{{- end }}
{{- end }}

{{/* Only a takeover is checked, because a parent chart may render these objects in the same release. */}}
{{- define "quorate.checkSecrets" -}}
{{- if include "quorate.isTakeover" . }}
  {{- range $volume := (include "quorate.memberTemplate" . | fromYaml).spec.volumes }}
    {{- range $kind, $name := dict "Secret" (dig "secret" "secretName" "" $volume) "ConfigMap" (dig "configMap" "name" "" $volume) }}
      {{- if $name }}
        {{- include "quorate.requireKept" (list $ "secrets" (lookup "v1" $kind $.Release.Namespace $name) "the pods need it") }}
      {{- end }}
    {{- end }}
  {{- end }}
  {{- $fullname := include "quorate.fullname" . }}
  {{- $policy := lookup "networking.k8s.io/v1" "NetworkPolicy" .Release.Namespace $fullname }}
  {{- include "quorate.requireKept" (list . "secrets" $policy "it restricts access to the members") }}
  {{- $snapshots := lookup "v1" "PersistentVolumeClaim" .Release.Namespace (print $fullname "-snapshotter") }}
  {{- include "quorate.requireKept" (list . "secrets" $snapshots "it holds the earlier snapshots") }}
{{- end }}
{{- end }}

{{/* Helm would delete the running StatefulSet. A parent chart may have unrelated ones in the same release. */}}
{{- define "quorate.checkName" -}}
{{- $fullname := include "quorate.fullname" . }}
{{- if and .Release.IsUpgrade (not (lookup "apps/v1" "StatefulSet" .Release.Namespace $fullname)) }}
  {{- $names := list }}
  {{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items }}
    {{- $release := dig "metadata" "annotations" "meta.helm.sh/release-name" "" . }}
    {{- $labels := dig "spec" "selector" "matchLabels" dict . }}
    {{- $isEtcd := pick $labels "app.kubernetes.io/component" "app.kubernetes.io/name" | values | has "etcd" }}
    {{- if and $isEtcd (eq $release $.Release.Name) }}
      {{- $names = append $names .metadata.name }}
    {{- end }}
  {{- end }}
  {{- /* Pods outlive a StatefulSet that is being replaced. */}}
  {{- range (lookup "v1" "Pod" .Release.Namespace "").items }}
    {{- $labels := dig "metadata" "labels" dict . }}
    {{- $isEtcd := pick $labels "app.kubernetes.io/component" "app.kubernetes.io/name" | values | has "etcd" }}
    {{- if and $isEtcd (eq (get $labels "app.kubernetes.io/instance") $.Release.Name) (regexMatch "-[0-9]$" .metadata.name) }}
      {{- $names = append $names (regexReplaceAll "-[0-9]$" .metadata.name "") }}
    {{- end }}
  {{- end }}
  {{- range without $names $fullname (print $fullname "-replica") }}
    {{- include "quorate.refuse" (list $ "immutable" (printf "the name cannot change from %s to %s; keep nameOverride and fullnameOverride, and in a takeover pass from-bitnami.yaml" . $fullname)) }}
  {{- end }}
  {{- /* from-bitnami.yaml sets this name. A list is nil if Helm cannot ask the cluster. */}}
  {{- $canAsk := lookup "apps/v1" "StatefulSet" .Release.Namespace "" }}
  {{- if and $canAsk (eq .Values.nameOverride "etcd") (not (lookup "v1" "Service" .Release.Namespace (print $fullname "-headless"))) }}
    {{- include "quorate.refuse" (list . "immutable" (printf "the namespace %s has no cluster %s to take over, so an empty one would replace the release; a release with namespaceOverride cannot be taken over" .Release.Namespace $fullname)) }}
  {{- end }}
{{- end }}
{{- end }}

{{/* The number of members in the installed release, or else the size of its StatefulSet, or else 0. */}}
{{- define "quorate.currentReplicas" -}}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "quorate.fullname" .) }}
{{- include "quorate.installedReplicas" . | default (dig "spec" "replicas" 0 $live) }}
{{- end }}

{{/*
A lower replicaCount does not show that anybody asked for it: Helm falls back to the default without
--reuse-values, and to an earlier value after a failed upgrade. Kubernetes validates a new pod
template only after the job has removed the members.
*/}}
{{- define "quorate.checkShrink" -}}
{{- $installed := include "quorate.currentReplicas" . | int }}
{{- $fullname := include "quorate.fullname" . }}
{{- /* Pods outlive a StatefulSet that is being replaced. */}}
{{- if and .Release.IsUpgrade (not $installed) }}
  {{- range until (include "quorate.replicasMax" . | int) }}
    {{- if lookup "v1" "Pod" $.Release.Namespace (printf "%s-%d" $fullname .) }}
      {{- $installed = add1 . | int }}
    {{- end }}
  {{- end }}
{{- end }}
{{- $replicas := int .Values.replicaCount }}
{{- if gt $installed $replicas }}
  {{- $change := printf "this upgrade lowers replicaCount from %d to %d" $installed $replicas }}
  {{- if include "quorate.changesPods" . }}
    {{- fail (printf "%s and also changes the pods, which could fail after members are removed; set replicaCount=%d, and scale down in a separate upgrade" $change $installed) }}
  {{- end }}
  {{- /* The pod that blocks a rollout may be among those that leave. The rollout would then break the others. */}}
  {{- $revision := lookup "apps/v1" "StatefulSet" .Release.Namespace $fullname | dig "status" "updateRevision" "" }}
  {{- range until $replicas }}
    {{- $pod := lookup "v1" "Pod" $.Release.Namespace (printf "%s-%d" $fullname .) }}
    {{- if and $revision $pod (ne $revision (dig "metadata" "labels" "controller-revision-hash" "" $pod)) }}
      {{- fail (printf "%s, but an unfinished rollout would then replace %s; keep replicaCount=%d until the rollout has finished, or first undo the change that blocks it; if the cluster has never formed, delete that pod first" $change $pod.metadata.name $installed) }}
    {{- end }}
  {{- end }}
  {{- $effect := .Values.jobs.shrink | ternary "removes members for good" "can cost the quorum, because jobs.shrink is false" }}
  {{- include "quorate.refuse" (list . "shrink" (printf "%s, which %s; set replicaCount=%d to keep the members, or skip this check to confirm" $change $effect $installed)) }}
{{- end }}
{{- end }}

{{/* Not empty if the second object lacks a field or a list item of the first. Kubernetes drops empty values itself. */}}
{{- define "quorate.lacksField" -}}
{{- $wanted := first . }}
{{- $live := last . }}
{{- if and $wanted (kindIs "invalid" $live) }}true
{{- else if kindIs "map" $wanted }}
  {{- range $key, $value := $wanted }}
    {{- include "quorate.lacksField" (list $value (index $live $key)) }}
  {{- end }}
{{- else if kindIs "slice" $wanted }}
  {{- range $position, $value := $wanted }}
    {{- if lt $position (len $live) }}
      {{- include "quorate.lacksField" (list $value (index $live $position)) }}
    {{- else }}true{{ end }}
  {{- end }}
{{- end }}
{{- end }}

{{/*
Helm undoes the changes of other tools, or reports a conflict with them, only after the shrink job has
removed the members. Its field manager is named after the program, so it is recognized by its annotation.
*/}}
{{- define "quorate.checkConflicts" -}}
{{- if and .Values.jobs.shrink (gt (include "quorate.currentReplicas" . | int) (int .Values.replicaCount)) }}
  {{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "quorate.fullname" .) }}
  {{- $helm := "" }}
  {{- $isServerSide := false }}
  {{- $owners := list }}
  {{- $podOwners := list }}
  {{- range dig "metadata" "managedFields" list $live }}
    {{- $annotations := dig "fieldsV1" "f:metadata" "f:annotations" dict . }}
    {{- /* `kubectl rollout restart` owns only a pod annotation, which conflicts only if the chart sets it too. */}}
    {{- $spec := dig "fieldsV1" "f:spec" dict . }}
    {{- $podAnnotations := dig "f:template" "f:metadata" "f:annotations" dict $spec }}
    {{- $isHarmless := eq (toJson $spec) (dict "f:template" (dict "f:metadata" (dict "f:annotations" $podAnnotations)) | toJson) }}
    {{- range $key, $_ := $.Values.podAnnotations }}
      {{- $isHarmless = and $isHarmless (not (hasKey $podAnnotations (print "f:" $key))) }}
    {{- end }}
    {{- if hasKey $annotations "f:meta.helm.sh/release-name" }}
      {{- $helm = .manager }}
      {{- $isServerSide = or $isServerSide (eq .operation "Apply") }}
    {{- else if and $spec (not $isHarmless) }}
      {{- $owners = append $owners (.manager | default "unknown") }}
      {{- if hasKey $spec "f:template" }}
        {{- $podOwners = append $podOwners (last $owners) }}
      {{- end }}
    {{- end }}
  {{- end }}
  {{- /* A removed field has no owner. */}}
  {{- if and $live (include "quorate.lacksField" (list (include "quorate.memberTemplate" . | fromYaml) $live.spec.template)) }}
    {{- $podOwners = without $podOwners $helm | default (list "another tool") }}
  {{- end }}
  {{- with without $podOwners $helm | uniq }}
    {{- include "quorate.refuse" (list $ "conflicts" (printf "%s changed the pod template, and undoing that would restart the remaining members; first upgrade with the current replicaCount (and --force-conflicts in Helm 4), wait until all pods are ready, and only then skip this check" (join ", " .))) }}
  {{- end }}
  {{- $others := without $owners $helm | uniq }}
  {{- if and $isServerSide $others }}
    {{- include "quorate.refuse" (list . "conflicts" (printf "%s changed the StatefulSet, so Helm could fail after it has removed members; add --force-conflicts and also skip this check" (join ", " $others))) }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Only the cluster knows whether the member on a claim was removed, so no message may assume it. */}}
{{- define "quorate.checkClaims" -}}
{{- $installed := include "quorate.currentReplicas" . | int }}
{{- $replicas := int .Values.replicaCount }}
{{- $found := list }}
{{- $needed := 0 }}
{{- $ordinals := untilStep $replicas (include "quorate.replicasMax" . | int) 1 }}
{{- if $installed }}
  {{- $ordinals = untilStep $installed $replicas 1 }}
{{- end }}
{{- range $ordinals }}
  {{- $claim := printf "data-%s-%d" (include "quorate.fullname" $) . }}
  {{- if lookup "v1" "PersistentVolumeClaim" $.Release.Namespace $claim }}
    {{- $found = append $found $claim }}
    {{- $needed = add1 . }}
  {{- end }}
{{- end }}
{{- if and $found .Values.persistence.enabled }}
  {{- $remedy := printf "skip this check if that cluster was scaled down to %d; otherwise set replicaCount to its last size (the claims allow for %d)" $replicas $needed }}
  {{- if $installed }}
    {{- $remedy = "keep them, and run `etcdctl member list` to find out whether those members were removed" }}
  {{- end }}
  {{- include "quorate.refuse" (list . "claims" (printf "these claims may hold voting members of an earlier cluster: %s; %s" (join ", " $found) $remedy)) }}
{{- end }}
{{- end }}

{{/*
A rolling upgrade stops the last pod whatever the state of the others, and then waits for it. That
costs the quorum if the last pod is part of a bare majority. Any other upgrade may be a repair.
*/}}
{{- define "quorate.checkQuorum" -}}
{{- $fullname := include "quorate.fullname" . }}
{{- if and .Release.IsUpgrade (include "quorate.changesPods" .) }}
  {{- $size := include "quorate.installedReplicas" . | default .Values.replicaCount | min .Values.replicaCount | int }}
  {{- $down := list }}
  {{- range until $size }}
    {{- $name := printf "%s-%d" $fullname . }}
    {{- $isReady := false }}
    {{- range lookup "v1" "Pod" $.Release.Namespace $name | dig "status" "conditions" list }}
      {{- $isReady = or $isReady (and (eq .type "Ready") (eq .status "True")) }}
    {{- end }}
    {{- if not $isReady }}
      {{- $down = append $down $name }}
    {{- end }}
  {{- end }}
  {{- $last := printf "%s-%d" $fullname (sub $size 1) }}
  {{- if and $down (not (has $last $down)) (eq (sub $size (len $down)) (div $size 2 | add1)) }}
    {{- include "quorate.refuse" (list . "quorum" (printf "restarting %s would cost the quorum; first repair %s, or accept an outage if this upgrade is the repair" $last (join ", " $down))) }}
  {{- end }}
{{- end }}
{{- end }}

{{/* The data of a removed replica cannot rejoin. A new installation may reuse claims, as the voters do. */}}
{{- define "quorate.checkReadReplicas" -}}
{{- $count := include "quorate.readReplicas" . | int }}
{{- $name := print (include "quorate.fullname" .) "-replica" }}
{{- if and $count (gt (len $name) 52) }}
  {{- fail (printf "the name %s exceeds a StatefulSet's 52 characters; read replicas need a release with a shorter name" $name) }}
{{- end }}
{{- if and $count (not .Values.persistence.enabled) }}
  {{- fail "a read replica would keep voters without volumes from starting again; set persistence.enabled or readReplicas.count=0" }}
{{- end }}
{{- if include "quorate.installedReplicas" . }}
  {{- range untilStep (include "quorate.installedReadReplicas" . | int) $count 1 }}
    {{- $claim := printf "data-%s-%d" $name . }}
    {{- if lookup "v1" "PersistentVolumeClaim" $.Release.Namespace $claim }}
      {{- include "quorate.refuse" (list $ "claims" (printf "the claim %s may hold a removed replica, which cannot rejoin; follow \"Scaling\" in docs/tasks/helm.md" $claim)) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}
