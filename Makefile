# make help lists the targets. .ci/run runs the equivalent of `make check` before the tests.

GO     ?= go
DIST   ?= dist
ARCH   ?= $(shell $(GO) env GOARCH)
TAG    ?= local
CERTS  ?= $(firstword $(wildcard /etc/ssl/certs/ca-certificates.crt /etc/pki/tls/certs/ca-bundle.crt /etc/ssl/cert.pem))
STATICCHECK ?= honnef.co/go/tools/cmd/staticcheck@v0.8.2
FUZZTIME ?= 20s
PROOF ?= 10000
ROUNDS ?= 30

static = CGO_ENABLED=0 GOOS=linux GOARCH=$(ARCH) $(GO) build -trimpath -ldflags='-s -w' -tags timetzdata
revision = $(shell git rev-parse HEAD 2>/dev/null || echo unknown)
version = $(shell git describe --tags --always --dirty 2>/dev/null || echo devel)

.DEFAULT_GOAL := help
.PHONY: help zones build dist check test long race contract compat fuzz proof corpus kube bench-peers docker release demo clean

help: ## list the targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  %-11s %s\n", $$1, $$2 }' $(firstword $(MAKEFILE_LIST))

zones: ## update the time zone data from this Go version; increment run.CoreVersion if it changes
	cp "$$($(GO) env GOROOT)/lib/time/zoneinfo.zip" workflows/zoneinfo.zip

build: ## build ./penstock for this machine
	$(GO) build -trimpath -o penstock ./cmd/penstock

dist: ## build static Linux binaries and other image contents in dist/
	mkdir -p $(DIST)/etc/ssl/certs
	$(static) -o $(DIST)/penstock ./cmd/penstock
	$(static) -o $(DIST)/nats-server github.com/nats-io/nats-server/v2
	@test -n "$(CERTS)" || { echo "no CA certificate bundle found; specify one with CERTS=FILE" >&2; exit 1; }
	cp $(CERTS) $(DIST)/etc/ssl/certs/ca-certificates.crt
	mkdir -p $(DIST)/home/data $(DIST)/home/tmp
	chmod 700 $(DIST)/home/data
	chmod 1777 $(DIST)/home/tmp

# Disable the cache: without BuildKit, it can return layers for another platform.
docker: dist ## build the images penstock:local and penstock-nats:local (TAG=local)
	docker build --no-cache --platform linux/$(ARCH) -f deployments/Dockerfile --target nats -t penstock-nats:$(TAG) $(DIST)
	docker build --no-cache --platform linux/$(ARCH) -f deployments/Dockerfile --target penstock -t penstock:$(TAG) \
		--build-arg VERSION=$(version) --build-arg REVISION=$(revision) $(DIST)

release: ## build archives, packages, an image, and SHA256SUMS in build/release/ (PLATFORMS='linux/amd64 …')
	deployments/release/build

check: ## run gofmt, go vet, go mod tidy, and staticcheck
	@test -z "$$(gofmt -l .)" || { gofmt -l .; echo "these files are not formatted; run: gofmt -w ." >&2; exit 1; }
	$(GO) vet ./...
	$(GO) mod tidy -diff
	$(GO) run $(STATICCHECK) ./...

test: ## run all tests except the slow ones
	$(GO) test ./...

long: ## run all tests, including those that inject process, disk, and network faults
	PENSTOCK_LONG=1 $(GO) test -timeout=20m ./...

kube: ## build Kubernetes for tests (15 minutes the first time)
	@integration/kube/build

bench-peers: ## compare round trips with Temporal on PostgreSQL 15 (several minutes)
	@integration/peers/run

race: ## run the short tests of the core packages with the race detector
	$(GO) test -race -short ./events/... ./workflows/... ./engine/... ./workers

contract: ## test the NATS behavior that Penstock relies on; run on every NATS upgrade
	$(GO) test -count=1 ./engine/internal/testing/contract

compat: ## test compatibility with files and data from earlier versions
	$(GO) test -count=1 -run='KeepWorking|KeepsWorking|OpensWhole' ./cmd/penstock ./integration
	PENSTOCK_LONG=1 $(GO) test -count=1 -timeout=30m -run=KeepsWorking ./workers/deploy/local

# If time runs out during an execution, go test reports "context deadline exceeded". That is not a failure.
fuzz: ## run every fuzz target for FUZZTIME (20s)
	@grep -rl --include='*_test.go' '^func Fuzz' . | xargs -n1 dirname | sort -u | while read -r dir; do \
		grep -ho '^func Fuzz[A-Za-z0-9_]*' "$$dir"/*_test.go | cut -c6- | while read -r target; do \
			echo "$$dir $$target"; log=$$(mktemp); \
			$(GO) test -run='^$$' -fuzz="^$$target\$$" -fuzztime=$(FUZZTIME) -fuzzminimizetime=100x "$$dir" >"$$log" 2>&1 || \
				{ ! grep -q 'Failing input' "$$log" && grep -q '^    context deadline exceeded' "$$log"; } || { cat "$$log"; exit 1; }; \
			grep -E '^fuzz: elapsed' "$$log" | tail -n 1; rm -f "$$log"; \
		done || exit 1; \
	done

# Randomized tests log their seed. Set PENSTOCK_SEED to reproduce a run.
proof: contract ## run extended tests: PROOF (10000) random definitions, and ROUNDS (30) of fault and cluster tests
	PENSTOCK_PROOF=$(PROOF) $(GO) test -run='^TestTheReferenceAgrees$$' -timeout=30m ./engine/run
	PENSTOCK_ROUNDS=$(ROUNDS) $(GO) test -count=1 -v -timeout=3h ./integration \
		-run='^(TestKilledAtRandomMoments|TestPowerCut.*|TestFailingFsync.*|TestSlowDisk.*|TestCluster.*)$$'

corpus: ## copy the smallest inputs from this machine's fuzz cache to testdata
	@from=$$($(GO) env GOCACHE)/fuzz/$$($(GO) list -m); cd "$$from" && find . -type d -name 'Fuzz*' | while read -r dir; do \
		to="$(CURDIR)/$${dir%/*}/testdata/fuzz/$${dir##*/}"; mkdir -p "$$to"; \
		find "$$dir" -type f -size -3 -printf '%s %p\n' | sort -n | head -40 | while read -r _ file; do cp "$$file" "$$to/"; done; \
		echo "$$to: $$(ls "$$to" | wc -l)"; \
	done

demo: ## run the one-minute demo on this machine
	@echo 'Compiling Penstock. This takes about two minutes the first time and a few seconds after that.'
	@$(GO) run ./cmd/penstock demo

clean: ## remove build outputs
	rm -rf $(DIST) build/release penstock

## sim: simulate many installations and report the steps, injected faults, and checked invariants
.PHONY: sim
sim:
	PENSTOCK_SIM_SEEDS=$${PENSTOCK_SIM_SEEDS:-3000} go test ./engine/internal/testing/sim -run KeepsInvariantsUnderFaults -v -timeout 3h
