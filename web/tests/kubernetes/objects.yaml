# The objects that prove.ts applies, in this order. Those with a namespace are in `shop`.
- apiVersion: v1
  kind: Namespace
  metadata: { name: shop }
- apiVersion: v1
  kind: ServiceAccount
  metadata: { name: default }
  automountServiceAccountToken: false
- apiVersion: v1
  kind: ConfigMap
  metadata: { name: web }
  data:
    bool: "true"
    number: "0x10"
    empty: ""
    "null": "~"
    lines: "a: 1\n\n\tb\n---\n"
    spaces: " a\n\n"
    terminal: "\e[2J\r\n\u202e\0é😀"
    markup: "<x-injected><img src=x onerror=alert(1)> # *a"
  binaryData: { raw: /wAB }
- apiVersion: v1
  kind: Secret
  metadata: { name: web }
  stringData: { token: not-a-real-token, empty: "", lines: "a\nb: \e" }
- apiVersion: v1
  kind: Pod
  metadata: { name: web }
  spec:
    securityContext: { runAsUser: 0, supplementalGroups: [0, 7] }
    volumes: [{ name: settings, configMap: { name: web } }, { name: cache, emptyDir: {} }]
    containers:
      - name: web
        image: images.example/web:2.1
        args: ["", "--port=80"]
        resources: { limits: { cpu: 500m, memory: 1Gi } }
        livenessProbe: { httpGet: { port: http } }
- apiVersion: apps/v1
  kind: Deployment
  metadata: { name: web }
  spec: &workload
    selector: &selector { matchLabels: { app: web } }
    template:
      metadata: { labels: { app: web } }
      spec: { containers: &containers [{ name: web, image: "images.example/web:2.1" }] }
- apiVersion: apps/v1
  kind: Deployment
  metadata: { name: web }
  spec: { <<: *workload, replicas: 5 }
- apiVersion: apps/v1
  kind: StatefulSet
  metadata: { name: web }
  spec: { <<: *workload, replicas: 0 }
- apiVersion: apps/v1
  kind: DaemonSet
  metadata: { name: web }
  spec: *workload
- apiVersion: apps/v1
  kind: ControllerRevision
  metadata: { name: web }
  revision: 0
  data: { spec: { list: [1.5, null] } }
- apiVersion: batch/v1
  kind: Job
  metadata: { name: web }
  spec: &job { template: { spec: { restartPolicy: Never, containers: *containers } } }
- apiVersion: batch/v1
  kind: CronJob
  metadata: { name: web }
  spec: { schedule: "*/5 * * * *", jobTemplate: { spec: *job } }
- apiVersion: v1
  kind: Service
  metadata: { name: web }
  spec: { ports: [{ port: 80, targetPort: 8080 }] }
- apiVersion: v1
  kind: Node
  metadata: { name: web }
  spec: { unschedulable: true }
- apiVersion: v1
  kind: Event
  metadata: { name: web }
  involvedObject: { kind: Pod, namespace: shop, name: web }
  reason: Started
- apiVersion: v1
  kind: PersistentVolume
  metadata: { name: web }
  spec: { accessModes: [ReadWriteOnce], capacity: { storage: 1Gi }, hostPath: { path: /data } }
- apiVersion: v1
  kind: PersistentVolumeClaim
  metadata: { name: web }
  spec: { accessModes: [ReadWriteOnce], resources: { requests: { storage: 1Gi } } }
- apiVersion: coordination.k8s.io/v1
  kind: Lease
  metadata: { name: web }
  spec: { renewTime: "2026-01-02T03:04:05.000678Z" }
- apiVersion: discovery.k8s.io/v1
  kind: EndpointSlice
  metadata: { name: web }
  addressType: IPv4
- apiVersion: networking.k8s.io/v1
  kind: Ingress
  metadata: { name: web }
  spec:
    rules:
      - http:
          {
            paths:
              [
                {
                  path: /,
                  pathType: Prefix,
                  backend: { service: { name: web, port: { number: 80 } } },
                },
              ],
          }
- apiVersion: networking.k8s.io/v1
  kind: NetworkPolicy
  metadata: { name: web }
  spec: { ingress: [{}] }
- apiVersion: policy/v1
  kind: PodDisruptionBudget
  metadata: { name: web }
  spec: { selector: *selector, maxUnavailable: 0 }
- apiVersion: autoscaling/v2
  kind: HorizontalPodAutoscaler
  metadata: { name: web }
  spec: { maxReplicas: 9, scaleTargetRef: { apiVersion: apps/v1, kind: Deployment, name: web } }
- apiVersion: rbac.authorization.k8s.io/v1
  kind: Role
  metadata: { name: web }
  rules: [{ apiGroups: [""], resources: ["*"], verbs: [get] }]
- apiVersion: scheduling.k8s.io/v1
  kind: PriorityClass
  metadata: { name: web }
  value: -10
- apiVersion: storage.k8s.io/v1
  kind: StorageClass
  metadata: { name: web }
  provisioner: shop.example/disk
- apiVersion: apiextensions.k8s.io/v1
  kind: CustomResourceDefinition
  metadata: { name: gadgets.shop.example }
  spec:
    group: shop.example
    scope: Namespaced
    names: { plural: gadgets, kind: Gadget }
    versions:
      - name: v1
        served: true
        storage: true
        schema: { openAPIV3Schema: { type: object, x-kubernetes-preserve-unknown-fields: true } }
- apiVersion: shop.example/v1
  kind: Gadget
  metadata: { name: web }
  spec: { ratio: 0.1, "a: b": [[], {}, ["1", 1]] }
