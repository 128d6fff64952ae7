# The values of ONLY for `make bench`.

include scripts/make/common.mk

# With the RocksDB that users get.
workload: setup-build+kafka ## a benchmark; ARGS="keyed-count --against previous.json"
	MILLPOND_NATIVE=$${MILLPOND_NATIVE:-source} $(CARGO) run --release -p millpond-benches -- $(ARGS)

sql: setup-prebuilt ## the time that SQL adds to a batch; builds DataFusion again, optimized
	$(CARGO) bench $(SQL) --bench group_by

python: ## the Python package beside Bytewax, Pathway, Quix Streams and PySpark; ARGS="--rounds 1 memory"
	$(ROOT) wheel
	$(LINT) $(CARGO) build $(CORE) --bin test_server
	$(CARGO) build --release -p millpond-benches
	target=$${CARGO_TARGET_DIR:-$(CURDIR)/target} && python3 -m venv "$$target/peers" && \
		"$$target/peers/bin/pip" install --quiet bytewax==0.21.1 pathway==0.33.0 quixstreams==3.28.1 pyspark==4.3.0 numpy \
			"opentelemetry-sdk<1.39" "opentelemetry-exporter-otlp-proto-grpc<1.39" && \
		python3 -m venv "$$target/python" && "$$target/python/bin/pip" install --quiet --requirement addons/python/requirements.txt && \
		"$$target/python/bin/pip" install --quiet --force-reinstall "$$target"/wheels/*.whl && \
		"$$target/python/bin/python" addons/python/benches/speed.py --peers "$$target/peers/bin/python" $(ARGS)

memory: ## the peak memory of Python programs that multiply their input, against their limit; SHAPES="join delta"
	$(ROOT) python ARGS=tests/test_version.py
	"$${CARGO_TARGET_DIR:-target}/python/bin/python" addons/python/benches/memory.py $(SHAPES)

mirror: setup-postgres ## a mirror beside Postgres's subscriber, into Delta, and with a large UPDATE; ARGS="postgres --rounds 1"
	$(ROOT) wheel
	target=$${CARGO_TARGET_DIR:-target} && python3 -m venv "$$target/mirror" && \
		"$$target/mirror/bin/pip" install --quiet --force-reinstall "psycopg[binary]" "$$target"/wheels/*.whl && \
		"$$target/mirror/bin/python" addons/python/benches/mirror.py $(ARGS)

mirror-rust: setup-prebuilt+postgres ## the same with a pipeline in Rust
	$(CARGO) build --release -p millpond-benches --features delta --bin bench-mirror
	target=$${CARGO_TARGET_DIR:-target} && python3 -m venv "$$target/mirror" && "$$target/mirror/bin/pip" install --quiet "psycopg[binary]" && \
		MIRROR_PROGRAM="$$target/release/bench-mirror" "$$target/mirror/bin/python" addons/python/benches/mirror.py $(ARGS)

graph: setup-prebuilt+reference ## graph algorithms beside networkx
	program=$$($(CARGO) test --release -p millpond-graph --features millpond/rocksdb --test graph --no-run --message-format json-render-diagnostics | \
		grep -o '"executable":"[^"]*' | cut -d '"' -f 4) && scripts/python addons/graph/reference/speed.py "$$program"

# `dbsp` has jemalloc.
nexmark: setup-prebuilt ## Nexmark in process beside dbsp; ARGS="--events 1500000 5 7"
	$(CARGO) build --release -p millpond-benches --features jemalloc --bin bench-nexmark
	target=$${CARGO_TARGET_DIR:-target} && cargo build --release --locked --manifest-path benches/dbsp/Cargo.toml --target-dir "$$target/dbsp" && \
		"$$target/release/bench-nexmark" --in-process --dbsp "$$target/dbsp/release/nexmark-dbsp" $(ARGS)

views: setup-prebuilt+kafka ## Nexmark from Kafka in Rust and as views of SQL, beside Flink; ARGS="--events 2000000 4 9 19" or ARGS=growth
	cp Cargo.lock benches/views
	$(CARGO) run --release --manifest-path benches/views/Cargo.toml --target-dir "$${CARGO_TARGET_DIR:-target}/views" -- --flink benches/flink/run $(ARGS)

wide: ## every operator, source and sink from Rust, SQL and Python, beside plain loops; ARGS="large fold_state"
	$(ROOT) wheel
	$(LINT) $(CARGO) build $(CORE) --bin test_server
	$(CARGO) run --release -p millpond-benches --bin bench-wide -- $(ARGS)
	$(ROOT) bench ONLY=views ARGS="wide $(ARGS)"
	target=$${CARGO_TARGET_DIR:-target} && python3 -m venv "$$target/python" && \
		"$$target/python/bin/pip" install --quiet --requirement addons/python/requirements.txt && \
		"$$target/python/bin/pip" install --quiet --force-reinstall "$$target"/wheels/*.whl && \
		"$$target/python/bin/python" addons/python/benches/wide.py $(ARGS)

service: setup-prebuilt+kafka ## requests, silence, starts and backlogs; ARGS="requests 1 64"
	$(CARGO) run --release -p millpond-benches --bin bench-service -- $(ARGS)

peers: setup-prebuilt ## the README's comparison with Kafka Streams and Flink
	$(CARGO) build --release -p millpond-benches --bin millpond-benches
	benches/peers

ml: setup-reference+kafka ## machine learning beside River and Spark
	program=$$(MILLPOND_NATIVE=none $(CARGO) test --release -p millpond-ml --test ml --no-run --message-format json-render-diagnostics | \
		grep -o '"executable":"[^"]*' | cut -d '"' -f 4) && \
		for script in addons/ml/reference/speed*.py; do scripts/python --spark "$$script" "$$program" || exit; done
