# Run three engines on a cluster of three NATS servers, instead of one engine.
cluster: false

image: penstock:local
natsImage: penstock-nats:local

# Let workers deploy to the namespaces where deployer/role.yaml grants them access.
deployer: false

# Extra flags for penstock server. If a flag is repeated, the last value wins.
args: []

# Other overrides, by kind and name. For example:
#   StatefulSet/penstock: {spec: {replicas: 5}}
#   Deployment/penstock-worker: {spec: {replicas: 4}}
# Lists are replaced, not merged.
objects: {}
