//! Runs the examples in the documents as tests. `millpond-sql` runs those of its page.

#[doc = include_str!("../docs/start/tutorial.md")]
struct StartTutorial;

#[doc = include_str!("../docs/start/concepts.md")]
struct StartConcepts;

#[doc = include_str!("../docs/write/operators.md")]
struct WriteOperators;

#[doc = include_str!("../docs/write/types.md")]
struct WriteTypes;

#[doc = include_str!("../docs/write/state.md")]
struct WriteState;

#[doc = include_str!("../docs/write/windows.md")]
struct WriteWindows;

#[doc = include_str!("../docs/write/event-time.md")]
struct WriteEventTime;

#[doc = include_str!("../docs/write/joins.md")]
struct WriteJoins;

#[doc = include_str!("../docs/write/calls.md")]
struct WriteCalls;

#[doc = include_str!("../docs/write/bad-records.md")]
struct WriteBadRecords;

#[doc = include_str!("../docs/write/testing.md")]
struct WriteTesting;

#[doc = include_str!("../docs/connect/README.md")]
struct ConnectReadme;

#[doc = include_str!("../docs/connect/kafka.md")]
struct ConnectKafka;

#[doc = include_str!("../docs/connect/postgres-changes.md")]
struct ConnectPostgresChanges;

#[doc = include_str!("../docs/connect/files.md")]
struct ConnectFiles;

#[doc = include_str!("../docs/connect/object-stores.md")]
struct ConnectObjectStores;

#[doc = include_str!("../docs/connect/pushes.md")]
struct ConnectPushes;

#[doc = include_str!("../docs/connect/your-own.md")]
struct ConnectYourOwn;

#[doc = include_str!("../docs/run/watch.md")]
struct RunWatch;

#[doc = include_str!("../docs/run/tune.md")]
struct RunTune;

#[doc = include_str!("../docs/run/backfill.md")]
struct RunBackfill;

#[doc = include_str!("../docs/run/back-up.md")]
struct RunBackUp;

#[doc = include_str!("../docs/run/clusters.md")]
struct RunClusters;

#[doc = include_str!("../docs/addons/models.md")]
struct AddonsModels;

#[doc = include_str!("../docs/from/flink.md")]
struct FromFlink;

#[doc = include_str!("first_guesses.md")]
struct FirstGuesses;
