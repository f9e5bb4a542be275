apiVersion: penstock/v1
kind: Roles
metadata: {name: people}
spec:
  users:
    marta: {identities: ['git:marta@shop.example']}
    li: {identities: ['git:li@shop.example']}
    ana: {identities: ['git:ana@shop.example']}
    bot: {}
  roles:
    release-manager: {users: [marta, li]}
    developer: {users: [ana]}
    bots: {users: [bot]}
  permissions: # deny by default
    - {roles: [release-manager], allow: [run.read, run.start, run.approve, run.cancel, run.retry]}
    - {roles: [developer], allow: [run.read, run.start, run.approve]}
    - {roles: [bots], allow: [run.read]}
