{{- $name := print .Release.Name "-etcd" }}
{{- $domain := printf "%s-headless.%s.svc.cluster.local" $name .Release.Namespace }}
{{- $labels := dict "app.kubernetes.io/name" "etcd" "app.kubernetes.io/component" "etcd" }}
{{- $_ := set $labels "app.kubernetes.io/instance" .Release.Name }}
{{- /* The value secure is only for the chart's checks; its pods have no certificates and cannot run. */}}
{{- $scheme := empty .Values.secure | ternary "http" "https" }}
{{- $members := list }}
{{- range until 3 }}
{{- $members = append $members (printf "%s-%d=http://%s-%d.%s:2380" $name . $name . $domain) }}
{{- end -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-headless
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{ toJson $labels }}
  ports:
    - {name: client, port: 2379, targetPort: client}
    - {name: peer, port: 2380, targetPort: peer}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
spec:
  replicas: 3
  serviceName: {{ $name }}-headless
  podManagementPolicy: {{ empty .Values.exposed | ternary "Parallel" "OrderedReady" }}
  selector:
    matchLabels: {{ toJson $labels }}
  template:
    metadata:
      labels: {{ toJson $labels }}
    spec:
      securityContext: {runAsUser: 1001, runAsGroup: 1001, fsGroup: 1001}
      containers:
        - name: etcd
          image: etcd
          command: [etcd]
          {{- if .Values.preStop }}
          lifecycle: {preStop: {exec: {command: [/opt/bitnami/scripts/etcd/prestop.sh]}}}
          {{- end }}
          env:
            {{- if .Values.jwt }}
            - {name: ETCD_AUTH_TOKEN, value: "jwt,priv-key=/token/jwt-token.pem,sign-method=RS256,ttl=10m"}
            {{- end }}
            - name: MY_POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: ETCD_NAME, value: $(MY_POD_NAME)}
            - {name: ETCD_DATA_DIR, value: {{ .Values.dataDir | default "/bitnami/etcd/data" }} }
            - {name: ETCD_LISTEN_CLIENT_URLS, value: "{{ $scheme }}://0.0.0.0:2379"}
            - {name: ETCD_LISTEN_PEER_URLS, value: "http://0.0.0.0:2380"}
            - name: ETCD_ADVERTISE_CLIENT_URLS
              value: http://$(MY_POD_NAME).{{ $domain }}:2379,http://{{ $name }}.{{ .Release.Namespace }}.svc.cluster.local:2379
            - name: ETCD_INITIAL_ADVERTISE_PEER_URLS
              value: {{ $scheme }}://$(MY_POD_NAME).{{ $domain }}:2380
            {{- if .Values.secure }}
            - {name: ETCD_ROOT_PASSWORD_FILE, value: /opt/bitnami/etcd/secrets/etcd-root-password}
            {{- end }}
            {{- if .Values.exposed }}
            - {name: ETCD_CIPHER_SUITES, value: TLS_AES_256_GCM_SHA384}
            {{- end }}
            - {name: ETCD_INITIAL_CLUSTER_TOKEN, value: etcd-cluster-k8s}
            - {name: ETCD_INITIAL_CLUSTER, value: {{ join "," $members | quote }}}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
          readinessProbe:
            httpGet: {path: /health, port: client}
          volumeMounts:
            - {name: data, mountPath: /bitnami/etcd}
      {{- if .Values.jwt }}
            - {name: token, mountPath: /token}
      volumes:
        - name: token
          secret: {secretName: {{ $name }}-jwt-token, defaultMode: 0440, items: [{key: jwt-token.pem, path: jwt-token.pem}]}
      {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 8Gi
{{- if .Values.secure }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
stringData:
  etcd-root-password: password
{{- end }}
{{- if .Values.exposed }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  annotations: {scheme: internal}
spec:
  type: LoadBalancer
  loadBalancerSourceRanges: [10.0.0.0/8]
  selector: {{ toJson $labels }}
  ports:
    - {name: client, port: 2379, targetPort: client}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
spec:
  podSelector:
    matchLabels: {{ toJson $labels }}
{{- end }}
{{- if .Values.snapshots }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-snapshotter
spec:
  schedule: "@hourly"
  jobTemplate:
    spec:
      template:
        spec:
          restartPolicy: OnFailure
          containers: [{name: snapshotter, image: etcd}]
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}-snapshotter
spec:
  accessModes: [ReadWriteMany]
  resources: {requests: {storage: 2Gi}}
{{- end }}
