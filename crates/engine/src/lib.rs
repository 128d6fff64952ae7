//! The engine of Millpond: operators, planning and recovery. It knows sources and sinks only through their traits.
//!
//! Programs depend on the `millpond` crate, which re-exports the public items.
//!
//! Each folder imports only those above it here, and its `mod.rs` explains its roles and its flow.
//!
//! | folder | its job |
//! |---|---|
//! | `threads` | actors, futures and locks |
//! | `compute` | computes one batch: `Rdd`s, stages and tasks |
//! | `graph` | `Graph` and `DStream`, with which a program describes its pipeline |
//! | `operators` | all that a stream can do |
//! | `protocol` | the state machines and checks that decide, without clock, file or thread |
//! | `storage` | what outlives a process |
//! | `observe` | status, metrics and listeners |
//! | `inspect` | reads a directory from outside |
//! | `runtime` | the threads that carry out what `protocol` decides |
//! | `context` | `Builder`, and the life of one context |
//! | `cluster` | a process that runs several contexts, as its share of an application |
//! | `handles` | `StreamingContext`, `Running` and `LiveState`, which users hold |

mod cluster;
mod compute;
mod context;
mod graph;
mod handles;
pub mod inspect;
mod macros;
mod observe;
mod operators;
mod protocol;
mod runtime;
pub mod simulation;
mod storage;
mod threads;

pub use cluster::{ClusterStatus, InCluster, MemberStatus, TaskMove, TaskStatus};
pub use compute::batch::{self, BatchContext, Broadcast};
pub use compute::exec::{Accumulator, Speculation};
pub use compute::rdd::{self, Rdd};
pub use context::builder::Builder;
pub use context::testing;
pub use handles::{Running, StreamingContext};
pub use millpond_state::StateBackend;
pub use observe::listen;
pub use observe::status::{ContextState, Progress};
pub use operators::calls::settings as calls;
pub use protocol::admin as orders;
pub use protocol::missed::MissedSlides;
pub use protocol::pacing::rate;
pub use stream::{
    DStream, Difference, Epoch, Feed, Graph, Grouped, Lagged, MaterializedTable, PartInfo, State, Subscription,
    Summand, Values, VersionedTable,
};
pub use threads::pending::Pending;

/// The types of the console that programs need.
#[cfg(feature = "console")]
pub mod console {
    pub use millpond_console::{Console, Request, Response};
}

/// Reading the state of a running context.
pub mod state {
    pub use crate::context::live_state::{AsOf, Get, GetMany, Scan};
    pub use crate::handles::LiveState;
}

/// [`DStream`], a sequence of `Rdd`s with one per batch, and the [`Graph`] in which streams are described.
///
/// Every operator on a stream is an operator on each of its `Rdd`s. An operator consumes its input stream. To use a
/// stream twice, clone it: its batches are still computed once (H14).
pub mod stream {
    pub use crate::graph::Graph;
    pub use crate::graph::epoch::Epoch;
    pub use crate::graph::part_info::PartInfo;
    pub use crate::graph::stream::DStream;
    pub use crate::operators::calls::{Feed, Lagged, Replies, Subscription};
    pub use crate::operators::per_batch::remember::Slices;
    pub use crate::operators::state::by_batch::{Table, TableRow};
    pub use crate::operators::state::global::{BatchRecords, GlobalState};
    pub use crate::operators::state::map_with_state::State;
    pub use crate::operators::state::updates::{Updated, Updates, Values};
    pub use crate::operators::tables::{
        Difference, Grouped, LatestRows, MaterializedTable, RowsForEvents, Summand, VersionedTable,
    };
    pub use crate::operators::{collections, entity, event_time as event};
}

/// What add-ons and language bindings need, and programs do not. It may change in any release.
pub mod extend {
    pub use crate::cluster::open::OneTask;
    pub use crate::cluster::status::ClusterStatusOrders;
    pub use crate::compute::exec::enter_function;
    pub use crate::context::supervisor::notify_systemd;
    pub use crate::graph::input_rules::GraphInputRules;
    pub use crate::graph::key_forms::GraphKeyForms;
    pub use crate::graph::key_forms::KeyForms;
    pub use crate::graph::key_forms::StreamKeyForms;
    pub use crate::graph::pacing::GraphPacing;
    pub use crate::graph::parts::GraphChanges;
    pub use crate::graph::readings::GraphReadings;
    pub use crate::graph::step_names::GraphFunctions;
    pub use crate::graph::steps::GraphSteps;
    pub use crate::handles::end::ContextEnd;
    pub use crate::handles::running::RunningSupervision;
    pub use crate::handles::watch::RunningCheckpoints;
    pub use crate::inspect::state::SavedStateRows;
    pub use crate::operators::calls::replies::RepliesByHand;
    pub use crate::operators::entity::builder::InterpretedEntities;
    pub use crate::operators::event_time::EventPieces;
    pub use crate::operators::event_time::join::{EventKeyForms, EventPartners};
    pub use crate::operators::event_time::screened::EventScreened;
    pub use crate::operators::event_time::shuffle::EventKeepingKeys;
    pub use crate::operators::event_time::wiring::EventKeyTexts;
    pub use crate::operators::extend::StreamSlides;
    pub use crate::operators::per_batch::keyed::PairPieces;
    pub use crate::operators::per_batch::narrow::StreamPieces;
    pub use crate::operators::replacements::GraphReplacements;
    pub use crate::operators::replacements::ViewChanges;
    pub use crate::operators::shuffle::earlier::GraphTasks;
    pub use crate::operators::shuffle::operator::StreamRouting;
    pub use crate::operators::state::global::BatchChoice;
    pub use crate::operators::state::global::ReplicatedState;
    pub use crate::operators::state::map_with_state::InterpretedState;
    pub use crate::operators::state::map_with_state::Interpreter;
    pub use crate::operators::state::map_with_state::StateEnd;
    pub use crate::operators::state::update::ChunkUpdates;
    pub use crate::operators::state::updates::InterruptibleValues;
    pub use crate::operators::tables::StreamOrigin;
    pub use crate::operators::tables::TableEdits;
    pub use crate::operators::tables::TableKeyForms;
    pub use crate::operators::tables::derived::DerivedTable;
    pub use crate::operators::tables::fills::FirstRecord;
    pub use crate::operators::tables::handles::TableHandles;
    pub use crate::operators::tables::joins::TableJoinParts;
    pub use crate::operators::tables::keyed::MirroredTable;
    pub use crate::operators::tables::versioned::RankedTable;
    pub use crate::storage::rescale::saved::save_cluster;
    pub use millpond_state::hash;
}
