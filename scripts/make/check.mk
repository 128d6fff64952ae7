# The values of ONLY for `make check`. It runs the first six and the book; the others run by hand.

include scripts/make/common.mk

fmt: setup-rust ## the format of Rust
	cargo fmt --all --check

lint-python: setup-python ## format, lints and types of Python
	scripts/lint-python

# Builds the tests, so `make test` need not.
clippy: setup-prebuilt ## the lints of Rust
	$(BUILD) $(LINT) $(CARGO) test --locked $(CORE) --no-run

doc: setup-prebuilt ## the documentation of the API
	$(BUILD) RUSTDOCFLAGS="-D warnings" $(CARGO) doc $(CORE) --no-deps

deny: setup-rust ## licences and sources of the dependencies
	scripts/deny licenses bans sources

package: setup-docs ## release to a local registry, and run the program of the README from it; VERIFY=1 builds each package
	$(BUILD) VERIFY=$(VERIFY) scripts/package

advisories: setup-rust ## look for known vulnerabilities of the dependencies; needs the internet
	scripts/deny advisories

macos: setup-macos ## compile the build without C for macOS; links and runs nothing
	RUSTC="$$(scripts/macos-rustc)" cargo check --locked --target aarch64-apple-darwin --target-dir "$${CARGO_TARGET_DIR:-target}/macos" \
		-p millpond -p millpond-cli --no-default-features --features millpond/console

first-build: setup-build+conda ## link a prebuilt RocksDB in a new project as docs/start/install.md says, and restart its program
	scripts/test-first-build

pip-install: setup-prebuilt ## `pip install` from the git URL of this commit; ARGS="--config-settings profile=dev"
	scripts/test-pip-install $(ARGS)

# conda-forge's version 14 lacks the ICU collation that one test needs. Two others publish a schema, which needs version 15.
postgres-versions: setup-prebuilt+postgres ## the Postgres suites on the oldest and the newest supported server
	MILLPOND_POSTGRES_VERSION=14 $(LINT) $(CARGO) test $(CORE) --test capture --test postgres -- --skip in_its_collation \
		--skip leaves_its_publication_and_returns --skip in_a_publication_of_its_schema
	MILLPOND_POSTGRES_VERSION=18 $(LINT) $(CARGO) test $(CORE) --test capture --test postgres

alerts: setup-test ## pipelines in trouble make Prometheus fire the alerts; takes a minute
	$(LINT) $(CARGO) test $(CORE) --test operations -- --ignored seven_alerts

sql-oracle: setup-prebuilt ## compare generated views and queries with DuckDB; QUERIES=20000 SEED=0
	MILLPOND_SQL_QUERIES=$(or $(QUERIES),20000) MILLPOND_SEED=$(or $(SEED),0) $(LINT) $(CARGO) test $(SQL) --test sql -- --nocapture views::oracle

table-joins: setup-prebuilt+kafka ## the joins of two tables against those of Kafka Streams; SEED=1
	scripts/test-python tests/test_collections.py -k tables
	"$${CARGO_TARGET_DIR:-target}/python/bin/python" tests/table-joins/compare.py $(or $(SEED),1)

book: ## the book and its links
	$(ROOT) book

recordings: setup-prebuilt+postgres ## record Debezium's changes and the defaults of Java's clients again, into tests/recordings
	$(LINT) $(CARGO) build $(CORE) --bin test_server
	python3 -B tests/recordings/record.py "$${CARGO_TARGET_DIR:-target}/debug/test_server"
