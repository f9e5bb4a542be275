apiVersion: penstock/v1
kind: Roles
metadata: {name: people}
spec: {roles: {oncall: {users: [ana]}}}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: unknown-role}
spec:
  rollback: {roles: [oncal, '']}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: disabled-with-roles}
spec:
  rollback: {disabled: true, roles: [oncall]}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: stray-keys}
spec:
  rollback: {reason: apply a new plan, reviewWithin: 24h}
