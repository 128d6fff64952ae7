//! The file source as the engine drives it.

use super::partition::Reading;
use super::place::Place;
use super::running::Running;
use super::settings::Settings;
use super::{FileSource, inherit, ledger, legacy, marked, plan};
use crate::formats::{Cursor, DecodePiece, Encoding, Format, Framing, Piece};
use crate::local_files::LocalFiles;
use millpond_connector::cluster::Task;
use millpond_connector::error::Result;
use millpond_connector::source::{
    Admin, Backlog, Chunks, DataLoss, FedRecord, FormerPositions, OnMalformed, Pacing, PartitionPosition, PassedOver,
    Plan, PlanRequest, Replay, Source, SourceOutput, SourcePartition, SourceStart, SourceStatus, Use,
};
use millpond_connector::time::BatchTime;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Waker;

impl<T: Send + 'static> Source for FileSource<T> {
    type Item = T;

    fn kind(&self) -> &'static str {
        "files"
    }

    fn identity(&self) -> String {
        match self.format.framing {
            Framing::FixedLength(length) => format!("{}, records of {length} bytes", self.place.description),
            _ => self.place.description.clone(),
        }
    }

    fn replay(&self) -> Replay {
        Replay::ByPosition
    }

    fn divide(&mut self, task: &Task) -> Result<()> {
        self.settings.task = Some(task.clone());
        Ok(())
    }

    fn inherit(&self, former: FormerPositions<'_>) -> Result<Vec<PartitionPosition>> {
        inherit::positions(former, self.place.store.root(), self.settings.task.as_ref())
    }

    fn start(&mut self, start: SourceStart) -> Result<()> {
        let positions = start.positions.as_deref().unwrap_or_default();
        let ledger = ledger::Ledger::decode(positions, self.place.store.root())?;
        if let Some(habits) = ledger.head.habits {
            habits.apply(&mut self.place, &mut self.format, &self.settings);
        } else {
            self.place.local = self.place.local.take().map(LocalFiles::with_partitions);
            if self.settings.has_bytes && !self.settings.has_encoding {
                self.format.encoding = Encoding::BINARY;
            }
        }
        self.running =
            Some(Running::start(self.place.clone(), self.format.clone(), self.settings.clone(), ledger, start)?);
        Ok(())
    }

    fn plan(&mut self, request: &PlanRequest) -> Result<Plan> {
        self.running()?.plan(request)
    }

    fn read(&mut self, plan: &Plan) -> Result<Vec<Arc<dyn SourcePartition<T>>>> {
        let mut reading = reading(&self.place, &self.format, &self.settings, self.running.as_ref());
        let partitions = decode_plan(&plan.read, &mut reading)?;
        Ok(reading.partitions(partitions, &self.decoder, self.marker))
    }

    fn release(&mut self, committed: BatchTime) {
        if let Some(running) = &mut self.running {
            running.planned.release(committed);
        }
    }

    fn stop_receiving(&mut self, _: std::time::Duration) -> Result<()> {
        self.running()?.stop_receiving();
        Ok(())
    }

    fn is_idle(&mut self, request: &PlanRequest, waker: &Waker) -> Result<bool> {
        waker.wake_by_ref();
        self.running()?.is_idle(request)
    }

    fn backlog(&self) -> Backlog {
        Backlog {
            is_behind: self.running.as_ref().is_some_and(Running::is_behind),
            awaits_correction: self.running.as_ref().is_some_and(|running| running.has_refused.load(Ordering::Relaxed)),
            has_pending: self.running.as_ref().is_some_and(Running::has_pending),
            ..Backlog::default()
        }
    }

    fn status(&self) -> SourceStatus {
        self.running.as_ref().map(Running::status).unwrap_or_default()
    }

    fn feed(&self, records: Vec<FedRecord>) -> Result<Arc<dyn SourcePartition<T>>> {
        let fed = FedPartition {
            records: fed_bytes(records, &self.format),
            decoder: self.decoder.clone(),
            format: self.format.clone(),
            on_malformed: self.settings.on_malformed,
        };
        Ok(marked::wrap(Arc::new(fed), self.marker))
    }

    fn pacing(&mut self) -> &mut dyn Pacing {
        self
    }

    fn admin(&mut self) -> &mut dyn Admin {
        self
    }
}

impl<T: Send + 'static> Pacing for FileSource<T> {
    fn pending_since(&mut self, request: &PlanRequest) -> Result<Option<BatchTime>> {
        self.running()?.pending_since(request)
    }

    fn expect_use(&mut self, usage: Use<'_>) {
        self.settings.awaits_ends |= matches!(usage, Use::ToTheEnd);
    }

    fn survey_partitions(&mut self) -> bool {
        self.settings.surveys = true;
        true
    }

    fn reload(&mut self) -> bool {
        self.running.as_mut().map(Running::reload).is_some()
    }

    fn is_loaded(&mut self) -> bool {
        self.running.as_mut().is_some_and(Running::is_loaded)
    }
}

impl<T: Send + 'static> Admin for FileSource<T> {
    fn can_plan_again(&self, plan: &Plan, is_first: bool) -> bool {
        let has_skipped =
            || ledger::Ledger::decode(&plan.positions, self.place.store.root()).map_or(true, |it| it.skips_files());
        // A first plan fixes which files are skipped.
        (!is_first || (self.settings.existing && !has_skipped())) && is_in_files(plan, &self.place)
    }

    fn was_withdrawn(&mut self, plan: &Plan) {
        self.running.iter_mut().for_each(|running| running.report_gone(plan));
    }

    fn passed_over(&self) -> PassedOver {
        self.running.as_ref().map(|running| running.report.passed_over()).unwrap_or_default()
    }
}

fn reading(place: &Place, format: &Format, settings: &Settings, running: Option<&Running>) -> Reading {
    Reading {
        place: place.clone(),
        format: format.clone(),
        on_malformed: settings.on_malformed,
        losses: running.filter(|_| settings.on_lost == DataLoss::Skip).map(|running| running.report.losses.clone()),
        parked: running.map(|running| running.parked.clone()).unwrap_or_default(),
        has_refused: running.map(|running| running.has_refused.clone()).unwrap_or_default(),
    }
}

/// Decodes the partitions of a plan of any version.
fn decode_plan(bytes: &[u8], reading: &mut Reading) -> Result<Vec<Vec<plan::Part>>> {
    match bytes.first() {
        None => Ok(Vec::new()),
        Some(..plan::VERSION) => legacy::translate(bytes, reading),
        Some(_) => plan::decode(bytes),
    }
}

/// Returns whether the files still have all content that a plan stores.
fn is_in_files(plan: &Plan, place: &Place) -> bool {
    plan.read.is_empty()
        || plan::decode(&plan.read).is_ok_and(|parts| parts.iter().flatten().all(|part| part.is_in_file(place)))
}

fn fed_bytes(records: Vec<FedRecord>, format: &Format) -> Vec<Vec<u8>> {
    // Restores the line end, so that an empty record becomes an empty line.
    let end: &[u8] = if matches!(format.framing, Framing::FixedLength(_)) { b"" } else { b"\n" };
    records.into_iter().map(|record| [&record.value.unwrap_or_default(), end].concat()).collect()
}

/// Records fed by a test. If the decoder needs a header, they are the lines of one file.
struct FedPartition<T> {
    records: Vec<Vec<u8>>,
    decoder: Arc<dyn DecodePiece<T>>,
    format: Format,
    on_malformed: OnMalformed,
}

impl<T: Send> SourcePartition<T> for FedPartition<T> {
    fn compute(&self, out: &mut dyn SourceOutput<T>) -> Result<()> {
        let (mut chunks, path) = (Chunks::new(out, self.on_malformed), Path::new("fed by the test"));
        let mut decode = |format: &Format, from: Cursor, bytes: &[u8]| {
            self.decoder.decode_piece(Piece { format, path, from: &from, bytes }, &mut chunks)
        };
        match self.format.without_structure() {
            Some(format) => self.records.iter().try_for_each(|bytes| decode(&format, Cursor::of_binary(0), bytes))?,
            None => decode(&self.format, Cursor::default(), &self.records.concat())?,
        }
        chunks.finish().map(drop)
    }

    fn records(&self) -> u64 {
        self.records.len() as u64
    }
}
