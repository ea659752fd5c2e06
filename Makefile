# The two commands of the README are `make demo` and `make test`.

CARGO ?= cargo
ARGS ?=
PREFIX ?= $(HOME)/.local
# The build of `make install`, `make client` and `make client-macos`: release or quick.
PROFILE = release

# With an explicit target, RUSTFLAGS do not apply to build scripts and procedural macros, which can't be static.
TARGET := $(shell rustc -vV 2>/dev/null | sed -n 's/^host: //p')
STATIC = -C target-feature=+crt-static

# Packed relocations save each process a megabyte. A C library before 2.36 would not apply them.
PACKED = $(shell { echo glibc 2.36; getconf GNU_LIBC_VERSION || echo; } | sort -VC && echo -C link-arg=-Wl,-z,pack-relative-relocs)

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

.PHONY: demo quick test test-system test-containerd test-faults test-all test-ci test-one tools lint static short planted faults simulation jepsen \
	soak measure bench scale profiling build release client client-macos install fmt image compat cgroup1 cgroup2 dist dist-check test-guide screenshots

## A cluster that outlives its leader and a container; ARGS=--once to end by itself.
demo: quick
	target/quick/quorate demo $(ARGS)

## target/quick/quorate: static and not optimised, for a first try.
quick:
	$(DEBUG_CARGO) CARGO_PROFILE_DEV_INCREMENTAL=false CARGO_PROFILE_DEV_DEBUG_ASSERTIONS=false CARGO_PROFILE_DEV_OVERFLOW_CHECKS=false \
		$(CARGO) build $(DEBUG_FLAGS) --package quorate --bin quorate $(EMBED)
	@mkdir -p target/quick
	strip -o target/quick/quorate target/$(TARGET)/debug/quorate

## The tests that need only the build tools and python3. In each tier, ARGS='TEXT...' selects tests by a part of their name.
test: TEST_PACKAGES = --workspace --exclude quorate-bench
test: static
	@$(TIERS) test --only $(ARGS)

## The tests that need Docker, root, Redis, NATS, a browser or an SDK. Run `make tools` first.
test-system: static
	@$(TIERS) test-system --only $(ARGS)

## The Docker tests of `make test-system`, on a private engine with the containerd image store. It needs root and `make tools`.
## The engine's network has no route to PyPI, so the tests that install packages with uv are left out.
test-containerd: static
	@.ci/prepare containerd
	@.ci/with-containerd-store $(TIERS) test-system --needing Docker --without uv --only $(ARGS)

## Failpoints, floods, the simulation, the quick fault sets and the planted bugs. It needs root and `make tools`.
test-faults: static
	@$(TIERS) test-faults --only $(ARGS)

## The lints and all three tiers.
test-all: lint
	@$(MAKE) --no-print-directory static
	@$(TIERS) test test-system test-faults $(CGROUP1)

## `make test`, and the part of the other tiers that .ci/sample.txt lists.
test-ci: static
	@$(TIERS) test test-system test-faults $(CGROUP1) --sample

## NAME=FUNCTION builds and runs one test of any tier, and nothing else.
test-one:
	@$(TIERS) --one '$(NAME)'

## Installs what `make lint` and the other tiers need; ARGS=lint, bench or cgroup2 for one of those targets. No other target installs system packages.
tools:
	.ci/prepare --system $(or $(ARGS),test)

## Formatting, licences, and the linters and type checkers of Rust, Python and JavaScript. Run `make tools` first.
lint:
	$(CARGO) fmt --all --check
	.ci/deny
	.ci/lint-python
	.ci/lint-js
	$(TEST_CARGO) clippy $(TEST_FLAGS) --workspace --all-targets -- -D warnings
	$(TEST_CARGO) clippy $(TEST_FLAGS) $(SIMULATION) -- -D warnings

## The test programs, and target/static/quorate, which tests copy into containers.
static:
	@.ci/prepare compiler
	$(TEST_CARGO) build $(TEST_FLAGS) $(TEST_PACKAGES) $(TARGETS)
	@mkdir -p target/static
	strip -o target/static/quorate target/$(TARGET)/debug/quorate

## A few fault sets with every workload, against managers built as the tests are.
short: static
	target/$(TARGET)/debug/jepsen matrix --quick --store target/jepsen $(ARGS)
	@grep -qF ', 0 left out;' target/jepsen/matrix.md || { echo "fault sets were left out: run \`make tools\`, and this as root" >&2; exit 1; }

## Checks that tests catch each planted bug; ARGS='BUG...' for some of them.
planted: static
	.ci/planted $(ARGS)

faults: test-faults

## The released versions against this one: Rust API, old clients and a rolling upgrade. It needs the git history.
compat: quick
	python3 tests/compat/releases/run.py --binary target/quick/quorate $(ARGS)

## Limits under control groups v1. It needs root, and a kernel that has them mounted.
cgroup1: static
	@$(TIERS) cgroup1

## Limits under control groups v2, in QEMU with Debian's kernel. It needs x86-64.
cgroup2: static
	@.ci/prepare cgroup2
	tests/cgroup2/run target/static/quorate

## Consensus and the control loops on a simulated clock, network and disk; SEEDS=3000 for more, SEED=17 for one. It has an
## optimised build of its own, without the API, TLS, sled and real runners.
simulation:
	$(SIMULATE)

## What depends on the machine: how soon things are noticed, what streams cost. Leave it alone meanwhile; ROUNDS=5 for more.
measure: static
	.ci/measure $(ROUNDS)

## Quorate and etcd, measured in turn on this machine; ARGS=hub measures messages beside JetStream, ARGS=keys keys, timers and sleep, ARGS=gateway the gateway beside nginx, ARGS=nomad deploys beside Nomad, ARGS=files saves beside Litestream and restic, ARGS=outages what callers see in an outage, and ARGS='hub --help' says more.
bench:
	@.ci/prepare bench
	$(CARGO) build --release --locked --package quorate --package quorate-bench --bins
	target/release/quorate-bench $(ARGS)

## What 5,000 runner sessions cost three managers, and how long changes and the dashboard take then; ARGS=--help says more.
scale:
	@.ci/prepare browser
	$(CARGO) build --release --locked --package quorate --package quorate-bench --bins
	target/release/quorate-bench scale $(ARGS)

## docs/images/dashboard.png, and every view of the dashboard in both themes in target/screenshots.
screenshots: quick
	@.ci/prepare browser
	QUORATE_PROGRAM=$(CURDIR)/target/quick/quorate tests/dashboard/run screenshots.py $(ARGS)

## Every fault set with every workload against real managers, and a table. Linux, best as root: see jepsen/README.md.
jepsen: build static
	$(CARGO) build --release --locked --package jepsen
	target/release/jepsen matrix --static-binary target/static/quorate $(ARGS)

## The matrix and a thousand other simulations, again and again, until something does not hold or it is stopped.
soak: build static
	$(CARGO) build --release --locked --package jepsen
	@from=$${FROM:-10000}; while target/release/jepsen matrix --static-binary target/static/quorate $(ARGS) && \
		$(MAKE) --no-print-directory simulation SEEDS=1000 FROM=$$from ARGS=seeds; do \
		from=$$((from + 1000)); \
	done; exit 1

## target/profiling/quorate and quorate-bench: optimised, with line tables and without LTO. For tuning, not for published figures.
profiling:
	$(CARGO) build --profile profiling --locked --package quorate --package quorate-bench --bins

build:
	$(CARGO) build --release --locked

fmt:
	$(CARGO) fmt --all

## dist/quorate: static, so that it runs in any container, and stripped. The one with symbols stays below target/.
release:
	RUSTFLAGS="$(STATIC) -C symbol-mangling-version=v0" \
		$(CARGO) rustc --release --locked --bin quorate --target $(TARGET) -- \
		-C link-arg=-Wl,-T,$(CURDIR)/config/release.ld $(PACKED)
	mkdir -p dist
	install -s -m 755 target/$(TARGET)/release/quorate dist/

## dist/client/quorate: only the client's commands, for this machine. It needs nothing of Linux.
client:
	$(CARGO) build --profile $(PROFILE) --locked --package quorate-cli --bin quorate-cli
	mkdir -p dist/client
	install -m 755 target/$(PROFILE)/quorate-cli dist/client/quorate

## dist/macos-arm64/quorate: the same for a Mac with Apple silicon, linked on Linux. It installs its own Rust and Zig in target/macos.
client-macos:
	@.ci/prepare macos
	PATH="$(CURDIR)/target/macos/bin:$(CURDIR)/target/zigbuild/bin:$$PATH" cargo-zigbuild build --profile $(PROFILE) --locked \
		--target aarch64-apple-darwin --target-dir target/client-macos --package quorate-cli --bin quorate-cli
	install -D -m 755 target/client-macos/aarch64-apple-darwin/$(PROFILE)/quorate-cli dist/macos-arm64/quorate

## Installs ~/.local/bin/quorate; PREFIX=/usr/local for another place, PROFILE=quick for the build of `make demo`.
install: $(PROFILE)
	install -D -m 755 $(if $(filter quick,$(PROFILE)),target/quick,dist)/quorate $(DESTDIR)$(PREFIX)/bin/quorate

## The files of a release page, in dist/: tarball, .deb, Python wheel and sdist, checksums.
dist: release
	config/packaging/build dist/quorate

## Installs the .deb and the wheel in a clean container and runs an agent from them; ARGS=IMAGE for another image.
dist-check: dist
	config/packaging/check $(ARGS)

## Follows docs/install.md on machines with systemd, from the .deb to a restore. It needs root, `make tools`, dpkg and debootstrap.
test-guide: static
	tests/setup/run -m unittest --verbose test_guide

## The image quorate:latest: the release, and this machine's root certificates.
image: release
	cp config/docker/Dockerfile dist/
	install -D -m 644 /etc/ssl/certs/ca-certificates.crt dist/roots/etc/ssl/certs/ca-certificates.crt
	docker build --tag quorate:latest dist
