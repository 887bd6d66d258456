# A pod through which `kubectl cp` reaches the volume of a stopped member. See "Helm" in
# docs/tasks/recovery.md. The user and the group must equal those in the release's podSecurityContext.
apiVersion: v1
kind: Pod
metadata:
  name: quorate-volume
spec:
  terminationGracePeriodSeconds: 1
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    runAsGroup: 65532
    fsGroup: 65532
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: volume
      # Any image with sleep, mv and tar works.
      image: busybox
      command: [sleep, "86400"]
      securityContext:
        allowPrivilegeEscalation: false
        capabilities: {drop: [ALL]}
      volumeMounts:
        - {name: data, mountPath: /data}
  volumes:
    - name: data
      persistentVolumeClaim: {claimName: data-kv-quorate-0}
