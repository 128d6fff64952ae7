//! A source without its type, so that the guards around its calls are compiled once.

use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use millpond_connector::source::{
    Admin, Backlog, Capabilities, FedRecord, FormerPositions, MalformedRecord, Pacing, PartitionPosition, Plan,
    PlanRequest, Replay, Source, SourceOutput, SourceStart, SourceStatus,
};
use millpond_connector::{BatchTime, Error, Result};

use super::source::{Input, Planned, Surveyed};

pub(crate) struct Typed<S>(pub(crate) S);

macro_rules! erased {
    ($($method:ident($this:ty $(, $name:ident: $type:ty)*) $(-> $result:ty)?;)*) => {
        pub(crate) trait Erased: Send {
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
    describe(&Self) -> String;
    replay(&Self) -> Replay;
    start(&mut Self, start: SourceStart) -> Result<()>;
    plan(&mut Self, request: &PlanRequest) -> Result<Plan>;
    release(&mut Self, committed: BatchTime);
    capabilities(&Self) -> Capabilities;
    is_idle(&mut Self, request: &PlanRequest, waker: &Waker) -> Result<bool>;
    backlog(&Self) -> Backlog;
    status(&Self) -> SourceStatus;
    stop_receiving(&mut Self, limit: Duration) -> Result<()>;
    stop(&mut Self);
    inherit(&Self, former: FormerPositions<'_>) -> Result<Vec<PartitionPosition>>;
    pacing(&mut Self) -> &mut dyn Pacing;
    admin(&mut Self) -> &mut dyn Admin;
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
