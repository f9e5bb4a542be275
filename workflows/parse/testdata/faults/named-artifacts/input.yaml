apiVersion: penstock/v1
kind: Environment
metadata: {name: production}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: release}
spec:
  inputs: {token: {type: string, secret: true}}
  initial: both
  states:
    both:
      deploy: {environment: production, strategy: recreate, artifact: a, artifacts: {web: b}}
      next: none
      onFail: done
    none:
      deploy: {environment: production, strategy: recreate, artifacts: {}}
      next: names
      onFail: done
    names:
      deploy:
        environment: production
        strategy: recreate
        artifacts:
          web-app: a
          webApp: b
          webapp: c
          blank: ''
          missing:
        with: {artifacts: {web: a}}
      next: values
      onFail: done
    values:
      deploy:
        environment: production
        strategy: recreate
        artifacts:
          early: '${{ build.digest }}'
          number: '${{ 1 + 1 }}'
          leak: '${{ inputs.token }}'
      next: many
      onFail: done
    many:
      deploy:
        environment: production
        strategy: recreate
        artifacts: {a: x, b: x, c: x, d: x, e: x, f: x, g: x, h: x, i: x, j: x, k: x, l: x, m: x, n: x, o: x, p: x, q: x, r: x, s: x, t: x, u: x}
      next: single
      onFail: done
    single:
      deploy: {environment: laptop, strategy: recreate, artifacts: {web: a, worker: b}}
      next: together
      onFail: done
    together:
      parallel:
        web: {deploy: {environment: production, strategy: recreate, artifacts: {web: a}}}
        worker: {deploy: {environment: production, strategy: recreate, artifacts: {worker: b}}}
      next: build
      onFail: done
    build: {task: build, with: {repository: r, commit: c}, next: done, onFail: done}
    done: {final: succeeded}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: laptop}
spec: {target: {local: {}}}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: empty}
spec: {initial: done, states: {done: {final: succeeded}}}
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: live versions}
spec:
  workflow: empty
  environments:
    production: {deployed: a, artifacts: {web: '', Web: b}, branch: main}
    laptop: {commit: abc}
