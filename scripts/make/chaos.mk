# The values of ONLY for `make chaos`.

include scripts/make/common.mk

# The dev profile and the features of the workspace: it is there when the tests have run.
all: setup-prebuilt+postgres+objects+mqtt ## faults at random; KILLS=100, MINUTES=10, SEED=1, FAULT=list, VICTIM=list, ARGS="--soak-minutes 30"
	$(LINT) $(CARGO) build $(CORE) --bin millpond-fault-injection
	scripts/without-clouds "$${CARGO_TARGET_DIR:-target}/debug/millpond-fault-injection" \
		$(if $(KILLS),--kills $(KILLS)) $(if $(MINUTES),--minutes $(MINUTES)) $(if $(SECONDS),--seconds $(SECONDS)) \
		$(if $(SEED),--seed $(SEED)) $(if $(FAULT),--fault $(FAULT)) $(if $(VICTIM),--victim $(VICTIM)) $(ARGS)

cluster: setup-prebuilt+postgres+objects ## processes that share an application are killed, paused and replaced; ARGS="--events 100 --seed 1 --three-brokers"
	$(LINT) $(CARGO) build $(CORE) --bin shared_processes
	scripts/without-clouds "$${CARGO_TARGET_DIR:-target}/debug/shared_processes" $(ARGS)

schemas: ## the gallery's service with Avro, Debezium and Protobuf is killed while its registry comes and goes; KILLS=100
	MILLPOND_KILLS=$(or $(KILLS),100) $(ROOT) python ARGS="tests/test_schemas.py -k gallery --timeout=3600"

calls: ## a pipeline that looks up and charges over HTTP is killed, and loses its disk; KILLS=300
	MILLPOND_KILLS=$(or $(KILLS),300) $(ROOT) python ARGS="tests/test_service.py -k kills --timeout=3600"

python: ## Python's join of two Postgres tables into Delta is killed, and so are connectors in Python; KILLS=50
	MILLPOND_KILLS=$(or $(KILLS),50) $(ROOT) python ARGS="tests/test_changes.py tests/test_own_connectors.py -k kills --timeout=3600"

turnover: ## the gallery's service from Postgres to Postgres runs live, after downtime and through kills; KILLS=50
	MILLPOND_KILLS=$(or $(KILLS),50) $(ROOT) python ARGS="tests/test_mirrors.py -k gallery --timeout=3600"

tables: setup-prebuilt+objects ## pipelines that write Delta and Iceberg tables are killed; KILLS=300, SEED=1
	MILLPOND_KILLS=$(or $(KILLS),300) $(if $(SEED),MILLPOND_SEED=$(SEED)) \
		$(LINT) $(CARGO) test $(CORE) --test tables -- kills:: --include-ignored --nocapture

postgres-changes: setup-prebuilt+postgres ## kills a pipeline that captures a Postgres table, 300 times
	MILLPOND_KILLS=300 $(LINT) $(CARGO) test $(CORE) --test capture -- --nocapture after_kills

disk-sweep: setup-prebuilt ## every call to the disk of a short life fails once; SEED=1, ARGS="--every 10 --workers 4"
	$(LINT) $(CARGO) build $(CORE) --bin disk_sweep
	"$${CARGO_TARGET_DIR:-target}/debug/disk_sweep" $(if $(SEED),--seed $(SEED)) $(ARGS)

lost-disks: ## a process with a store loses its disk again and again; KILLS=100
	MILLPOND_KILLS=$(or $(KILLS),100) $(ROOT) python ARGS="tests/test_store.py -k lost_disks --timeout=3600"
