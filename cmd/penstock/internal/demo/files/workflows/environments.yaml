apiVersion: penstock/v1
kind: Environment
metadata: {name: staging}
spec:
  target: {local: {health: /healthz, bake: 500ms, healthTimeout: 5s, drain: 1s}}
  config: {currency: EUR}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: production}
spec:
  target: {local: {health: /healthz, bake: 500ms, healthTimeout: 3s, drain: 2s}}
  config: {} # the currency is deliberately missing, to break a later commit
---
apiVersion: penstock/v1
kind: Channel
metadata: {name: releases} # without a url, only event subscribers are notified
spec:
  templates:
    approval: '${{ run.title }}: ${{ why.short }}'
    ended: '${{ run.title }} ended: ${{ outcome }}'
