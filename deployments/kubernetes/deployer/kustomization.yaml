# Lets the workers deploy to the namespaces where role.yaml grants them access.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target: {kind: Deployment, name: penstock-worker}
    patch: |
      - {op: replace, path: /spec/template/spec/automountServiceAccountToken, value: true}
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: '--kinds=notify,scan,sample,deploy'}
