apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: penstock
  labels: {app.kubernetes.io/name: penstock, app.kubernetes.io/component: engine}
spec:
  replicas: 1
  serviceName: penstock
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: penstock, app.kubernetes.io/component: engine}
  template:
    metadata:
      labels: {app.kubernetes.io/name: penstock, app.kubernetes.io/component: engine}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # The engine needs up to 30s to hand over its runs and flush its writes.
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: penstock, app.kubernetes.io/component: engine}
      containers:
        - name: engine
          image: penstock:local
          args:
            - server
            - --no-remember
            - --workflows=/definitions
            - --http=0.0.0.0:8420
            - --http-url=http://127.0.0.1:8420 # the address of kubectl port-forward
            - --listen=0.0.0.0:4222
            - --nats-url=nats://nats:4222
          env:
            - {name: PENSTOCK_DATA, value: /data}
            - {name: GOMEMLIMIT, valueFrom: {resourceFieldRef: {resource: limits.memory}}}
          ports:
            - {name: http, containerPort: 8420}
            - {name: nats, containerPort: 4222}
          # With a million runs, startup takes 15s on a fast disk.
          startupProbe: {httpGet: {path: /livez, port: http}, periodSeconds: 2, timeoutSeconds: 5, failureThreshold: 300}
          livenessProbe: {httpGet: {path: /livez, port: http}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
          readinessProbe: {httpGet: {path: /readyz, port: http}, periodSeconds: 2, timeoutSeconds: 5}
          # Requests may still be routed here during this delay.
          lifecycle: {preStop: {sleep: {seconds: 3}}}
          resources:
            requests: {cpu: 250m, memory: 512Mi}
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tmp, mountPath: /tmp}
            - {name: definitions, mountPath: /definitions, readOnly: true}
            - {name: nats, mountPath: /etc/penstock/nats, readOnly: true}
      volumes:
        - {name: tmp, emptyDir: {}}
        # Workflows and other definitions, one file per key.
        - {name: definitions, configMap: {name: penstock-definitions, optional: true}}
        # The engines' credentials for a NATS cluster.
        - {name: nats, secret: {secretName: penstock-nats, optional: true, defaultMode: 0440}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 20Gi}}
---
# The HTTP API and the console.
apiVersion: v1
kind: Service
metadata:
  name: penstock
  labels: {app.kubernetes.io/name: penstock, app.kubernetes.io/component: engine}
spec:
  selector: {app.kubernetes.io/name: penstock, app.kubernetes.io/component: engine}
  ports: [{name: http, port: 8420, targetPort: http}]
---
# The endpoint for workers and the CLI.
apiVersion: v1
kind: Service
metadata:
  name: nats
  labels: {app.kubernetes.io/name: penstock, app.kubernetes.io/component: engine}
spec:
  selector: {app.kubernetes.io/name: penstock, app.kubernetes.io/component: engine}
  ports: [{name: nats, port: 4222, targetPort: nats}]
---
# Nodes are drained one engine at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: penstock
  labels: {app.kubernetes.io/name: penstock, app.kubernetes.io/component: engine}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: penstock, app.kubernetes.io/component: engine}
