//! A source without its type, so that the guards around its calls are compiled once.

use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use millpond_connector::source::{
    Division, FedRecord, FormerPositions, MalformedRecord, NextTime, PartitionPosition, PassedOver, Plan, PlanRequest,
    Prefetch, Replay, SeekTo, Source, SourceOutput, SourceStart, SourceStatus, Use,
};
use millpond_connector::{BatchTime, Error, Need, Result};

use super::event::Surveyed;
use super::source::{Input, Planned};

pub(super) struct Typed<S>(pub(super) S);

macro_rules! erased {
    ($($method:ident($this:ty $(, $name:ident: $type:ty)*) $(-> $result:ty)?;)*) => {
        pub(super) trait Erased: Send {
            $(fn $method(self: $this $(, $name: $type)*) $(-> $result)?;)*
            fn read(&mut self, plan: &Plan, surveyed: Surveyed) -> Result<Input>;
            fn list(&mut self, plan: &Plan, each: &mut dyn FnMut(MalformedRecord)) -> Result<()>;
            fn feed(&self, records: Vec<FedRecord>) -> Result<Input>;
        }

        impl<S: Source> Erased for Typed<S> {
            $(fn $method(self: $this $(, $name: $type)*) $(-> $result)? { self.0.$method($($name),*) })*

            fn read(&mut self, plan: &Plan, surveyed: Surveyed) -> Result<Input> {
                Ok(Arc::<Planned<S::Item>>::new((self.0.read(plan)?, surveyed)))
            }

            fn list(&mut self, plan: &Plan, each: &mut dyn FnMut(MalformedRecord)) -> Result<()> {
                self.0.read(plan)?.iter().try_for_each(|part| part.compute(&mut Listing(each)))
            }

            fn feed(&self, records: Vec<FedRecord>) -> Result<Input> {
                Ok(Arc::<Planned<S::Item>>::new((vec![self.0.feed(records)?], Surveyed::Never)))
            }
        }
    };
}

erased! {
    kind(&Self) -> &'static str;
    identity(&Self) -> String;
    division(&Self) -> Division;
    relays_pushes(&Self) -> bool;
    deduplicates_for(&Self) -> Option<Duration>;
    replay(&Self) -> Replay;
    inherit(&Self, former: FormerPositions<'_>) -> Result<Vec<PartitionPosition>>;
    check_start(&Self, positions: &[PartitionPosition]) -> Result<()>;
    seek(&Self, position: &[u8], to: SeekTo) -> Result<Vec<u8>>;
    needs(&Self, application: &str) -> Result<Vec<Need>>;
    next_time(&Self) -> Option<NextTime>;
    is_fetching(&Self, request: &PlanRequest) -> bool;
    has_pending(&Self) -> bool;
    is_behind(&Self) -> bool;
    can_hurry(&Self) -> bool;
    lacks_table(&Self, table: &str, positions: &[PartitionPosition]) -> bool;
    can_plan_again(&Self, plan: &Plan, is_first: bool) -> bool;
    awaits_correction(&Self) -> bool;
    was_withdrawn(&mut Self, plan: &Plan);
    is_idle(&mut Self, request: &PlanRequest, waker: &Waker) -> Result<bool>;
    status(&Self) -> SourceStatus;
    passed_over(&Self) -> PassedOver;
    survey_partitions(&mut Self) -> bool;
    is_loaded(&mut Self) -> bool;
    reload(&mut Self) -> bool;
    expect_use(&mut Self, usage: Use<'_>);
    prefetch(&mut Self, prefetch: &Prefetch<'_>);
    start(&mut Self, start: SourceStart) -> Result<()>;
    plan(&mut Self, request: &PlanRequest) -> Result<Plan>;
    pending_since(&mut Self, request: &PlanRequest) -> Result<Option<BatchTime>>;
    follow_arrivals(&mut Self, newest: BatchTime) -> Option<BatchTime>;
    release(&mut Self, committed: BatchTime);
    stop_receiving(&mut Self, limit: Duration) -> Result<()>;
    stop(&mut Self);
}

/// Looks at each record, and has none decoded.
struct Listing<'a>(&'a mut dyn FnMut(MalformedRecord));

impl<T> SourceOutput<T> for Listing<'_> {
    fn records(&mut self, _: Vec<T>) -> Result<()> {
        Err(Error::configuration("a source does not say where its records are from"))
    }

    fn screens(&self) -> bool {
        true
    }

    fn admits(&mut self, record: &dyn Fn() -> MalformedRecord) -> bool {
        self.0(record());
        false
    }

    fn wants_malformed(&self) -> bool {
        true
    }

    fn malformed(&mut self, record: MalformedRecord) -> Result<()> {
        self.0(record);
        Ok(())
    }

    fn skipped(&mut self, _: u64, _: &str) {}
}
