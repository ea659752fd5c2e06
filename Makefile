# The two commands of the README are `make demo` and `make test`.

CARGO ?= cargo
ARGS ?=
PREFIX ?= $(HOME)/.local

# What is built static is built for this machine by name, so that build scripts and procedural macros,
# which can't be static, are left as they are.
TARGET := $(shell rustc -vV 2>/dev/null | sed -n 's/^host: //p')

# Packed relocations save each process a megabyte. A C library before 2.36 would not apply them.
PACKED = $(shell { echo glibc 2.36; getconf GNU_LIBC_VERSION || echo; } | sort -VC && echo -C link-arg=-Wl,-z,pack-relative-relocs)

SIMULATE = RUSTFLAGS="--cfg tokio_unstable" RUSTC_WORKSPACE_WRAPPER=$(CURDIR)/.ci/lint \
	SEEDS=$(SEEDS) FROM=$(FROM) SEED=$(SEED) TICKS=$(TICKS) \
	nice -n 5 $(CARGO) test --profile simulation --package quorate --no-default-features --features simulation \
	--test simulation --locked -- --nocapture $(ARGS)

.PHONY: demo test inspected real simulated static short planted faults simulation jepsen soak measure bench scale build release install fmt image

## A cluster that outlives its leader and a container; ARGS=--once to end by itself.
demo: release
	dist/quorate demo $(ARGS)

## Everything that has to hold; nothing is skipped where CI is set.
test:
	@.ci/prepare compiler
	$(CARGO) fmt --all --check
	@# The simulation has a clock of its own, and so it takes what the others leave of the processors.
	$(MAKE) --jobs 3 --keep-going real simulated

# The tools of the tests, and the licences. They keep one processor busy at most, and so they go beside the build.
inspected:
	@.ci/prepare test
	.ci/deny

# What runs in real time. The tests that catch planted bugs have just passed without them.
real: inspected static
	@# Tests wait a lot: there are more of them than processors.
	@if $(CARGO) nextest --version >/dev/null 2>&1; then \
		echo "$(CARGO) nextest run"; \
		NEXTEST_TEST_THREADS=$${NEXTEST_TEST_THREADS:-$$(($$(nproc) * 5 / 2))} \
			.ci/cargo nextest run --no-fail-fast $(ARGS); \
	else \
		echo "$(CARGO) test (cargo-nextest, which is not installed, gives tests that measure the machine for themselves)"; \
		.ci/cargo test --no-fail-fast $(ARGS); \
	fi
	$(MAKE) planted CATCHERS_PASS=$(if $(ARGS),,yes)

# The simulation, with its output in one piece. Its compilers are not held to the jobs of `make test`.
simulated:
	@mkdir -p target
	@MAKEFLAGS= MFLAGS= $(SIMULATE) >target/simulation.log 2>&1; status=$$?; cat target/simulation.log; exit $$status

## The programs as the tests have them, and the one that tests bring into containers.
static:
	.ci/cargo build --bins --tests
	mkdir -p target/static
	strip -o target/static/quorate target/$(TARGET)/debug/quorate

## A few fault sets with every workload, against managers built as the tests are.
short:
	.ci/cargo build --bins --tests
	target/$(TARGET)/debug/jepsen matrix --quick --store target/jepsen

## The same runs, and beside them bugs that are planted to see that they are caught.
planted:
	.ci/cargo build --bins --tests
	.ci/planted --matrix

## Crashes between any two steps, and bugs planted to see that they are caught.
faults:
	.ci/cargo test --no-fail-fast --test cluster -- failpoints:: planted::
	.ci/cargo test --test fuzzed
	.ci/planted

## The whole cluster on a simulated clock, network and disk; SEEDS=3000 for more, SEED=17 for one. It is optimised,
## and so it is built without what it does not run.
simulation:
	$(SIMULATE)

## What depends on the machine: how soon things are noticed, what streams cost. Leave it alone meanwhile; ROUNDS=5 for more.
measure:
	@.ci/prepare compiler
	@.ci/prepare test
	.ci/measure $(ROUNDS)

## Quorate and etcd, measured in turn on this machine; ARGS=hub measures messages beside JetStream, and ARGS='hub --help' says more.
bench:
	@.ci/prepare bench
	$(CARGO) build --release --locked --package quorate --package quorate-bench --bins
	target/release/quorate-bench $(ARGS)

## What 5,000 runner sessions cost three managers, and how long changes take then; ARGS=--help says more.
scale:
	$(CARGO) build --release --locked --package quorate --package quorate-bench --bins
	target/release/quorate-bench scale $(ARGS)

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
	RUSTFLAGS="-C target-feature=+crt-static -C symbol-mangling-version=v0" \
		$(CARGO) rustc --release --locked --bin quorate --target $(TARGET) -- \
		-C link-arg=-Wl,-T,$(CURDIR)/config/release.ld $(PACKED)
	mkdir -p dist
	install -s -m 755 target/$(TARGET)/release/quorate dist/

## The release as ~/.local/bin/quorate; PREFIX=/usr/local for another place.
install: release
	install -D -m 755 dist/quorate $(DESTDIR)$(PREFIX)/bin/quorate

## The image quorate:latest, of the release and nothing else.
image: release
	cp config/docker/Dockerfile dist/
	docker build --tag quorate:latest dist
