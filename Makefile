# What one types. Each goal first sees to what it needs (scripts/setup), which does nothing where all is there.

# Where rustup puts cargo; the calling shell may not know it yet.
export PATH := $(HOME)/.cargo/bin:$(PATH)

# As in .ci/run, so that both use the same builds.
export CARGO_INCREMENTAL ?= 0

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
SUITES := $(LINT) scripts/without-clouds python3 -B scripts/testing/suites.py

.DEFAULT_GOAL := help
# No goal is a file.
.PHONY: $(shell sed -n 's/^\([a-z-]*\):.*/\1/p' $(MAKEFILE_LIST))

help: ## this list
	@sed -n 's/^\([a-z-]*\):.*## /\1|/p' $(MAKEFILE_LIST) | while IFS='|' read -r goal what; do printf '  make %-10s %s\n' "$$goal" "$$what"; done

setup: setup-test ## install what building and testing need and this machine lacks

# `setup-prebuilt+postgres` installs these two parts.
setup-%:
	@scripts/setup $(subst +, ,$*)

# Without RocksDB and Kafka there is no C code to compile. Optimizing takes longer than it saves, unless the input is large.
demo: setup-rust ## count words, killed again and again; ARGS="--kills 3 --input FILE", PROFILE=release for a large input
	$(BUILD) MILLPOND_NATIVE=none $(CARGO) run --profile $(or $(PROFILE),dev) -p millpond-cli --no-default-features -- demo $(ARGS)

quick: setup-rust ## format, lints, tests of log, state, engine and operators; needs only Rust
	scripts/quick

# One profile (dev) and one set of features (all) for tests, lints and docs, so that dependencies are built once. The tests are
# compiled by clippy, which saves a second pass for the lints.
test: setup-test $(if $(ONLY),,clippy) ## all tests: Rust, SQL and Python, against real servers; ONLY="state/ tests/kafka"
	$(SUITES) $(ONLY)
	$(if $(ONLY),,python3 scripts/testing/build_cache.py save "$${CARGO_TARGET_DIR:-target}")

changed: setup-test ## the tests that depend on the files that you have changed; SINCE=main
	$(SUITES) --changed $(or $(SINCE),main)

failed: setup-test ## the jobs that have failed, or that an interrupted run has not reached
	$(SUITES) --failed

repeat: setup-test ## a test under load, until it fails; ONLY=tests/kafka TEST=part_of_its_name TIMES=20
	$(SUITES) --times $(or $(TIMES),20) --test '$(TEST)' $(or $(ONLY),$(error name a test program, as in ONLY=tests/kafka))

test-long: ## the same tests with more random cases and kills; DEPTH=10 times as many
	MILLPOND_DEPTH=$(or $(DEPTH),10) $(MAKE) test

# conda-forge's version 14 lacks the ICU collation that one test needs. Two others publish a schema, which needs version 15.
test-postgres-versions: setup-prebuilt+postgres ## the Postgres suites on the oldest and the newest supported server
	MILLPOND_POSTGRES_VERSION=14 $(LINT) $(CARGO) test --workspace --all-features --test capture --test postgres -- --skip in_its_collation \
		--skip leaves_its_publication_and_returns --skip in_a_publication_of_its_schema
	MILLPOND_POSTGRES_VERSION=18 $(LINT) $(CARGO) test --workspace --all-features --test capture --test postgres

test-alerts: setup-test ## pipelines in trouble make Prometheus fire the alerts; takes a minute
	$(LINT) $(CARGO) test --workspace --all-features --test operations -- --ignored seven_alerts

test-scripts: setup-python
	PYTHONDONTWRITEBYTECODE=1 timeout 900 scripts/python-tool pytest --quiet -p no:cacheprovider scripts/tests

example-service: setup-prebuilt ## the chaos suite on the service of testing/example-service
	$(TEST_OUTSIDE) testing/example-service/Cargo.toml --all-features

example-postgres-to-delta: setup-prebuilt+postgres ## joins a stream with a Postgres table, and writes a Delta table
	$(CARGO) run -p millpond-postgres --example postgres_to_delta

chaos-postgres-changes: setup-prebuilt+postgres ## kills a pipeline that captures a Postgres table, 300 times
	MILLPOND_KILLS=300 $(LINT) $(CARGO) test --workspace --all-features --test capture -- --nocapture after_kills

example-operators: setup-rust ## the tests of examples/operators, a crate with an operator of its own
	MILLPOND_NATIVE=none $(TEST_OUTSIDE) examples/operators/Cargo.toml

example-nats: setup-nats ## the source of examples/nats against a real NATS server: conformance, kills
	MILLPOND_NATIVE=none $(TEST_OUTSIDE) examples/nats/Cargo.toml

example-axum: setup-rust ## the payments service of examples/axum
	MILLPOND_NATIVE=none $(TEST_OUTSIDE) examples/axum/Cargo.toml

# On a small disk of its own, which it fills now and then.
soak: setup-rust ## that service through a simulated month of troubles; plots into target/soak.svg
	export SOAK_DISK="$${CARGO_TARGET_DIR:-$(CURDIR)/target}/soak" && mkdir -p "$$SOAK_DISK" && \
		unshare --map-root-user --mount sh -c 'mount -t tmpfs -o size=300m soak "$$SOAK_DISK" && exec env "$$@"' - \
		MILLPOND_NATIVE=none $(TEST_OUTSIDE) examples/axum/Cargo.toml -- --ignored --nocapture

# A workspace of its own. Both goals build all members, so that DataFusion is built once.
SQL := --manifest-path addons/sql/Cargo.toml --workspace --target-dir "$${CARGO_TARGET_DIR:-$(CURDIR)/target}"

sql-build: setup-prebuilt ## compile addons/sql and its tests, with the lints
	$(BUILD) $(LINT) $(CARGO) test $(SQL) --no-run

sql: setup-prebuilt+postgres ## the tests of addons/sql and of its example for Postgres clients
	$(THREADS) $(LINT) $(CARGO) test $(SQL) --no-fail-fast

sql-oracle: setup-prebuilt ## compare generated views and queries with DuckDB; QUERIES=20000 SEED=0
	MILLPOND_SQL_QUERIES=$(or $(QUERIES),20000) MILLPOND_SEED=$(or $(SEED),0) $(LINT) $(CARGO) test $(SQL) --test sql -- --nocapture views::oracle

sql-bench: setup-prebuilt ## the time that SQL adds to a batch; builds DataFusion again, optimized
	$(CARGO) bench $(SQL) --bench group_by

wheel: setup-prebuilt ## the Python package, into target/wheels; FEATURES=sql adds SQL
	scripts/wheel --release $(if $(FEATURES),--features $(FEATURES))

# The programs are there when `make test` has run.
python: setup-prebuilt+postgres+objects+files+mqtt ## the tests of the Python package, installed from a wheel; ARGS go to pytest
	$(LINT) $(CARGO) build --workspace --all-features --bin foreign_victim --bin test_server --bin millpond --bin millpond-kafka --bin priced_orders --bin hourly_turnover --example word_count
	$(LINT) scripts/test-python $(ARGS)

test-pip-install: setup-prebuilt ## `pip install` from the git URL of this commit; ARGS="--config-settings profile=dev"
	scripts/test-pip-install $(ARGS)

compare-table-joins: setup-prebuilt+kafka ## the joins of two tables against those of Kafka Streams; SEED=1
	scripts/test-python tests/test_collections.py -k tables
	"$${CARGO_TARGET_DIR:-target}/python/bin/python" tests/table-joins/compare.py $(or $(SEED),1)

bench-python: wheel ## the Python package beside Bytewax, Pathway, Quix Streams and PySpark; ARGS="--rounds 1 memory"
	$(LINT) $(CARGO) build --workspace --all-features --bin test_server
	$(CARGO) build --release -p millpond-benches
	target=$${CARGO_TARGET_DIR:-$(CURDIR)/target} && python3 -m venv "$$target/peers" && \
		"$$target/peers/bin/pip" install --quiet bytewax==0.21.1 pathway==0.33.0 quixstreams==3.28.1 pyspark==4.3.0 numpy && \
		python3 -m venv "$$target/python" && "$$target/python/bin/pip" install --quiet --requirement addons/python/requirements.txt && \
		"$$target/python/bin/pip" install --quiet --force-reinstall "$$target"/wheels/*.whl && \
		"$$target/python/bin/python" addons/python/benches/speed.py --peers "$$target/peers/bin/python" $(ARGS)

bench-memory: ## the peak memory of Python programs that multiply their input, against their limit; SHAPES="join delta"
	$(MAKE) python ARGS=tests/test_version.py
	"$${CARGO_TARGET_DIR:-target}/python/bin/python" addons/python/benches/memory.py $(SHAPES)

examples: setup-prebuilt ## the example programs, into target/release/examples
	$(CARGO) build --release --examples --all-features

bench-graph: setup-prebuilt+reference ## graph algorithms beside networkx
	program=$$($(CARGO) test --release -p millpond-graph --features millpond/rocksdb --test graph --no-run --message-format json-render-diagnostics | \
		grep -o '"executable":"[^"]*' | cut -d '"' -f 4) && scripts/python addons/graph/reference/speed.py "$$program"

# With the RocksDB that users get.
bench: setup-build+kafka ## a benchmark; ARGS="keyed-count --against previous.json"
	MILLPOND_NATIVE=$${MILLPOND_NATIVE:-source} $(CARGO) run --release -p millpond-benches -- $(ARGS)

# `dbsp` needs Rust 1.93, and has jemalloc.
bench-nexmark: setup-prebuilt ## Nexmark in process beside dbsp; ARGS="--events 1500000 5 7"
	$(CARGO) build --release -p millpond-benches --features jemalloc --bin bench-nexmark
	target=$${CARGO_TARGET_DIR:-target} && cargo build --release --locked --manifest-path benches/dbsp/Cargo.toml --target-dir "$$target/dbsp" && \
		"$$target/release/bench-nexmark" --in-process --dbsp "$$target/dbsp/release/nexmark-dbsp" $(ARGS)

bench-views: setup-prebuilt+kafka ## Nexmark from Kafka in Rust and as views of SQL, beside Flink; ARGS="--events 2000000 4 9 19" or ARGS=growth
	cp addons/sql/Cargo.lock benches/views
	$(CARGO) run --release --manifest-path benches/views/Cargo.toml --target-dir "$${CARGO_TARGET_DIR:-target}/views" -- --flink benches/flink/run $(ARGS)

bench-wide: wheel ## every operator, source and sink from Rust, SQL and Python, beside plain loops; ARGS="large fold_state"
	$(LINT) $(CARGO) build --workspace --all-features --bin test_server
	$(CARGO) run --release -p millpond-benches --bin bench-wide -- $(ARGS)
	$(MAKE) bench-views ARGS="wide $(ARGS)"
	target=$${CARGO_TARGET_DIR:-target} && python3 -m venv "$$target/python" && \
		"$$target/python/bin/pip" install --quiet --requirement addons/python/requirements.txt && \
		"$$target/python/bin/pip" install --quiet --force-reinstall "$$target"/wheels/*.whl && \
		"$$target/python/bin/python" addons/python/benches/wide.py $(ARGS)

bench-service: setup-prebuilt+kafka ## requests, silence, starts and backlogs; ARGS="requests 1 64"
	$(CARGO) run --release -p millpond-benches --bin bench-service -- $(ARGS)

bench-peers: setup-prebuilt ## the README's comparison with Kafka Streams and Flink
	$(CARGO) build --release -p millpond-benches --bin millpond-benches
	benches/peers

bench-ml: setup-reference+kafka ## machine learning beside River and Spark
	program=$$(MILLPOND_NATIVE=none $(CARGO) test --release -p millpond-ml --test ml --no-run --message-format json-render-diagnostics | \
		grep -o '"executable":"[^"]*' | cut -d '"' -f 4) && \
		for script in addons/ml/reference/speed*.py; do scripts/python --spark "$$script" "$$program" || exit; done

# The dev profile and the features of the workspace: it is there when the tests have run.
chaos: setup-prebuilt+postgres+objects+mqtt ## faults at random; KILLS=100, MINUTES=10, SEED=1, FAULT=list, VICTIM=list, ARGS="--soak-minutes 30"
	$(LINT) $(CARGO) build --workspace --all-features --bin millpond-fault-injection
	scripts/without-clouds "$${CARGO_TARGET_DIR:-target}/debug/millpond-fault-injection" \
		$(if $(KILLS),--kills $(KILLS)) $(if $(MINUTES),--minutes $(MINUTES)) $(if $(SECONDS),--seconds $(SECONDS)) \
		$(if $(SEED),--seed $(SEED)) $(if $(FAULT),--fault $(FAULT)) $(if $(VICTIM),--victim $(VICTIM)) $(ARGS)

chaos-cluster: setup-prebuilt+postgres+objects ## processes that share an application are killed, paused and replaced; ARGS="--events 100 --seed 1 --three-brokers"
	$(LINT) $(CARGO) build --workspace --all-features --bin shared_processes
	scripts/without-clouds "$${CARGO_TARGET_DIR:-target}/debug/shared_processes" $(ARGS)

chaos-schemas: ## the gallery's service with Avro, Debezium and Protobuf is killed while its registry comes and goes; KILLS=100
	MILLPOND_KILLS=$(or $(KILLS),100) $(MAKE) python ARGS="tests/test_schemas.py -k gallery --timeout=3600"

chaos-calls: ## a pipeline that looks up and charges over HTTP is killed, and loses its disk; KILLS=300
	MILLPOND_KILLS=$(or $(KILLS),300) $(MAKE) python ARGS="tests/test_service.py -k kills --timeout=3600"

chaos-python: ## Python's join of two Postgres tables into Delta is killed, and so are connectors in Python; KILLS=50
	MILLPOND_KILLS=$(or $(KILLS),50) $(MAKE) python ARGS="tests/test_changes.py tests/test_own_connectors.py -k kills --timeout=3600"

chaos-turnover: ## the gallery's service from Postgres to Postgres runs live, after downtime and through kills; KILLS=50
	MILLPOND_KILLS=$(or $(KILLS),50) $(MAKE) python ARGS="tests/test_mirrors.py -k gallery --timeout=3600"

chaos-tables: setup-prebuilt+objects ## pipelines that write Delta and Iceberg tables are killed; KILLS=300, SEED=1
	MILLPOND_KILLS=$(or $(KILLS),300) $(if $(SEED),MILLPOND_SEED=$(SEED)) \
		$(LINT) $(CARGO) test --workspace --all-features --test tables -- kills:: --include-ignored --nocapture

disk-sweep: setup-prebuilt ## every call to the disk of a short life fails once; SEED=1, ARGS="--every 10 --workers 4"
	$(LINT) $(CARGO) build --workspace --all-features --bin disk_sweep
	"$${CARGO_TARGET_DIR:-target}/debug/disk_sweep" $(if $(SEED),--seed $(SEED)) $(ARGS)

simulate: setup-prebuilt ## simulated lives with faults from seeds; SECONDS=600, FROM=1 (the first seed), SEED=1 (that one alone)
	$(LINT) $(CARGO) build --workspace --all-features --bin simulate
	"$${CARGO_TARGET_DIR:-target}/debug/simulate" \
		$(if $(SECONDS),--seconds $(SECONDS)) $(if $(FROM),--from $(FROM)) $(if $(SEED),--seed $(SEED))

simulate-cluster: setup-prebuilt ## simulated clusters with faults from seeds; RUNS=10000, FROM=1 (the first seed), SEED=1 (that one alone)
	$(LINT) $(CARGO) build --workspace --all-features --bin simulate
	"$${CARGO_TARGET_DIR:-target}/debug/simulate" --cluster \
		--runs $(or $(RUNS),10000) --from $(or $(FROM),1) $(if $(SEED),--seed $(SEED)) $(ARGS)

lost-disks: ## a process with a store loses its disk again and again; KILLS=100
	MILLPOND_KILLS=$(or $(KILLS),100) $(MAKE) python ARGS="tests/test_store.py -k lost_disks --timeout=3600"

simulate-store: setup-prebuilt ## a simulated process with a store loses its disks; RUNS=10000, FROM=1 (the first seed), SEED=1 (that one alone)
	$(LINT) $(CARGO) build --workspace --all-features --bin simulate
	"$${CARGO_TARGET_DIR:-target}/debug/simulate" --store \
		--runs $(or $(RUNS),10000) --from $(or $(FROM),1) $(if $(SEED),--seed $(SEED)) $(ARGS)

fuzz: setup-build ## coverage-guided fuzzing of a decoder; TARGET=cursors (or all), SECONDS=60
	scripts/fuzz $(or $(TARGET),all) $(or $(SECONDS),60)

check: fmt lint-python clippy doc book deny package ## format, lints, docs, book, dependencies, packages

fmt: setup-rust
	cargo fmt --all --check
	cargo fmt --manifest-path addons/sql/Cargo.toml -p millpond-sql -p state-over-postgres --check
	cargo fmt --manifest-path addons/python/Cargo.toml --check

lint-python: setup-python
	scripts/lint-python

# Builds the tests, so `make test` need not.
clippy: setup-prebuilt
	$(BUILD) $(LINT) $(CARGO) test --locked --workspace --all-features --no-run

doc: setup-prebuilt
	$(BUILD) RUSTDOCFLAGS="-D warnings" $(CARGO) doc --workspace --all-features --no-deps

deny: setup-rust
	scripts/deny licenses bans sources

advisories: setup-rust ## look for known vulnerabilities of the dependencies; needs the internet
	scripts/deny advisories

features: setup-prebuilt+jq check-macos ## compile each Cargo feature alone, all crates with the oldest Rust, and for macOS
	scripts/features
	$(CARGO) check --locked --manifest-path addons/python/Cargo.toml --target-dir "$${CARGO_TARGET_DIR:-target}"
	scripts/oldest-rust

check-macos: setup-macos ## compile the build without C for macOS; links and runs nothing
	RUSTC="$$(scripts/macos-rustc)" cargo check --locked --target aarch64-apple-darwin --target-dir "$${CARGO_TARGET_DIR:-target}/macos" \
		-p millpond -p millpond-cli --no-default-features --features millpond/console

test-first-build: setup-build+conda ## link a prebuilt RocksDB in a new project as docs/setup.md says, and restart its program
	scripts/test-first-build

book: setup-docs ## the book, into target/book, and its links; ONLINE=1 also checks those to other sites
	ONLINE=$(ONLINE) scripts/book/build

package: setup-docs ## release to a local registry, and run the program of the README from it; VERIFY=1 builds each package
	$(BUILD) VERIFY=$(VERIFY) scripts/package

fixtures: setup-test ## write what a release stores, for the tests of upgrades; COMMIT=HEAD (default: the one in RELEASED)
	scripts/fixtures $(or $(COMMIT),$$(cat RELEASED))

recordings: setup-prebuilt+postgres ## record Debezium's changes and the defaults of Java's clients again, into tests/recordings
	$(LINT) $(CARGO) build --workspace --all-features --bin test_server
	python3 -B tests/recordings/record.py "$${CARGO_TARGET_DIR:-target}/debug/test_server"
