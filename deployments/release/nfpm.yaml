# The Debian and Red Hat packages, built from the files that ./build stages in $TREE.
name: penstock
arch: ${ARCH}
version: ${VERSION}
maintainer: The Penstock project <https://github.com/penstock-cd/penstock/issues>
description: |
  Takes changes to production with checks and approvals
  Penstock takes a change from commit to production. Build, test, scan, approval,
  canary, and rollback are states in a workflow file. A single binary provides
  the server, the worker, and the CLI.
homepage: https://github.com/penstock-cd/penstock
license: Apache-2.0
section: admin
recommends: [ca-certificates, git]
contents:
  - {src: '${TREE}', dst: /usr, type: tree, expand: true}
  - {src: '${TREE}/share/zsh/site-functions/_penstock', dst: /usr/share/zsh/vendor-completions/_penstock, packager: deb, expand: true}
  - {dst: /etc/penstock/workflows, type: dir}
scripts:
  postinstall: deployments/release/postinstall
  preremove: deployments/release/preremove
rpm: {buildhost: localhost} # for reproducible builds
