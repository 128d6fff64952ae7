//! Runs the examples in the documents as tests.

#[doc = include_str!("../docs/tutorial.md")]
struct Tutorial;

#[doc = include_str!("../docs/guide.md")]
struct Guide;

#[doc = include_str!("../docs/cluster.md")]
struct Clusters;

#[doc = include_str!("../docs/connectors/kafka-hosted.md")]
struct HostedKafka;

#[doc = include_str!("../docs/connectors/kafka-records.md")]
struct KafkaRecords;

#[doc = include_str!("../docs/ml/README.md")]
struct Models;

#[doc = include_str!("../docs/ml/offline.md")]
struct OfflineModels;

#[doc = include_str!("../docs/settings.md")]
struct Settings;

#[doc = include_str!("../docs/operators/rdd.md")]
struct OfRdd;

#[doc = include_str!("../docs/operators/per-batch.md")]
struct PerBatch;

#[doc = include_str!("../docs/operators/joins.md")]
struct Joins;

#[doc = include_str!("../docs/operators/tables.md")]
struct TableOperators;

#[doc = include_str!("../docs/operators/collections.md")]
struct Collections;

#[doc = include_str!("../docs/operators/entities.md")]
struct Entities;

#[doc = include_str!("../docs/operators/windows.md")]
struct Windows;

#[doc = include_str!("../docs/operators/event-time.md")]
struct EventTime;

#[doc = include_str!("../docs/operators/keyed-state.md")]
struct KeyedState;

#[doc = include_str!("../docs/operators/types.md")]
struct Types;

#[doc = include_str!("../docs/operators/sources.md")]
struct Sources;

#[doc = include_str!("../docs/operators/files.md")]
struct Files;

#[doc = include_str!("../docs/operators/file-formats.md")]
struct FileFormats;

#[doc = include_str!("../docs/operators/calls.md")]
struct Calls;

#[doc = include_str!("../docs/operators/requests.md")]
struct Requests;

#[doc = include_str!("../docs/store.md")]
struct Store;

#[doc = include_str!("../docs/how-to/get-past-a-record.md")]
struct GetPastARecord;

#[doc = include_str!("../docs/operators/pushes.md")]
struct Pushes;

#[doc = include_str!("../docs/connectors/receivers.md")]
struct Receivers;

#[doc = include_str!("../docs/connectors/postgres.md")]
struct Postgres;

#[doc = include_str!("../docs/connectors/postgres-changes.md")]
struct PostgresChanges;

#[doc = include_str!("../docs/connectors/mirrors.md")]
struct Mirrors;

#[doc = include_str!("../docs/connectors/object-stores.md")]
struct Objects;

#[doc = include_str!("../docs/connectors/tables.md")]
struct Tables;

#[doc = include_str!("../docs/operators/output.md")]
struct OfOutput;

#[doc = include_str!("../docs/from-flink.md")]
struct FromFlink;

#[doc = include_str!("../docs/state.md")]
struct State;

#[doc = include_str!("../docs/how-to/watch.md")]
struct Watch;

#[doc = include_str!("../docs/how-to/tune.md")]
struct Tune;

#[doc = include_str!("../docs/how-to/backfill.md")]
struct Backfill;

#[doc = include_str!("../docs/how-to/test.md")]
struct Test;

#[doc = include_str!("../docs/how-to/malformed-records.md")]
struct MalformedRecords;

#[doc = include_str!("../docs/how-to/personal-data.md")]
struct PersonalData;

#[doc = include_str!("../docs/how-to/rescale.md")]
struct Rescale;

#[doc = include_str!("first_guesses.md")]
struct FirstGuesses;
