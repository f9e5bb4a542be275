# One engine with the embedded NATS server and a volume, and workers.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../engine, ../workers]
patches:
  # Tasks keep running for up to a minute while the engine's pod is replaced.
  - target: {kind: StatefulSet, name: penstock}
    patch: |
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: --heartbeat-timeout=2m}
