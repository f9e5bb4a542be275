package bench

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"
)

// rolesYAML is the Roles definition that Workflows and Scenarios write.
const rolesYAML = `apiVersion: penstock/v1
kind: Roles
metadata: {name: people}
spec:
  roles:
    release-manager: {users: [ana, ben, eva]}
  permissions:
    - {roles: [release-manager], allow: [run.start, run.approve, run.cancel], workflows: ['*']}
`

// workflowFormat is a medium-sized definition. Its format argument is the name.
const workflowFormat = `apiVersion: penstock/v1
kind: Workflow
metadata: {name: %s}
spec:
  title: 'release ${{ inputs.commit.substring(0, 7) }}'
  inputs: {repository: {type: string}, commit: {type: string}}
  concurrency: {key: '%[1]s', policy: queue}
  initial: build
  states:
    build:
      task: build
      with: {repository: '${{ inputs.repository }}', commit: '${{ inputs.commit }}'}
      timeout: 20m
      retry: {attempts: 3, backoff: 10s}
      next: verify
      onFail: stopped
    verify:
      parallel:
        test: {task: test, with: {repository: '${{ inputs.repository }}', commit: '${{ inputs.commit }}'}}
        scan: {task: scan, with: {artifact: '${{ build.digest }}'}}
      gate:
        - {name: tests, require: test.failed == 0, message: a test has failed}
        - {name: findings, require: scan.critical == 0, message: the scan has found something critical}
      next: approve
      onFail: stopped
    approve:
      approval:
        quorum: [{role: release-manager, count: 2}]
        exclude: [authors]
        binds: [build.digest]
        expires: 24h
        message: '${{ run.title }} has passed its tests'
      next: announce
      onFail: stopped
    announce:
      task: command
      with: {run: [announce, '${{ build.digest }}']}
      next: released
      onFail: stopped
    released: {final: succeeded}
    stopped: {final: failed}
`

const scenarioFormat = `apiVersion: penstock/v1
kind: Scenario
metadata: {name: 'release %d of %s'}
spec:
  workflow: %[2]s
  inputs: {repository: acme/checkout, commit: 1f2e3d4c5b6a79880123456789abcdef01234567}
  facts: {authors: [eva], requestedBy: eva}
  tasks:
    build: [{fails: {code: clone_failed, message: no route, retryable: true}}, {after: 90s, outputs: {digest: 'sha256:aa', size: 5}}]
    verify.test: {outputs: {passed: 212, failed: 0}}
    verify.scan: {outputs: {critical: 0, high: 1}}
    announce: {outputs: {exitCode: 0}}
  people:
    - {at: 1h, user: ana, approves: approve}
    - {at: 2h, user: ben, approves: approve}
  expect:
    path: [build, verify, approve, announce, released]
    outcome: succeeded
`

func writeFile(dir, name, text string) error {
	return os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600)
}

// Workflows writes n workflow files to dir.
func Workflows(dir string, n int) error {
	for i := range n {
		if err := writeFile(dir, fmt.Sprintf("workflow%04d.yaml", i), fmt.Sprintf(workflowFormat, fmt.Sprintf("release-%d", i))); err != nil {
			return err
		}
	}
	return writeFile(dir, "people.yaml", rolesYAML)
}

// Scenarios writes n scenario files to dir, and the 20 workflows that they test.
func Scenarios(dir string, n int) error {
	const workflows = 20
	for i := range n {
		if err := writeFile(dir, fmt.Sprintf("scenario%04d.yaml", i), fmt.Sprintf(scenarioFormat, i, fmt.Sprintf("release-%d", i%workflows))); err != nil {
			return err
		}
	}
	return Workflows(dir, workflows)
}

// Digest times reading and hashing the files in dir, which is a lower bound for any
// command that processes them all.
func Digest(dir string) (took time.Duration, err error) {
	began := time.Now()
	files, err := os.ReadDir(dir)
	if err != nil {
		return 0, err
	}
	h := sha256.New()
	for _, file := range files {
		f, err := os.Open(filepath.Join(dir, file.Name()))
		if err != nil {
			return 0, err
		}
		_, err = io.Copy(h, f)
		f.Close()
		if err != nil {
			return 0, err
		}
	}
	h.Sum(nil)
	return time.Since(began), nil
}

const (
	fileCount  = 1000
	fileRounds = 3
)

// measureFiles times penstock check and penstock test against reading and hashing
// the same files.
func measureFiles(ctx context.Context, o Options, dir string) (results []Result, err error) {
	for _, c := range []struct {
		command, what string
		write         func(dir string, n int) error
	}{{"check", fmt.Sprintf("check of %d workflow files", fileCount), Workflows},
		{"test", fmt.Sprintf("%d scenario tests", fileCount), Scenarios}} {
		files := filepath.Join(dir, c.command)
		if err := os.Mkdir(files, 0o700); err != nil {
			return nil, err
		}
		if err := c.write(files, fileCount); err != nil {
			return nil, err
		}
		floor, err := medianSeconds(fileRounds, func() (time.Duration, error) { return Digest(files) })
		if err != nil {
			return nil, err
		}
		took, err := medianSeconds(fileRounds, func() (time.Duration, error) {
			o.Progress("B8: " + c.what)
			began := time.Now()
			if out, err := o.Process(ctx, c.command, files).CombinedOutput(); err != nil {
				return 0, fmt.Errorf("penstock %s: %w: %.2000s", c.command, err, out)
			}
			return time.Since(began), nil
		})
		if err != nil {
			return nil, err
		}
		results = append(results, resultWithLimit("B8", c.what, "s", took, 2, "2 s").withBaseline(floor, "reading and hashing the files"))
	}
	return results, nil
}
