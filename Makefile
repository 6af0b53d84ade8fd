# `make run` starts a cluster of one node, `make test` runs the tests; both install
# what they need, or say what to install. See README.md.

SHELL := /bin/bash
export SKIFF_BUILD_DIR ?= $(HOME)/.cache/skiff
export CARGO_TARGET_DIR := $(SKIFF_BUILD_DIR)/target
export ROCKSDB_LIB_DIR := $(SKIFF_BUILD_DIR)/rocksdb/lib
export ROCKSDB_STATIC := 1
# Incremental builds are faster after an edit, and slower from nothing.
export CARGO_INCREMENTAL ?= 0
export PATH := $(PATH):$(HOME)/.cargo/bin
# Whoever prefers sccache, offline mode or more output sets this.
CARGO_FLAGS ?= --locked
# Linking the release as one piece takes 5 GiB.
ifeq ($(shell awk '/^MemTotal/ { print ($$2 < 7000000) }' /proc/meminfo),1)
export CARGO_PROFILE_RELEASE_LTO ?= off
endif
# Flags for `skiff server`, e.g. make run ARGS="--node-name n1". With etcd's flags, as in
# ARGS="--name m1", it starts `skiff etcd` instead: scripts/run.sh has the rules.
ARGS ?=
export SKIFF_DATA_DIR ?=
# What `make release` is for: amd64, arm64 or armhf.
HOST_ARCH := $(shell bash -c '. scripts/common.sh && host_architecture')
ARCH = $(HOST_ARCH)
CROSS = $(filter-out $(HOST_ARCH),$(ARCH))

# Releases link the compiled RocksDB statically; everything else takes a prebuilt one if it can.
# EXTRA_CFLAGS is for jemalloc, which ignores cargo's profile and takes -O3 -g3.
WITH_ROCKSDB := EXTRA_CFLAGS="-O1 -g0" scripts/with-rocksdb.sh
TESTBED = $(WITH_ROCKSDB) scripts/quick.sh testbed $(CARGO_FLAGS) && $(CARGO_TARGET_DIR)/quick/testbed
# The benchmarks measure BINARY, or else build a release.
BENCH_BUILD = $(if $(BINARY),deps,build)
BENCH_BINARY = "$(or $(BINARY),$(CARGO_TARGET_DIR)/release/skiff)"
# Hosts made of namespaces need root, and that of a user namespace is enough.
AS_ROOT = $(if $(filter 0,$(shell id -u)),,env PATH="$$PATH:/usr/sbin:/sbin" unshare --map-root-user --net --mount)

.PHONY: help run server etcd quick build pgo static test test-all test-rest soak fuzz test-build prune consistency differential simulate bench-node verify fix
.PHONY: vm-test ansible-test release release-test cross-test upgrade-test conformance bench-network bench-addons bench-overload bench-nested bench-churn bench-cluster bench-failover rocksdb runtime mysql deps deps-test check-host env

help: ## Lists the targets.
	@grep -E '^[a-z-]+:.*## ' $(MAKEFILE_LIST) | sed -E 's/^([a-z-]+):.*## /\1\t/' | expand -t 12

run: quick ## Starts a server with its node; with etcd's flags in ARGS, an etcd member.
	@scripts/run.sh $(ARGS)

server: quick ## Starts a server with its node, whatever is in ARGS.
	@scripts/run.sh server $(ARGS)

etcd: quick ## Starts a single etcd member.
	@scripts/run.sh etcd $(ARGS)

quick: deps ## Builds what `make run` starts: <build folder>/target/quick/skiff.
	$(WITH_ROCKSDB) scripts/quick.sh skiff $(CARGO_FLAGS)

build: rocksdb ## Builds the release: <build folder>/target/release/skiff.
	cargo build $(CARGO_FLAGS) --release

pgo: rocksdb ## Builds a faster release, guided by a profile: <build folder>/pgo/skiff.
	@scripts/pgo.sh $(CARGO_FLAGS)

static: rocksdb ## Builds a release that runs on any Linux: <build folder>/static/skiff.
	@scripts/static.sh $(CARGO_FLAGS)

release: export SKIFF_PROFILE ?= dist
release: $(if $(BINARY)$(CROSS),,static) ## Makes the archive, Debian package, air-gap images and image of Skiff: <build folder>/release.
	@scripts/deps.sh release $(ARCH)
	$(if $(BINARY),,$(if $(CROSS),scripts/cross.sh $(ARCH) $(CARGO_FLAGS)))
	scripts/release.sh --arch $(ARCH) --binary "$(or $(BINARY),$(SKIFF_BUILD_DIR)/$(CROSS:%=%/)static/skiff)" $(PARTS)

release-test: test-build ## Installs the test build from the archive, a mirror and the Debian package, and runs a pod.
	python3 -B tests/packaging/release.py $(CARGO_TARGET_DIR)/debug/skiff install

cross-test: quick runtime ## Runs the binary of `make release ARCH=armhf`, or BINARY, under qemu-user.
	tests/packaging/emulated.sh $(ARCH) "$(or $(BINARY),$(SKIFF_BUILD_DIR)/$(ARCH)/static/skiff)" $(CARGO_TARGET_DIR)/quick/skiff

upgrade-test: deps-test quick ## Upgrades three servers under writes, from the archive or binary OLD, or the commit FROM (703ce04).
	old=$(or $(OLD),$$(scripts/old-release.sh $(or $(FROM),703ce04))) && \
		python3 -B tests/packaging/release.py $(CARGO_TARGET_DIR)/quick/skiff upgrade "$$old"

ansible-test: deps-test quick runtime ## Lints the Ansible collection, and runs its playbooks on hosts that boot systemd.
	scripts/ansible.sh lint
	tests/ansible/playbooks.py $(CARGO_TARGET_DIR)/quick/skiff $(ARGS)

vm-test: runtime ## Tests on emulated machines; STEPS picks some, BINARY or ARCHIVE and ARM64 name ready files.
	python3 -B tests/vm/run.py $(STEPS) $(if $(ARCHIVE)$(BINARY),--amd64 "$(or $(ARCHIVE),$(BINARY))") \
		$(if $(ARM64),--arm64 "$(ARM64)") $(ARGS)

# The pipes only run both at once, and wait for both.
test: ## Tests the README's uses, the store, Raft, the API server and the controllers.
	@scripts/deps.sh test test && scripts/check-host.sh test
	@tests/tools.sh test >&2 | $(WITH_ROCKSDB) scripts/test.sh --no-run first $(CARGO_FLAGS)
	@$(WITH_ROCKSDB) scripts/test.sh first $(CARGO_FLAGS)

test-all: check-host test-build ## Runs all tests; soaks and matrices in short form.
	@$(WITH_ROCKSDB) scripts/test.sh all $(CARGO_FLAGS)

test-rest: check-host test-build ## Runs those of test-all that test does not.
	@$(WITH_ROCKSDB) scripts/test.sh rest $(CARGO_FLAGS)

soak: check-host test-build ## Runs all tests with long soaks and full matrices.
	@SKIFF_SOAK=1 $(WITH_ROCKSDB) scripts/test.sh all $(CARGO_FLAGS)

check-host: deps-test ## Says what the tests lack here.
	@scripts/check-host.sh test test-all

test-build: deps-test ## Compiles all tests, and gets the programs that they run.
	@tests/tools.sh test-all >&2 | $(WITH_ROCKSDB) scripts/test.sh --no-run all $(CARGO_FLAGS)

prune: test-build ## Removes what earlier commits have left in the build of the tests.
	@$(WITH_ROCKSDB) scripts/prune.sh $(CARGO_FLAGS)

consistency: quick $(if $(AS_ROOT),,runtime) ## Checks the store and a cluster under faults; ARGS="cluster --help" for more.
	$(WITH_ROCKSDB) scripts/quick.sh jepsen-tests $(CARGO_FLAGS)
	@$(AS_ROOT) $(CARGO_TARGET_DIR)/quick/jepsen-tests $(if $(filter cluster,$(firstword $(ARGS))),,quick) $(ARGS)

.PHONY: sql-failover
sql-failover: deps-test $(if $(BINARY),,quick) runtime ## Fails PostgreSQL, MariaDB and Galera over, and measures the outage; ARGS="--help" for more.
	$(WITH_ROCKSDB) scripts/quick.sh jepsen-tests $(CARGO_FLAGS)
	$(CARGO_TARGET_DIR)/quick/jepsen-tests $@ $(if $(BINARY),--binary "$(BINARY)") $(ARGS)

.PHONY: recovery
recovery: deps-test $(if $(BINARY),,quick) runtime ## Draws an owner's commands and mishaps, and checks cluster and backups; ARGS="--help" for more.
	$(WITH_ROCKSDB) scripts/quick.sh jepsen-tests $(CARGO_FLAGS)
	$(CARGO_TARGET_DIR)/quick/jepsen-tests $@ $(if $(BINARY),--binary "$(BINARY)") $(ARGS)

differential: quick ## Compares 10,000 answers with a real kube-apiserver's; ARGS="--seed 2" draws others.
	@$(AS_ROOT) tests/differential/compare.sh $(CARGO_TARGET_DIR)/quick/skiff $(ARGS)

conformance: quick runtime ## Runs upstream's specs; E2E is its e2e.test, IMAGES an OCI layout of their images.
	@test -n "$(E2E)" -a -n "$(IMAGES)" || { echo "set E2E and IMAGES: see docs/kubernetes-conformance.md" >&2; exit 2; }
	$(TESTBED) $@ --skiff $(CARGO_TARGET_DIR)/quick/skiff \
		--e2e "$(E2E)" --images "$(IMAGES)" --out "$(or $(OUT),$(SKIFF_BUILD_DIR)/conformance)" $(ARGS)

simulate: rocksdb ## Runs new seeds of simulated members for MINUTES (10).
	CARGO_PROFILE_RELEASE_LTO=off SKIFF_SIM_MINUTES=$(or $(MINUTES),10) cargo test $(CARGO_FLAGS) --release -p skiff-raft --test simulation -- \
		--ignored --nocapture soak

fuzz: ## Fuzzes the decoders; ARGS="yaml 60" picks a target and its CPU-seconds.
	scripts/fuzz.sh $(ARGS)

bench-node: $(BENCH_BUILD) runtime ## Measures the node; ARGS="--kubelet PATH" sets upstream's beside it.
	$(TESTBED) $@ --skiff $(BENCH_BINARY) $(ARGS)

bench-network: $(BENCH_BUILD) runtime ## Measures the service proxy and DNS beside upstream's kube-proxy and CoreDNS.
	proxy=$$(scripts/need.sh kubernetes kube-proxy) && coredns=$$(scripts/need.sh coredns coredns) && \
		$(TESTBED) $@ --skiff $(BENCH_BINARY) --kube-proxy "$$proxy" --coredns "$$coredns" $(ARGS)

bench-addons: $(BENCH_BUILD) runtime ## Measures first start to Ingress answering, and claim to Running.
	$(TESTBED) $@ --skiff $(BENCH_BINARY) $(ARGS)

.PHONY: bench-history
bench-history: $(if $(BINARY),rocksdb,build) ## Measures reading one namespace out of a snapshot of 100,000 objects.
	BINARY="$$(realpath $(BENCH_BINARY))" cargo bench $(CARGO_FLAGS) -p skiff-history --bench snapshot_get

.PHONY: bench-flash
bench-flash: $(BENCH_BUILD) runtime ## Measures what an idle one-node cluster writes to its disk, for an hour.
	$(TESTBED) $@ --skiff $(BENCH_BINARY) $(ARGS)

bench-overload: $(BENCH_BUILD) runtime ## Measures /livez, a lease and the leader during floods of large requests.
	$(TESTBED) $@ --skiff $(BENCH_BINARY) $(ARGS)

bench-nested: $(BENCH_BUILD) runtime ## Measures how fast clusters within a cluster start, and what 20 idle ones take.
	$(TESTBED) $@ --skiff $(BENCH_BINARY) $(ARGS)

bench-cluster: $(BENCH_BUILD) runtime ## Measures the control plane beside upstream's, and an idle one-node cluster.
	$(TESTBED) $@ --skiff $(BENCH_BINARY) $(ARGS)

.PHONY: bench-scale
bench-scale: $(BENCH_BUILD) runtime ## Measures three servers under 100, 1,000 and 5,000 fake nodes.
	$(TESTBED) $@ --skiff $(BENCH_BINARY) $(ARGS)

bench-failover: $(BENCH_BUILD) runtime ## Measures the outage after each failure of one of three servers.
	$(WITH_ROCKSDB) scripts/quick.sh jepsen-tests $(CARGO_FLAGS)
	$(CARGO_TARGET_DIR)/quick/jepsen-tests $@ --binary $(BENCH_BINARY) $(ARGS)

bench-churn: $(BENCH_BUILD) runtime ## Churns 20 pods on a node of 512 MiB for an hour; ARGS="--duration 5m" for less.
	$(TESTBED) $@ --skiff $(BENCH_BINARY) $(ARGS)

verify: deps-test ## Checks format, lints and docs; changes nothing.
	scripts/ruff.sh
	scripts/ansible.sh lint
	cargo fmt --all --check
	$(WITH_ROCKSDB) cargo clippy $(CARGO_FLAGS) --workspace --all-targets -- -D warnings
	RUSTDOCFLAGS="-D warnings" $(WITH_ROCKSDB) cargo doc $(CARGO_FLAGS) --workspace --no-deps

fix: deps ## Formats, and applies what clippy can apply.
	$(WITH_ROCKSDB) cargo clippy $(CARGO_FLAGS) --workspace --all-targets --fix --allow-dirty --allow-staged
	cargo fmt --all

rocksdb: deps ## Compiles RocksDB, once for every profile and checkout.
	@scripts/rocksdb.sh

deps: ## Installs what the build needs, or says what to install.
	@scripts/deps.sh build

runtime: ## Gets containerd, runc, the CNI plugins and kubectl: <build folder>/runtime/bin.
	-@scripts/runtime.sh

mysql: ## Gets a MySQL server for the tests, where one can be had.
	-@scripts/need.sh mysql mysqld

deps-test: ## Installs what the tests need, or says what to install.
	@scripts/deps.sh test test test-all

env: ## Prints what to export so that plain cargo shares make's build: eval "$(make -s env)"
	@$(WITH_ROCKSDB) --print
