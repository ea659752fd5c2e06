# The two commands of the README are `make demo` and `make test`.

CARGO ?= cargo
ARGS ?=
PREFIX ?= $(HOME)/.local
# The build that `make install` installs: release or quick.
PROFILE = release

# With an explicit target, RUSTFLAGS do not apply to build scripts and procedural macros, which can't be static.
TARGET := $(shell rustc -vV 2>/dev/null | sed -n 's/^host: //p')
STATIC = -C target-feature=+crt-static

# Packed relocations save each process a megabyte. A C library before 2.36 would not apply them.
PACKED = $(shell { echo glibc 2.36; getconf GNU_LIBC_VERSION || echo; } | sort -VC && echo -C link-arg=-Wl,-z,pack-relative-relocs)

# All parts of `make test` share one build: the whole workspace, with the fault injection features. It is static because tests
# copy the binary into containers, and has a fixed address because they start thousands of processes.
# CARGO_INCREMENTAL=1 makes the first build slower and the following ones faster.
CARGO_INCREMENTAL ?= 0
export TEST_CARGO = env -u MAKEFLAGS -u MFLAGS CARGO_INCREMENTAL=$(CARGO_INCREMENTAL) CARGO_PROFILE_DEV_DEBUG=false \
	RUSTFLAGS='$(STATIC) -C relocation-model=static' $(CARGO)
export TEST_FLAGS = --workspace --locked --target $(TARGET) --features quorate/failpoints,quorate/planted,quorate/fuzzing

SIMULATION_CARGO = env -u MAKEFLAGS -u MFLAGS RUSTFLAGS='--cfg tokio_unstable' nice -n 10 $(CARGO)
SIMULATION_FLAGS = --profile simulation --package quorate --no-default-features --features simulation --test simulation --locked
SIMULATE = SEEDS=$(SEEDS) FROM=$(FROM) SEED=$(SEED) TICKS=$(TICKS) $(SIMULATION_CARGO) test $(SIMULATION_FLAGS) -- --nocapture $(ARGS)

.PHONY: demo quick test lint inspected real simulated static short planted faults simulation jepsen soak measure bench scale \
	build release install fmt image compat cgroup2 dist dist-check screenshots

## A cluster that outlives its leader and a container; ARGS=--once to end by itself.
demo: quick
	target/quick/quorate demo $(ARGS)

## target/quick/quorate: static and not optimised, for a first try.
quick:
	$(CARGO) rustc --profile quick --locked --bin quorate -- $(STATIC)

## Everything that has to hold; nothing is skipped where CI is set.
test:
	@.ci/prepare compiler
	$(CARGO) fmt --all --check
	$(MAKE) --jobs 2 inspected lint
	$(MAKE) static
	@# The simulation has a clock of its own, and so it takes what the others leave of the processors.
	$(MAKE) --jobs 2 --keep-going real simulated

## Clippy, on all Rust code.
lint:
	$(TEST_CARGO) clippy $(TEST_FLAGS) --all-targets -- -D warnings
	$(SIMULATION_CARGO) clippy $(SIMULATION_FLAGS) -- -D warnings

# The tools of the tests, the licences, and the Python and JavaScript lints. They mostly download, and so they run beside clippy.
inspected:
	@.ci/prepare test
	.ci/deny
	.ci/lint-python
	.ci/lint-js

# What runs in real time. The tests that catch planted bugs have just passed without them.
real: static
	@# Tests wait a lot, so two run on each processor. That nearly saturates it, and each further test adds the load of its cluster.
	@if $(CARGO) nextest --version >/dev/null 2>&1; then \
		echo "$(CARGO) nextest run"; \
		NEXTEST_TEST_THREADS=$${NEXTEST_TEST_THREADS:-$$(($$(nproc) * 2))} \
			$(TEST_CARGO) nextest run $(TEST_FLAGS) --no-fail-fast $(ARGS); \
	else \
		echo "$(CARGO) test (cargo-nextest, which is not installed, gives tests that measure the machine for themselves)"; \
		$(TEST_CARGO) test $(TEST_FLAGS) --no-fail-fast $(ARGS); \
	fi
	CATCHERS_PASS=$(if $(ARGS),,yes) .ci/planted --sample

# The simulation, with its output in one piece.
simulated:
	@mkdir -p target
	@$(SIMULATE) >target/simulation.log 2>&1; status=$$?; cat target/simulation.log; exit $$status

## The programs as the tests have them, and the one that tests bring into containers.
static:
	$(TEST_CARGO) build $(TEST_FLAGS) --bins --tests
	mkdir -p target/static
	strip -o target/static/quorate target/$(TARGET)/debug/quorate

## A few fault sets with every workload, against managers built as the tests are.
short: static
	target/$(TARGET)/debug/jepsen matrix --quick --store target/jepsen

## Checks that tests catch each planted bug; ARGS='BUG...' for some of them.
planted: static
	.ci/planted $(ARGS)

## Crashes between any two steps, and all planted bugs.
faults: static
	$(TEST_CARGO) test $(TEST_FLAGS) --no-fail-fast --test cluster -- failpoints:: planted::
	$(TEST_CARGO) test $(TEST_FLAGS) --test fuzzed
	.ci/planted

## The released versions against this one: Rust API, old clients and a rolling upgrade. It needs the git history.
compat: quick
	python3 tests/compat/releases/run.py --binary target/quick/quorate $(ARGS)

## Limits under control groups v2, in QEMU with Debian's kernel. It needs x86-64.
cgroup2: static
	@.ci/prepare cgroup2
	tests/cgroup2/run target/static/quorate

## The whole cluster on a simulated clock, network and disk; SEEDS=3000 for more, SEED=17 for one. It is optimised,
## and so it is built without what it does not run.
simulation:
	$(SIMULATE)

## What depends on the machine: how soon things are noticed, what streams cost. Leave it alone meanwhile; ROUNDS=5 for more.
measure:
	@.ci/prepare compiler
	@.ci/prepare test
	.ci/measure $(ROUNDS)

## Quorate and etcd, measured in turn on this machine; ARGS=hub measures messages beside JetStream, ARGS=keys keys, timers and sleep, ARGS=gateway the gateway beside nginx, ARGS=nomad deploys beside Nomad, and ARGS='hub --help' says more.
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

## Installs ~/.local/bin/quorate; PREFIX=/usr/local for another place, PROFILE=quick for the build of `make demo`.
install: $(PROFILE)
	install -D -m 755 $(if $(filter quick,$(PROFILE)),target/quick,dist)/quorate $(DESTDIR)$(PREFIX)/bin/quorate

## The files of a release page, in dist/: tarball, .deb, Python wheel and sdist, checksums.
dist: release
	config/packaging/build dist/quorate

## Installs the .deb and the wheel in a clean container and runs an agent from them; ARGS=IMAGE for another image.
dist-check: dist
	config/packaging/check $(ARGS)

## The image quorate:latest, of the release and nothing else.
image: release
	cp config/docker/Dockerfile dist/
	docker build --tag quorate:latest dist
