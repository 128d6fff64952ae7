# What one types. Each goal first sees to what it needs (scripts/setup), which does nothing where all is there.

# Where rustup puts cargo; the calling shell may not know it yet.
export PATH := $(HOME)/.cargo/bin:$(PATH)

# Links ready-built C libraries; MILLPOND_NATIVE=source compiles them.
CARGO := scripts/cargo
# Has clippy compile the workspace's crates; a lint that is broken fails the build. `cargo clippy` sets the same variables.
LINT := RUSTC_WORKSPACE_WRAPPER=clippy-driver CLIPPY_ARGS=-Dwarnings__CLIPPY_HACKERY__
# With huge pages, the compiler's allocator saves a twentieth of the time. Not for goals that run tests, which use jemalloc too.
BUILD := MALLOC_CONF=thp:always,metadata_thp:always
# Tests wait for brokers, processes and disks most of the time.
THREADS := RUST_TEST_THREADS=$${RUST_TEST_THREADS:-$$((2 * $$(nproc)))}
# Tests a package outside of the workspace, as a user's is; in the same target directory, so that RocksDB and librdkafka are there.
TEST_OUTSIDE := CARGO_TARGET_DIR="$${CARGO_TARGET_DIR:-$(CURDIR)/target}" $(CARGO) test --manifest-path

.DEFAULT_GOAL := help
# No goal is a file.
.PHONY: $(shell sed -n 's/^\([a-z-]*\):.*/\1/p' $(MAKEFILE_LIST))

help: ## this list
	@sed -n 's/^\([a-z-]*\):.*## /\1|/p' $(MAKEFILE_LIST) | while IFS='|' read -r goal what; do printf '  make %-10s %s\n' "$$goal" "$$what"; done

setup: setup-test ## install what building and testing need and this machine lacks

setup-rust:
	@scripts/setup rust

setup-build:
	@scripts/setup build

setup-test:
	@scripts/setup test

# Without RocksDB and Kafka there is no C code to compile: the first words are counted within two minutes.
# PROFILE=dev shares the dependencies of `make quick`.
demo: setup-rust ## count words, killed again and again; ARGS="--kills 3 --input FILE"
	MILLPOND_NATIVE=none $(CARGO) run --profile $(or $(PROFILE),release) -p millpond-cli --no-default-features -- demo $(ARGS)

quick: setup-rust ## format, lints, tests of log, state, engine and operators; needs only Rust
	scripts/quick

# Random tests try fewer cases than by default, so that all suites together take half an hour.
CASES := PROPTEST_CASES=$${PROPTEST_CASES:-32}

# One profile (dev) and one set of features (all) for tests, lints and docs, so that dependencies are built once. The tests are
# compiled by clippy, which saves a second pass for the lints.
test: test-suites test-docs test-outside ## all tests, those against a real Apache Kafka included

test-suites: clippy
	"$${CARGO_TARGET_DIR:-target}/debug/millpond-kafka" --fetch-only
	$(THREADS) $(CASES) $(LINT) $(CARGO) test --workspace --all-features --no-fail-fast --tests

# `--doc` ignores `doctest = false`.
test-docs: clippy
	$(THREADS) $(LINT) $(CARGO) test --workspace --exclude millpond-decoders-state --all-features --no-fail-fast --doc

test-outside: clippy
	$(MAKE) --jobs=3 --output-sync example-service example-operators example-nats example-axum

outside-build: setup-test
	for package in fault-injection/example-service examples/operators examples/nats examples/axum; do \
		$(BUILD) $(TEST_OUTSIDE) $$package/Cargo.toml --all-features --no-run || exit; done

example-service: setup-test ## the chaos suite on the service of fault-injection/example-service
	$(TEST_OUTSIDE) fault-injection/example-service/Cargo.toml --all-features

example-postgres-to-delta: setup-test ## joins a stream with a Postgres table, and writes a Delta table
	$(CARGO) run -p millpond-postgres --example postgres_to_delta

chaos-postgres-changes: setup-test ## kills a pipeline that captures a Postgres table, 300 times
	MILLPOND_KILLS=300 $(LINT) $(CARGO) test --workspace --all-features --test capture -- --nocapture after_kills

example-operators: setup-test ## the tests of examples/operators, a crate with an operator of its own
	$(TEST_OUTSIDE) examples/operators/Cargo.toml

example-nats: setup-test ## the source of examples/nats against a real NATS server: conformance, kills
	$(TEST_OUTSIDE) examples/nats/Cargo.toml

example-axum: setup-test ## the service of examples/axum, which shows the console on its own server
	$(TEST_OUTSIDE) examples/axum/Cargo.toml

# A workspace and a target directory of its own. Both goals build all members, so that DataFusion is built once.
SQL := --manifest-path crates/sql/Cargo.toml --workspace --target-dir "$${CARGO_TARGET_DIR:-$(CURDIR)/target}/sql"

sql-build: setup-build ## compile crates/sql and its tests, with the lints
	$(BUILD) $(LINT) $(CARGO) test $(SQL) --no-run

sql: setup-test ## format and tests of crates/sql and of its example for Postgres clients
	cargo fmt --manifest-path crates/sql/Cargo.toml -p millpond-sql -p state-over-postgres --check
	$(THREADS) $(LINT) $(CARGO) test $(SQL) --no-fail-fast

sql-bench: setup-build ## the time that SQL adds to a batch; builds DataFusion again, optimized
	$(CARGO) bench $(SQL) --bench group_by

wheel: setup-test ## the Python package, into target/wheels
	scripts/wheel --release

# The programs are there when `make test` has run.
python: setup-test ## format, lints and tests of the Python package, installed from a wheel; ARGS go to pytest
	$(LINT) $(CARGO) build --workspace --all-features --bin foreign_victim --bin test_server --bin millpond --example word_count
	$(LINT) scripts/test-python $(ARGS)

bench-python: wheel ## the Python package beside Bytewax, Quix Streams and PySpark; ARGS="--rounds 1 memory"
	$(LINT) $(CARGO) build --workspace --all-features --bin test_server
	$(CARGO) build --release -p millpond-benches
	target=$${CARGO_TARGET_DIR:-$(CURDIR)/target} && python3 -m venv "$$target/peers" && \
		"$$target/peers/bin/pip" install --quiet bytewax==0.21.1 quixstreams==3.28.1 pyspark==4.3.0 numpy && \
		"$$target/python/bin/pip" install --quiet --force-reinstall "$$target"/wheels/*.whl && \
		"$$target/python/bin/python" crates/python/benches/speed.py --peers "$$target/peers/bin/python" $(ARGS)

python-build: setup-test
	$(BUILD) $(LINT) scripts/test-python --build-only

examples: setup-test ## the example programs, into target/release/examples
	$(CARGO) build --release --examples --all-features

bench-graph: setup-test ## graph algorithms beside networkx
	program=$$($(CARGO) test --release -p millpond-graph --features millpond/rocksdb --test graph --no-run --message-format json-render-diagnostics | \
		grep -o '"executable":"[^"]*' | cut -d '"' -f 4) && scripts/python crates/graph/reference/speed.py "$$program"

# With the RocksDB that users get.
bench: setup-test ## a benchmark; ARGS="keyed-count --against previous.json"
	MILLPOND_NATIVE=$${MILLPOND_NATIVE:-source} $(CARGO) run --release -p millpond-benches -- $(ARGS)

bench-ml: setup-test ## machine learning beside River and Spark
	program=$$(MILLPOND_NATIVE=none $(CARGO) test --release -p millpond-ml --test ml --no-run --message-format json-render-diagnostics | \
		grep -o '"executable":"[^"]*' | cut -d '"' -f 4) && \
		for script in crates/ml/reference/speed*.py; do scripts/python --spark "$$script" "$$program" || exit; done

# The dev profile and the features of the workspace: it is there when the tests have run.
chaos: setup-test ## faults at random; KILLS=100, MINUTES=10, SEED=1, FAULT=list, VICTIM=list, ARGS="--soak-minutes 30"
	$(LINT) $(CARGO) build --workspace --all-features --bin millpond-fault-injection
	"$${CARGO_TARGET_DIR:-target}/debug/millpond-fault-injection" \
		$(if $(KILLS),--kills $(KILLS)) $(if $(MINUTES),--minutes $(MINUTES)) $(if $(SECONDS),--seconds $(SECONDS)) \
		$(if $(SEED),--seed $(SEED)) $(if $(FAULT),--fault $(FAULT)) $(if $(VICTIM),--victim $(VICTIM)) $(ARGS)

chaos-cluster: setup-test ## processes that share an application are killed, paused and replaced; ARGS="--events 100 --seed 1"
	$(LINT) $(CARGO) build --workspace --all-features --bin shared_processes
	"$${CARGO_TARGET_DIR:-target}/debug/shared_processes" $(ARGS)

chaos-tables: setup-test ## pipelines that write Delta and Iceberg tables are killed; KILLS=300, SEED=1
	MILLPOND_KILLS=$(or $(KILLS),300) $(if $(SEED),MILLPOND_SEED=$(SEED)) \
		$(LINT) $(CARGO) test --workspace --all-features --test tables -- kills:: --include-ignored --nocapture

disk-sweep: setup-test ## every call to the disk of a short life fails once; SEED=1, ARGS="--every 10 --workers 4"
	$(LINT) $(CARGO) build --workspace --all-features --bin disk_sweep
	"$${CARGO_TARGET_DIR:-target}/debug/disk_sweep" $(if $(SEED),--seed $(SEED)) $(ARGS)

simulate: setup-test ## simulated lives with faults from seeds; SECONDS=600, FROM=1 (the first seed), SEED=1 (that one alone)
	$(LINT) $(CARGO) build --workspace --all-features --bin simulate
	"$${CARGO_TARGET_DIR:-target}/debug/simulate" \
		$(if $(SECONDS),--seconds $(SECONDS)) $(if $(FROM),--from $(FROM)) $(if $(SEED),--seed $(SEED))

fuzz: setup-build ## coverage-guided fuzzing of a decoder; TARGET=cursors (or all), SECONDS=60
	scripts/fuzz $(or $(TARGET),all) $(or $(SECONDS),60)

check: fmt clippy doc book deny package ## format, lints, docs, book, dependencies, packages

fmt:
	cargo fmt --all --check

# Builds the tests, so `make test` need not.
clippy: setup-test
	$(BUILD) $(LINT) $(CARGO) test --locked --workspace --all-features --no-run

doc: setup-test
	$(BUILD) RUSTDOCFLAGS="-D warnings" $(CARGO) doc --workspace --all-features --no-deps

deny: setup-build
	scripts/deny

book: ## the book, into target/book, and its links; ONLINE=1 also checks those to other sites
	@scripts/setup docs
	ONLINE=$(ONLINE) scripts/book/build

package: setup-build ## release to a local registry, and run the program of the README from it; VERIFY=1 builds each package
	@scripts/setup docs
	VERIFY=$(VERIFY) scripts/package

semver: setup-test ## compare the API with the commit named in RELEASED
	scripts/semver
