# What one types. `make check`, `make chaos` and `make bench` have further parts in scripts/make, which ONLY=help lists.

include scripts/make/common.mk

PART = $(MAKE) --no-print-directory --file scripts/make/$@.mk

setup: setup-test ## install what building and testing need and this machine lacks

# Without RocksDB and Kafka there is no C code to compile. Optimizing takes longer than it saves, unless the input is large.
demo: setup-rust ## count words, killed again and again; ARGS="--kills 3 --input FILE", PROFILE=release for a large input
	$(BUILD) MILLPOND_NATIVE=none $(CARGO) run --profile $(or $(PROFILE),dev) -p millpond-cli --no-default-features -- demo $(ARGS)

quick: setup-rust ## format, lints, tests of log, state, engine and operators; needs only Rust
	scripts/quick

# The tests are compiled by clippy, which saves a second pass for the lints.
test: setup-test ## all tests, against real servers; ONLY="state/ sql/", SINCE=main, FAILED=1, TIMES=20 TEST=name, DEPTH=10
	$(if $(DEPTH),MILLPOND_DEPTH=$(DEPTH)) $(LINT) scripts/without-clouds python3 -B scripts/testing/suites.py $(ONLY) \
		$(if $(SINCE),--changed $(SINCE)) $(if $(FAILED),--failed) $(if $(TIMES),--times $(TIMES)) $(if $(TEST),--test '$(TEST)')
	$(if $(ONLY)$(SINCE)$(FAILED),,python3 scripts/testing/build_cache.py save "$${CARGO_TARGET_DIR:-target}")

check: ## format, lints, docs, book, dependencies, packages; ONLY=help
	@$(PART) $(or $(ONLY),fmt lint-python clippy doc book deny package)

book: setup-docs ## the book, into target/book, and its links; ONLINE=1 also checks those to other sites
	ONLINE=$(ONLINE) scripts/book/build

reference: setup-docs setup-prebuilt ## write docs/reference from the code
	$(LINT) $(CARGO) build $(CORE) --bin millpond
	python3 -B scripts/book/reference "$${CARGO_TARGET_DIR:-target}/debug/millpond"

wheel: setup-prebuilt ## the Python package, into target/wheels; FEATURES=sql adds SQL
	scripts/wheel --release $(if $(FEATURES),--features $(FEATURES))

chaos: ## kills and faults at random; KILLS=100, MINUTES=10, SEED=1, ONLY=help
	@$(PART) $(or $(ONLY),all)

simulate: setup-prebuilt ## simulated lives with faults from seeds; SECONDS=600, FROM=1, SEED=1; ONLY=cluster or store, with RUNS=10000
	$(LINT) $(CARGO) build $(CORE) --bin simulate
	"$${CARGO_TARGET_DIR:-target}/debug/simulate" $(if $(ONLY),--$(ONLY) --runs $(or $(RUNS),10000) --from $(or $(FROM),1),$(if $(FROM),--from $(FROM))) \
		$(if $(SECONDS),--seconds $(SECONDS)) $(if $(SEED),--seed $(SEED)) $(ARGS)

fuzz: setup-build ## coverage-guided fuzzing of a decoder; TARGET=cursors (or all), SECONDS=60
	scripts/fuzz $(or $(TARGET),all) $(or $(SECONDS),60)

bench: ## a benchmark; ARGS="keyed-count --against previous.json", ONLY=help
	@$(PART) $(or $(ONLY),workload)

fixtures: setup-test ## write what a release stores, for the tests of upgrades; COMMIT=HEAD (default: the one in RELEASED)
	scripts/fixtures $(or $(COMMIT),$$(cat RELEASED))

# The book shows these goals too.

# The programs are there when `make test` has run.
python: setup-prebuilt+postgres+objects+files+mqtt
	$(LINT) $(CARGO) build $(CORE) --bin foreign_victim --bin test_server --bin millpond --bin millpond-kafka --bin priced_orders --bin hourly_turnover --example word_count
	$(LINT) scripts/test-python $(ARGS)

# On a small disk of its own, which it fills now and then.
soak: setup-rust
	export SOAK_DISK="$${CARGO_TARGET_DIR:-$(CURDIR)/target}/soak" && mkdir -p "$$SOAK_DISK" && \
		unshare --map-root-user --mount sh -c 'mount -t tmpfs -o size=300m soak "$$SOAK_DISK" && exec env "$$@"' - \
		MILLPOND_NATIVE=none $(TEST_OUTSIDE) examples/axum/Cargo.toml -- --ignored --nocapture

example-postgres-to-delta: setup-prebuilt+postgres
	$(CARGO) run -p millpond-postgres --example postgres_to_delta

features: setup-prebuilt+jq
	$(ROOT) check ONLY=macos
	scripts/features

bench-views:
	$(ROOT) bench ONLY=views

bench-nexmark:
	$(ROOT) bench ONLY=nexmark

simulate-cluster:
	$(ROOT) simulate ONLY=cluster
