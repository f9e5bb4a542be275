// Package integration contains Penstock's end-to-end tests: complete runs, killed
// servers and workers, failing disks, the shipped containers, and the repository
// itself.
//
//	harness_test.go     shared workflows, test worker, and client
//	ledger_test.go      external ledger of acknowledged commands and task effects
//	crash_test.go       engine, worker, and NATS killed at every step and at random
//	failover_test.go    failover between engines that share a NATS server
//	disk_linux_test.go  failing fsync, slow disk, and power loss
//	corruption_test.go  flipped bits and truncated store files
//	diskfull_test.go    full disk and full store
//	container_test.go   an event triggers a run across containers
//	cluster_test.go     faults in a cluster of NATS servers, engines, and workers
//	compose_test.go     the shipped docker-compose.yml
//	kubernetes_test.go  deployments/kubernetes and the equivalent Helm chart
//	console_test.go     starting, approving, and rolling back in a browser
//	gitssh_test.go      definitions from a Git repository over SSH
//	imports_test.go     import rules and purity of the core packages
//	hygiene_test.go     allowed files and contents in the repository
//
// Randomized tests log their seed. Set $PENSTOCK_SEED and $PENSTOCK_ROUNDS to
// reproduce a run. reliability_test.go lists the tests that cover each guarantee in
// docs/internals/reliability.md.
//
// Slow and destructive tests run only if $PENSTOCK_LONG is set, as it is in .ci/run.
//
// Images are built from this module alone, without a registry. A test is skipped if
// the machine lacks a dependency, but fails if the comma-separated list in
// $PENSTOCK_REQUIRE names it (docker, compose, browser, sshd, strace, kubernetes).
// This directory contains only tests and their helpers, such as package pages, which
// tests in all packages use to write the generated parts of the manual.
package integration
