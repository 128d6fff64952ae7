# What all makefiles share. Each goal first sees to what it needs (scripts/setup), which does nothing where all is there.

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
# Tests a package outside of the workspace, as a user's is; in the same target directory, so that RocksDB and librdkafka are there.
TEST_OUTSIDE := CARGO_TARGET_DIR="$${CARGO_TARGET_DIR:-$(CURDIR)/target}" $(CARGO) test --manifest-path
# One set of packages and features for tests, lints and docs, so that dependencies are built once. DataFusion would add features to
# them, such as Arrow's time zones, that the other crates must work without.
CORE := --workspace --all-features $(addprefix --exclude=,$(shell cat scripts/make/datafusion.txt))
SQL := --package=millpond-sql --package=state-over-postgres
ROOT := $(MAKE) --no-print-directory ONLY=

# No goal is a file.
.PHONY: $(shell sed -n 's/^\([a-z-]*\):.*/\1/p' $(firstword $(MAKEFILE_LIST)))

help: ## this list
	@sed -n 's/^\([a-z-]*\):.*## /\1|/p' $(firstword $(MAKEFILE_LIST)) | while IFS='|' read -r goal what; do printf '  %-18s %s\n' "$$goal" "$$what"; done

# `setup-prebuilt+postgres` installs these two parts.
setup-%:
	@scripts/setup $(subst +, ,$*)
