# Drafts a release for a version tag, builds it on every platform, and publishes the draft after a maintainer has reviewed all files.
# Ported from a GitHub Actions release with a build matrix: .github/workflows/release.yml in BurntSushi/ripgrep.
apiVersion: penstock/v1
kind: Workflow
metadata: {name: binaries}
spec:
  title: search ${{ inputs.version }}
  inputs:
    version: {type: string, pattern: '^[0-9]+\.[0-9]+\.[0-9]+$'}
    repository: {type: string, default: 'https://git.acme.example/search.git'}
  triggers:
    - event: com.acme.tagged
      when: event.data.tag.matches("^[0-9]+[.][0-9]+[.][0-9]+$")
      inputs: {version: '${{ event.data.tag }}'}
  initial: draft
  states:
    draft:
      task: command
      with: {run: [./release, draft, '${{ inputs.version }}'], repository: '${{ inputs.repository }}', commit: '${{ inputs.version }}'}
      undo: {task: command, with: {run: [./release, discard, '${{ inputs.version }}']}}
      next: build
      onFail: refused
    build:
      parallel:
        linux: {task: command, pool: linux, with: {run: [./release, build, x86_64-linux, aarch64-linux, riscv64-linux], repository: '${{ inputs.repository }}', commit: '${{ inputs.version }}'}}
        macos: {task: command, pool: macos, with: {run: [./release, build, x86_64-darwin, aarch64-darwin], repository: '${{ inputs.repository }}', commit: '${{ inputs.version }}'}}
        windows: {task: command, pool: windows, with: {run: [./release, build, x86_64-windows, aarch64-windows], repository: '${{ inputs.repository }}', commit: '${{ inputs.version }}'}}
      next: look
      onFail: discard
    look:
      approval: {quorum: [{role: maintainer, count: 1}], binds: [inputs.version], expires: 7d}
      next: publish
      onFail: discard
    publish:
      task: command
      with: {run: [./release, publish, '${{ inputs.version }}', 'checked by ${{ look.approvals[0].user }}']}
      next: published
      onFail: discard
    discard: {compensate: [draft], next: refused, onFail: refused}
    published: {final: succeeded}
    refused: {final: failed, message: '${{ run.error.message }}'}
---
apiVersion: penstock/v1
kind: Roles
metadata: {name: search}
spec:
  roles: {maintainer: {users: [ana]}}
  permissions: [{roles: [maintainer], allow: [run.start, run.approve]}]
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: a maintainer publishes the files of all platforms}
spec:
  workflow: binaries
  trigger: {type: com.acme.tagged, source: git, data: {tag: 14.1.0}}
  tasks: {build.linux: {after: 12m}, build.windows: {after: 25m}}
  people: [{at: 1h, user: ana, approves: look}]
  expect:
    path: [draft, build, look, publish, published]
    outcome: succeeded
    effects:
      - {task: draft}
      - {task: build.linux}
      - {task: build.macos}
      - {task: build.windows}
      - {task: publish, at: 1h, with: {run: [./release, publish, 14.1.0, checked by ana]}}
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: one platform fails and the draft is gone when the others have ended}
spec:
  workflow: binaries
  inputs: {version: 14.1.0}
  tasks: {build.macos: {after: 2m, fails: {code: exit, message: no linker}}, build.windows: {after: 25m}}
  expect:
    path: [draft, build, discard, refused]
    outcome: failed
    effects: [{task: draft}, {task: build.linux}, {task: build.macos}, {task: build.windows}, {task: undo.draft, at: 25m}]
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: a branch with a similar name releases nothing}
spec:
  workflow: binaries
  trigger: {type: com.acme.tagged, source: git, data: {tag: 14.1.0-rc1}}
  expect: {notStarted: true}
