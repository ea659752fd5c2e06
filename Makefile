# `make help` lists the targets. It prints the `##` line above each one, under the `##@` headings.

CARGO ?= cargo
ARGS ?=
PREFIX ?= $(HOME)/.local
# The build of `make install`, `make client` and `make client-macos`: release or quick.
PROFILE = release

# With an explicit target, RUSTFLAGS do not apply to build scripts and procedural macros, which can't be static.
TARGET := $(shell rustc -vV 2>/dev/null | sed -n 's/^host: //p')
STATIC = -C target-feature=+crt-static

# The demo and all tiers of tests share one build of the dependencies: see tests/shared_build/Cargo.toml. It is static because
# the binary is copied into containers, and has a fixed address because tests start thousands of processes.
DEBUG_CARGO = env -u MAKEFLAGS -u MFLAGS -u CARGO_INCREMENTAL RUSTFLAGS='$(STATIC) -C relocation-model=static' \
	CARGO_PROFILE_DEV_DEBUG=false
DEBUG_FLAGS = --locked --target $(TARGET) --package quorate-shared-build
# With debug assertions, rust-embed reads the dashboard and the messages of age from the source tree at run time.
EMBED = $(foreach crate,rust-embed age,--config profile.dev.package.$(crate).debug-assertions=false)

# Tests build Quorate's own crates with assertions and the fault injection features.
# An incremental build is slower the first time, which is the only time in CI.
CARGO_INCREMENTAL ?= $(if $(CI),0,1)
export TEST_CARGO = $(DEBUG_CARGO) CARGO_PROFILE_DEV_INCREMENTAL=$(if $(filter 0,$(CARGO_INCREMENTAL)),false,true) $(CARGO)
export TEST_FLAGS = $(DEBUG_FLAGS) --features quorate/failpoints,quorate/planted,quorate/fuzzing
export TEST_PACKAGES = --workspace
TARGETS = --bins --tests
# Few kernels still mount control groups v1. Elsewhere that test is reported as left out.
CGROUP1 = $(shell test -w /sys/fs/cgroup/pids && echo cgroup1)
TIERS = python3 -B .ci/tiers.py

SIMULATION_CARGO = env -u MAKEFLAGS -u MFLAGS -u CARGO_INCREMENTAL RUSTFLAGS='--cfg tokio_unstable' $(CARGO)
SIMULATION = --package quorate-simulation --features quorate-simulation/simulation --test simulation
SIMULATE = SEEDS=$(SEEDS) FROM=$(FROM) SEED=$(SEED) TICKS=$(TICKS) $(SIMULATION_CARGO) test --locked --profile simulation $(SIMULATION) \
	-- --nocapture $(ARGS)

.PHONY: demo help quick test test-system test-containerd test-faults test-all test-ci test-one tools lint static faults short planted simulation jepsen \
	soak measure bench scale profiling build release client client-macos install fmt image compat cgroup1 cgroup2 dist dist-check test-guide screenshots

##@ Try it

## Run a cluster that outlives its leader and a container (the default)
# ARGS=--once makes it exit by itself.
demo: quick
	target/quick/quorate demo $(ARGS)

## List the targets
help:
	@awk -F: '/^##@ / { printf "%s%s\n", gap, substr($$0, 5); gap = "\n" } \
		/^## / { summary = substr($$0, 4) } \
		/^[a-z][a-z0-9-]*:/ && summary { printf "  %-16s %s\n", $$1, summary; summary = "" }' Makefile

## Build target/quick/quorate: static and not optimised
quick:
	$(DEBUG_CARGO) CARGO_PROFILE_DEV_INCREMENTAL=false CARGO_PROFILE_DEV_DEBUG_ASSERTIONS=false CARGO_PROFILE_DEV_OVERFLOW_CHECKS=false \
		$(CARGO) build $(DEBUG_FLAGS) --package quorate --bin quorate $(EMBED)
	@mkdir -p target/quick
	strip -o target/quick/quorate target/$(TARGET)/debug/quorate

##@ Test

## Run the tests that need only the build tools and python3
# In each tier, ARGS='TEXT...' selects tests by a part of their name.
test: TEST_PACKAGES = --workspace --exclude quorate-bench
test: static
	@$(TIERS) test --only $(ARGS)

## Run the tests that need Docker, root, servers, a browser or an SDK
# Run `make tools` first.
test-system: static
	@$(TIERS) test-system --only $(ARGS)

## Run the Docker tests on the containerd image store
# It needs root and `make tools`, and starts a private engine. That engine's network has no route to PyPI, so the tests that
# install packages with uv are left out.
test-containerd: static
	@.ci/prepare containerd
	@.ci/with-containerd-store $(TIERS) test-system --needing Docker --without uv --only $(ARGS)

## Run failpoints, floods, the simulation, fault sets and planted bugs
# It needs root and `make tools`.
test-faults: static
	@$(TIERS) test-faults --only $(ARGS)

## Run the lints and all three tiers
test-all: lint
	@$(MAKE) --no-print-directory static
	@$(TIERS) test test-system test-faults $(CGROUP1)

## Run `make test`, and the other tests that .ci/sample.txt lists
test-ci: static
	@$(TIERS) test test-system test-faults $(CGROUP1) --sample

## Build and run one test of any tier: NAME=FUNCTION
test-one:
	@$(TIERS) --one '$(NAME)'

## Install what the lints and the other tiers need
# ARGS=lint, bench or cgroup2 installs the tools of that target. No other target installs system packages.
tools:
	.ci/prepare --system $(or $(ARGS),test)

## Check formatting, licences, lints and types
# Run `make tools` first.
lint:
	$(CARGO) fmt --all --check
	.ci/deny
	.ci/lint-python
	.ci/lint-js
	$(TEST_CARGO) clippy $(TEST_FLAGS) --workspace --all-targets -- -D warnings
	$(TEST_CARGO) clippy $(TEST_FLAGS) $(SIMULATION) -- -D warnings

## Format the Rust code
fmt:
	$(CARGO) fmt --all

## Build the test programs and target/static/quorate
# Tests copy that binary into containers.
static:
	@.ci/prepare compiler
	$(TEST_CARGO) build $(TEST_FLAGS) $(TEST_PACKAGES) $(TARGETS)
	@mkdir -p target/static
	strip -o target/static/quorate target/$(TARGET)/debug/quorate

## Partition and kill managers under load for a minute, and check the history
faults: static
	target/$(TARGET)/debug/jepsen run --workload register --nemesis partition,kill --time 45 --rate 200 --store target/jepsen $(ARGS)

## Run a few fault sets with every workload, on the test build
short: static
	target/$(TARGET)/debug/jepsen matrix --quick --store target/jepsen $(ARGS)
	@grep -qF ', 0 left out;' target/jepsen/matrix.md || { echo "fault sets were left out: run \`make tools\`, and this as root" >&2; exit 1; }

## Check that the tests catch each planted bug
# ARGS='BUG...' selects some of them.
planted: static
	.ci/planted $(ARGS)

## Check the clients, data and upgrades of earlier releases
# It needs the git history.
compat: quick
	python3 tests/compat/releases/run.py --binary target/quick/quorate $(ARGS)

## Test limits under control groups v1
# It needs root, and a kernel that has them mounted.
cgroup1: static
	@$(TIERS) cgroup1

## Test limits under control groups v2, in QEMU
# It boots Debian's kernel, and needs x86-64.
cgroup2: static
	@.ci/prepare cgroup2
	tests/cgroup2/run target/static/quorate

## Simulate consensus and the control loops: SEEDS=3000 or SEED=17
# The clock, the network and the disk are simulated. It has an optimised build of its own, without the API, TLS, sled and real runners.
simulation:
	$(SIMULATE)

##@ Measure and stress

## Run the tests that report times, alone on the machine
# ROUNDS=5 repeats them more often.
measure: static
	.ci/measure $(ROUNDS)

## Run the benchmarks: ARGS=--help lists them
# Without ARGS, it measures Quorate and etcd in turn. See docs/contributing/benchmarks.md for the others.
bench:
	@.ci/prepare bench
	$(CARGO) build --release --locked --package quorate --package quorate-bench --bins
	target/release/quorate-bench $(ARGS)

## Measure three managers with 5,000 runner sessions
# ARGS=--help lists the options.
scale:
	@.ci/prepare browser
	$(CARGO) build --release --locked --package quorate --package quorate-bench --bins
	target/release/quorate-bench scale $(ARGS)

## Take pictures of the dashboard
# It writes docs/images/dashboard.png, and every view in both themes to target/screenshots.
screenshots: quick
	@.ci/prepare browser
	QUORATE_PROGRAM=$(CURDIR)/target/quick/quorate tests/python/run dashboard.screenshots $(ARGS)

## Run every fault set with every workload, on the release build
# It needs Linux, and root for some faults: see jepsen/README.md.
jepsen: build static
	$(CARGO) build --release --locked --package jepsen
	target/release/jepsen matrix --static-binary target/static/quorate $(ARGS)

## Repeat the fault sets and new simulation seeds until one fails
soak: build static
	$(CARGO) build --release --locked --package jepsen
	@from=$${FROM:-10000}; while target/release/jepsen matrix --static-binary target/static/quorate $(ARGS) && \
		$(MAKE) --no-print-directory simulation SEEDS=1000 FROM=$$from ARGS=seeds; do \
		from=$$((from + 1000)); \
	done; exit 1

## Build target/profiling/quorate and quorate-bench for a profiler
# They are optimised, with line tables and without LTO. Use them for tuning, not for published figures.
profiling:
	$(CARGO) build --profile profiling --locked --package quorate --package quorate-bench --bins

##@ Build and release

## Build target/release/quorate, linked dynamically
build:
	$(CARGO) build --release --locked

## Build dist/quorate: optimised, static and stripped
# It is static so that it runs in any container. The binary with symbols stays below target/.
release:
	RUSTFLAGS="$(STATIC) -C symbol-mangling-version=v0" \
		$(CARGO) rustc --release --locked --bin quorate --target $(TARGET) -- \
		-C link-arg=-Wl,-T,$(CURDIR)/config/release.ld
	mkdir -p dist
	install -s -m 755 target/$(TARGET)/release/quorate dist/

## Build dist/client/quorate, with only the client's commands
# It is for this machine, and does not depend on Linux.
client:
	$(CARGO) build --profile $(PROFILE) --locked --package quorate-cli --bin quorate-cli
	mkdir -p dist/client
	install -m 755 target/$(PROFILE)/quorate-cli dist/client/quorate

## Build that client for a Mac with Apple silicon, on Linux
# It writes dist/macos-arm64/quorate, adds that target to Rust, and installs Zig in target/macos.
client-macos:
	@.ci/prepare macos
	PATH="$(CURDIR)/target/macos/bin:$(CURDIR)/target/zigbuild/bin:$$PATH" cargo-zigbuild build --profile $(PROFILE) --locked \
		--target aarch64-apple-darwin --target-dir target/client-macos --package quorate-cli --bin quorate-cli
	install -D -m 755 target/client-macos/aarch64-apple-darwin/$(PROFILE)/quorate-cli dist/macos-arm64/quorate

## Install ~/.local/bin/quorate: PREFIX=/usr/local, PROFILE=quick
# PROFILE=quick installs the build of `make demo`.
install: $(PROFILE)
	install -D -m 755 $(if $(filter quick,$(PROFILE)),target/quick,dist)/quorate $(DESTDIR)$(PREFIX)/bin/quorate

## Build the tarball, .deb, wheel, sdist and checksums in dist/
dist: release
	config/packaging/build dist/quorate

## Run an agent from the .deb and the wheel in a clean container
# ARGS=IMAGE selects another image.
dist-check: dist
	config/packaging/check $(ARGS)

## Follow docs/install.md on machines with systemd
# It goes from the .deb to a restore, and needs root, `make tools`, dpkg and debootstrap.
test-guide: static
	tests/python/run setup.test_guide

## Build the container image quorate:latest
# It has the release, and this machine's root certificates.
image: release
	cp config/docker/Dockerfile dist/
	install -D -m 644 /etc/ssl/certs/ca-certificates.crt dist/roots/etc/ssl/certs/ca-certificates.crt
	docker build --tag quorate:latest dist
