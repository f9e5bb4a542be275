# Workers for task kinds that need no toolchain. Other kinds need your own image.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: penstock-worker
  labels: {app.kubernetes.io/name: penstock, app.kubernetes.io/component: worker}
spec:
  replicas: 2
  strategy: {rollingUpdate: {maxUnavailable: 0, maxSurge: 1}}
  selector:
    matchLabels: {app.kubernetes.io/name: penstock, app.kubernetes.io/component: worker}
  template:
    metadata:
      labels: {app.kubernetes.io/name: penstock, app.kubernetes.io/component: worker}
    spec:
      serviceAccountName: penstock-worker
      automountServiceAccountToken: false # the deployer component overrides this
      enableServiceLinks: false
      # Running tasks get up to 5 minutes to finish.
      terminationGracePeriodSeconds: 330
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: penstock, app.kubernetes.io/component: worker}
      containers:
        - name: worker
          image: penstock:local
          args: [worker, --credential=/etc/penstock/worker.json, '--kinds=notify,scan,sample']
          resources:
            requests: {cpu: 100m, memory: 64Mi}
            limits: {memory: 512Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: credential, mountPath: /etc/penstock, readOnly: true}
            - {name: data, mountPath: /data}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: credential, secret: {secretName: penstock-worker, defaultMode: 0440}}
        - {name: data, emptyDir: {}}
        - {name: tmp, emptyDir: {}}
---
# This account has no permissions by default.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: penstock-worker
  labels: {app.kubernetes.io/name: penstock, app.kubernetes.io/component: worker}
