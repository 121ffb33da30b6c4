# Everything a developer types. "make help" lists it.

GO       ?= go
FUZZTIME ?= 10s
ROUNDS   ?= 10
# Of bench-disk and bench-tails.
FEW_ROUNDS ?= 2
# Histories of the reference model in simulate. A thousand take about a minute.
MODEL_SEEDS ?= 10000
# Histories of the engine with faults in simulate.
ENGINE_SEEDS ?= 10000

# Tools are run at a fixed version, from source.
GOFUMPT     := mvdan.cc/gofumpt@v0.12.0
# With more memory staticcheck needs a quarter less processor time.
STATICCHECK := -exec "env GOGC=400" honnef.co/go/tools/cmd/staticcheck@v0.8.2

# The modules beside the main one: what they need stays out of it.
MODULES := hack/bench hack/conformance hack/s3 hack/nats210 hack/dist hack/monitoring hack/browser
# The modules that tests on a cluster need.
# hack/k8s/knative names programs to build, and has no code.
CLUSTER := hack/k8s/knative hack/k8s/tools hack/k8s/tools/coredns hack/k8s/certmanager hack/rekt

.DEFAULT_GOAL := help
.PHONY: help demo run build test cover test-release test-race test-cluster-race test-modules test-archives lint-clouds check check-build check-plain check-race check-modules simulate test-cluster test-helm test-workflows test-bounds test-limits test-nats test-partitions test-runtimes test-upgrade test-store e2e test-long lint lint-code audit lint-cluster fuzz bench-hop bench-disk bench-tails bench-broker bench-cascade bench-against bench-colocate bench-scale bench-scale-brokers bench-payload bench-failover bench-capacity bench-talk bench-replicas bench-workflows bench-history bench generate release clean

help: ## list the targets
	@grep -hE '^[a-z0-9-]+:.*## ' $(MAKEFILE_LIST) | sort | awk -F ':.*## ' '{printf "  make %-19s %s\n", $$1, $$2}'

demo: ## send real events through the sample flows, print their ways, exit
	@$(GO) run ./hack/demo

run: ## the same, but stay up and print the curl line to try
	@$(GO) run ./hack/demo --stay

build: ## build the programs into bin/
	$(GO) build -o bin/ ./cmd/...

# Everything builds with Go's default flags or with RACE, so that all targets, and a plain "go test", share the build cache. The tag
# lean only leaves files out. SQLite is generated code for one goroutine, which the detector would only slow down.
RACE := -race -gcflags=github.com/ncruces/go-sqlite3-wasm/...=-race=false
# The detector would sleep for a second at the end of each package.
export GORACE = atexit_sleep_ms=0
# Many tests mostly wait, for a start or for redeliveries, so more run at once than there may be processors.
PROGRAMS ?= $(shell expr $$(getconf _NPROCESSORS_ONLN) + 1)
CHECK := -vet=off -shuffle=on -timeout 40m -p 3

# With more memory the compiler, the linker and the simulations need less processor time.
# It does not shuffle, as that would turn off Go's test cache.
TESTFLAGS ?= -short
test: export GOGC ?= 400
test: export SIDESTEP_FEW_SEEDS ?= 1
test: ## after a change: all that needs only Go (or PACKAGES=./colocate/...)
	@packages=$$(hack/packages light $(PACKAGES)) && $(GO) test -tags lean $(TESTFLAGS) -vet=off -timeout 40m -p $(PROGRAMS) $$packages

# Tests of one package exercise many others, so each counts for all the product's packages that it links.
cover: ## what "make test" covers: prints the total, and writes .cache/cover.html
	@mkdir -p .cache
	@$(MAKE) --no-print-directory test TESTFLAGS="-short -coverprofile=.cache/cover.out \
		-coverpkg=$$($(GO) list -tags lean -deps . ./cmd/dispatcher ./cmd/sidecar ./internal/admin/... | grep "^$$($(GO) list -m)" | paste -sd , -)" \
		>.cache/cover.log || { cut -c -200 .cache/cover.log; exit 1; }
	@$(GO) tool cover -html=.cache/cover.out -o .cache/cover.html
	@$(GO) tool cover -func=.cache/cover.out | tail -n 1 | tr -s '\t'

check: test check-plain check-race check-modules ## also the tests with large clients, real brokers and the race detector; .ci/run adds linters and an API server

# It only fills the build cache for the next two.
check-build:
	$(GO) build ./...
	@packages=$$(hack/packages race) && $(GO) build $(RACE) $$packages

check-plain: export SIDESTEP_FEW_SEEDS ?= 1
check-plain:
	@packages=$$(hack/packages plain) && $(GO) test $(CHECK) -parallel 4 $$packages

check-race:
	@packages=$$(hack/packages race) && $(GO) test $(RACE) $(CHECK) $$packages && hack/test-without-race $$packages

check-modules:
	$(GO) -C hack/conformance test $(CHECK) ./...
	$(GO) -C hack/monitoring test $(CHECK) ./...
	$(GO) -C hack/browser test $(CHECK) ./...
	$(GO) -C hack/dist test -short $(CHECK) ./...
	@hack/kafka which

PARTS ?= test-race test-cluster-race test-modules fuzz simulate lint-clouds lint-cluster test-archives \
	test-long test-limits test-bounds test-nats test-partitions test-runtimes test-helm e2e test-upgrade test-store
test-release: ## before a release: all that .ci/run leaves out (as root; Helm 4; half a day); it resumes, and PARTS="fuzz e2e" chooses
	@hack/resume $(PARTS)

# The long tests of these packages start our programs, which are built without the race detector, or compare with real timeouts.
RACE_IF_SHORT := ./cmd/dispatcher ./cmd/sidestep ./internal/workflow/workflowtest
test-race:
	@packages=$$(hack/packages all | grep -vxF $(RACE_IF_SHORT:%=-e %)) && $(GO) test $(RACE) $(CHECK) $$packages
	$(GO) test $(RACE) -short $(CHECK) $(RACE_IF_SHORT)

test-modules:
	$(GO) -C hack/bench test $(RACE) $(CHECK) ./...
	$(GO) -C hack/dist test $(CHECK) ./...

test-archives:
	$(GO) -C hack/dist run . -version v0.0.0-test -out $(CURDIR)/.cache/dist $(RELEASEFLAGS)

test-cluster: ## test the controller against a real API server (as root; builds one once, in minutes)
	hack/k8s/with-control env SIDESTEP_CLUSTER=1 $(GO) test -vet=off -count=1 -timeout 60m ./kube/livetest/

test-cluster-race:
	hack/k8s/with-control env SIDESTEP_CLUSTER=1 $(GO) test $(RACE) -vet=off -count=1 -timeout 60m ./kube/livetest/

test-helm: ## follow the manual with Helm 4, which must be in PATH, on a real API server (as root)
	hack/k8s/with-control env SIDESTEP_CLUSTER=1 $(GO) -C hack/dist test -vet=off -count=1 -run Helm4 .

test-workflows: ## run the conformance kit and load the examples of the Open Workflow Specification: SPEC=FOLDER of a clone
	@test -d "$(SPEC)/ctk/features" || { echo "say where the specification is: make test-workflows SPEC=FOLDER"; exit 2; }
	SIDESTEP_WORKFLOW_SPEC=$(abspath $(SPEC)) $(GO) test -vet=off -count=1 -v -run 'ConformanceKit|ExamplesOfTheSpecification' ./internal/workflow/

test-bounds: ## feed a dispatcher generated workflows and inputs under a cap of 1 GiB (Linux, a quiet machine; an hour: FOR=10m for less, SEED=N for the first round)
	SIDESTEP_BOUNDS_FOR=$(or $(FOR),1h) SIDESTEP_SEED=$(SEED) $(GO) test -vet=off -count=1 -timeout 0 -v -run GeneratedWorkflowsStay ./cmd/dispatcher/

test-limits: ## measure limits by key with two dispatchers, kills, 100,000 waiting calls and a million keys (a quiet machine; 15 minutes)
	SIDESTEP_LIMITS=1 $(GO) test -vet=off -count=1 -timeout 1h -v -p 1 -run 'Keys?AtFullSize' ./channel/internal/limits/ ./cmd/dispatcher/

test-nats: ## stop, kill, freeze and empty the nodes of a NATS cluster under load, also in an upgrade (an hour: FAULTS=20 for less; SIDESTEP_NATS_SERVER=FILE for another version)
	SIDESTEP_FAULTS=$(or $(FAULTS),200) $(GO) test -vet=off -count=1 -timeout 0 -v -run NATSCluster ./cmd/dispatcher/

test-partitions: ## cut, kill and replace three servers and two dispatchers, on NATS and Kafka, and measure the pauses (as root; Linux, Java and Maven; 35 minutes: FAULTS=12 for less, SEED=N to repeat)
	SIDESTEP_FAULTS=$(or $(FAULTS),50) SIDESTEP_SEED=$(SEED) $(GO) test -vet=off -count=1 -timeout 0 -parallel 2 -v ./internal/testing/partitiontest/

test-runtimes: ## run steps on real frameworks and on the runtimes of functions (Linux, Python, Node, Java and Maven; downloads them; RUNTIMES="flask express" chooses)
	GO=$(GO) hack/runtimes/run $(RUNTIMES)

e2e: ## all on a real cluster: install, our tests, Knative's own suite, uninstall (as root; about two hours; EVENTING=v0.51.0 SERVING=v0.51.0: other releases of Knative)
	hack/e2e

test-store: ## on a real cluster with 2,000 orders: a restore into a new cluster, a full disk, and growth to three pods (as root; Helm 4)
	hack/test-store

test-upgrade: ## upgrade a cluster from the first release and take it back, under load (as root; about 10 minutes)
	hack/upgrade

simulate: ## ten thousand histories each of the engine with faults and of the reference model, in simulated time (about 15 minutes)
	SIDESTEP_SEEDS=$(ENGINE_SEEDS) $(GO) test -vet=off -count=1 -timeout 90m -run NoEventIsLostInAnySimulated ./channel/
	SIDESTEP_SEEDS=$(MODEL_SEEDS) GOGC=400 $(GO) test -vet=off -count=1 -timeout 90m -run FlowsDoWhatTheModelSays ./channel/
	$(GO) test -vet=off -count=1 -timeout 90m -run ARunTakesOneWayWherever ./channel/internal/workflows/

# The tests that freeze a process mostly wait, for over an hour together, so more tests run at once than there may be processors.
test-long: ## the tests that kill processes, with larger counts, and those of a cluster (a quiet machine; several hours on two cores)
	SIDESTEP_LONG=1 $(GO) test -vet=off -count=1 -timeout 6h -v -p 1 -parallel 3 ./cmd/dispatcher/ ./channel/backend/natsbackend/ ./channel/backend/kafkabackend/ ./internal/natsserver/store/ ./internal/stream/kafkastream/

lint: lint-code ## format, vet, staticcheck, tidy and generated files
	@hack/check-generated

# It writes no file of the checkout, so tests can run beside it.
lint-code:
	@bad=$$($(GO) run $(GOFUMPT) -l $$(git ls-files '*.go')); test -z "$$bad" || { echo "not formatted (gofumpt):"; echo "$$bad"; exit 1; }
	@for m in . $(MODULES); do \
		echo "lint $$m"; \
		$(GO) -C $$m vet ./... && $(GO) -C $$m mod tidy -diff && \
		(cd $$m && $(GO) run $(STATICCHECK) ./...) || exit 1; \
	done
	$(GO) build -tags nocluster -ldflags=-w -o /dev/null ./cmd/dispatcher
	$(GO) build -tags lean -ldflags=-w -o /dev/null ./cmd/dispatcher
	@hack/check-files
	@hack/check-python
	@hack/check-api

# The clients of Google's and Azure's stores are in no default build, and take minutes to compile.
lint-clouds:
	$(GO) vet -tags 'gcs azure' ./claimcheck/... ./with/s3

audit: ## look for known vulnerabilities, and licences that are not allowed, in all that the programs link
	@hack/check-dependencies

lint-cluster: ## the same for what tests on a cluster need, which is as large as Kubernetes (20 minutes)
	@hack/rekt/framework
	@for m in $(CLUSTER); do \
		tags=; [ $$m != hack/rekt ] || tags=e2e; \
		echo "lint $$m"; \
		$(GO) -C $$m mod tidy -diff || exit 1; \
		[ $$m != hack/k8s/knative ] || continue; \
		$(GO) -C $$m vet -tags "$$tags" ./... && (cd $$m && $(GO) run $(STATICCHECK) -tags "$$tags" ./...) || exit 1; \
	done

fuzz: ## run each fuzz test for FUZZTIME (10s)
	@hack/fuzz $(FUZZTIME)

bench-hop: ## compare hops and throughput side by side (about 10 minutes); writes hack/bench/RESULTS.md
	$(GO) -C hack/bench run ./hop -rounds $(ROUNDS) -write $(CURDIR)/hack/bench/RESULTS.md

bench-disk: ## measure what syncs cost, also on a slow disk, and beside AGAINST=COMMIT if that is set (45 s a round; needs strace)
	$(if $(AGAINST),hack/build-commit $(AGAINST) ./cmd/dispatcher bin/dispatcher-before)
	$(GO) -C hack/bench run ./hop -disk $(if $(AGAINST),-against $(CURDIR)/bin/dispatcher-before) -rounds $(FEW_ROUNDS)

bench-tails: ## measure the slowest events, at a fixed rate and in bursts (90 s a round)
	$(GO) -C hack/bench run ./hop -tails -rounds $(FEW_ROUNDS)

.PHONY: bench-order
bench-order: ## measure flows that are ordered by key, also beside AGAINST=COMMIT if that is set (7 minutes a round)
	$(if $(AGAINST),hack/build-commit $(AGAINST) ./cmd/dispatcher bin/dispatcher-before)
	$(GO) -C hack/bench run ./hop -order $(if $(AGAINST),-against $(CURDIR)/bin/dispatcher-before) -rounds $(FEW_ROUNDS) $(BENCHFLAGS)

bench-broker: ## compare Brokers with Sequences and channels, side by side (about 10 minutes)
	$(GO) -C hack/bench run ./hop -broker -rounds $(ROUNDS)

bench-cascade: ## compare a cascade of Triggers with that of Knative's own Broker, on hack/cluster with Sidestep installed (about 3 minutes)
	CGO_ENABLED=0 $(GO) -C hack/bench run ./cascade -rounds $(ROUNDS)

bench-against: ## compare hops and throughput with those of another commit: AGAINST=COMMIT (about 5 minutes)
	@test -n "$(AGAINST)" || { echo "say which commit to compare with: make bench-against AGAINST=COMMIT"; exit 2; }
	hack/build-commit $(AGAINST) ./cmd/dispatcher bin/dispatcher-before
	$(GO) -C hack/bench run ./hop -against $(CURDIR)/bin/dispatcher-before -rounds $(ROUNDS)

bench-colocate: ## compare a chain within a pod with its yardsticks, side by side, and payloads there (about 10 minutes); writes hack/bench/RESULTS.md
	$(GO) -C hack/bench run ./hop -colocate -rounds $(ROUNDS) -write $(CURDIR)/hack/bench/RESULTS.md
	$(GO) -C hack/bench run ./payload -colocate -rounds $(ROUNDS)

bench-scale: ## measure 5,000 channels in one process, and 20,000 quiet Sequences (about 8 minutes); writes hack/bench/RESULTS.md
	$(GO) -C hack/bench run ./scale -write $(CURDIR)/hack/bench/RESULTS.md
	$(GO) -C hack/bench run ./scale -quiet

bench-scale-brokers: ## measure 5,000 channels in one process, and in three that share them, on NATS and on Kafka (about 25 minutes); writes hack/bench/RESULTS.md
	$(GO) -C hack/bench run ./scale -backend nats -replicas 1,3 -write $(CURDIR)/hack/bench/RESULTS.md
	$(GO) -C hack/bench run ./scale -backend kafka -replicas 1,3 -write $(CURDIR)/hack/bench/RESULTS.md

bench-payload: ## compare how payloads up to 512 MiB travel (about 30 minutes)
	$(GO) -C hack/bench run ./payload -rounds $(ROUNDS)

bench-failover: ## kill one of three processes that share 20,000 logs on a broker (about 10 minutes); writes hack/bench/RESULTS.md
	$(GO) -C hack/bench run ./failover -write $(CURDIR)/hack/bench/RESULTS.md

bench-capacity: ## measure what an event costs dispatchers and brokers (about 8 minutes; needs java and mvn); writes hack/bench/RESULTS.md, and the example of docs/administration/capacity.md
	$(GO) -C hack/bench run ./capacity -write $(CURDIR)/hack/bench/RESULTS.md
	$(GO) generate ./internal/admin/capacity

bench-talk: ## compare ways to run five steps, on hack/cluster with Sidestep and Knative Serving, warm and from zero (about 40 minutes); writes hack/bench/RESULTS.md
	CGO_ENABLED=0 $(GO) -C hack/bench run ./talk -write $(CURDIR)/hack/bench/RESULTS.md $(BENCHFLAGS)

bench-replicas: ## measure whether events wait while a pod is free, on hack/cluster with Sidestep (about 15 minutes)
	CGO_ENABLED=0 $(GO) -C hack/bench run ./replicas $(BENCHFLAGS)

bench-workflows: ## compare a workflow with the same calls as a Sequence, and let a million runs sleep (about 8 minutes)
	$(GO) -C hack/bench run ./workflows -rounds $(ROUNDS) -sleepers 1000000 $(BENCHFLAGS)

bench-history: ## time the queries of history among RUNS=10000000 runs, on DB=SQLite or PostgreSQL (about 5 minutes, and 7 GiB in TMPDIR)
	SIDESTEP_RUNS=$(or $(RUNS),10000000) $(GO) test -vet=off -timeout 0 -run '^$$' -bench 'AmongMany/$(or $(DB),SQLite)' -benchtime 1x ./internal/history/historydb/

bench: ## the microbenchmarks, with allocations
	$(GO) test -run '^$$' -bench . -benchmem ./channel/...

generate: ## make generated files anew
	$(GO) generate ./...

release: ## make all that people install from, in dist/: VERSION=v0.1.0 (about 10 minutes; one platform alone: docs/start/installing.md)
	@test -n "$(VERSION)" || { echo "say which version it is: make release VERSION=v0.1.0"; exit 2; }
	$(GO) -C hack/dist run . -version $(VERSION) $(RELEASEFLAGS)

clean: ## remove what was built
	rm -rf bin dist hack/rekt/bin hack/rekt/out hack/rekt/.reconciler-test
