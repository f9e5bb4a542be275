# The permissions that workers need in an application's namespace, for all strategies.
# If your manifests contain other kinds, add permissions for them.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: penstock}
rules:
  - apiGroups: ['']
    resources: [configmaps, secrets, services]
    verbs: [get, create, update, patch, delete]
  - apiGroups: [apps]
    resources: [deployments]
    verbs: [get, create, patch, delete]
  - apiGroups: ['']
    resources: [pods, pods/log, events]
    verbs: [get, list]
  - apiGroups: [batch]
    resources: [jobs]
    verbs: [get, create, patch, delete]
  - apiGroups: [gateway.networking.k8s.io]
    resources: [httproutes]
    verbs: [get, create, patch, delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: penstock}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: penstock}
subjects: [{kind: ServiceAccount, name: penstock-worker, namespace: penstock}]
