# Three engines on a cluster of three NATS servers, and workers.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../engine, ../workers, nats.yaml]
patches:
  - target: {kind: StatefulSet, name: penstock}
    patch: |
      - {op: replace, path: /spec/replicas, value: 3}
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: --nats=/etc/penstock/nats/engine.json}
  # Workers and the CLI connect to these servers.
  - target: {kind: Service, name: nats}
    patch: |
      - {op: replace, path: /spec/selector/app.kubernetes.io~1component, value: nats}
