//! Stores the records that a shuffle has read and not delivered: parts of incomplete batches, and
//! what was on its way in an application with other tasks that this one continues. They are state,
//! so they are delivered exactly once.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, PoisonError, RwLock};

use millpond_connector::cluster::Shuffled;
use millpond_connector::codec;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_state::{Operator, OperatorSpec, Partition, Slot, StateReader, StateStore, hash};

use super::label::{Kind, Labelled, Sender, unlabelled};
use super::ledger::Ledger;
use crate::operators::state::AnyOperator;
use crate::operators::tables::loads::{Report, TableLoad};

/// Suffix of the shuffle's name for the stored records.
pub(crate) const INHERITED: &str = "/inherited";
/// Size at which a stored row is full.
const ROW_BYTES: usize = 256 << 10;
/// The number of the row with the ledger, and the version of its layout. Without that row, all others are inherited.
const LEDGER: u64 = u64::MAX;
const LEDGER_VERSION: u8 = 1;

/// Which new tasks get a record that was on its way to an old one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    ByShard,
    /// All that have a shard of the old task.
    ToAll,
    /// It is about the old tasks.
    Nowhere,
}

/// Keys and values of records. The rows are numbered from 0.
type Row = Vec<(Vec<u8>, Vec<u8>)>;

fn records_of(row: Row) -> impl Iterator<Item = Shuffled> {
    row.into_iter().map(|(key, value)| Shuffled { key, value })
}

/// The stored records of a shuffle. Most of the time there are none.
pub(crate) struct Inbox {
    pub(crate) shuffle: String,
    /// Takes a record without its label.
    route: fn(&Shuffled) -> Route,
    /// Set if the shuffle carries the edits of a table.
    pub(crate) table: OnceLock<Arc<TableLoad>>,
    name: String,
    open: RwLock<Option<(Operator<Row>, u16, usize)>>,
}

impl Inbox {
    /// Returns whether a record of the shuffle is one that the program must get: no watermark, no end of a batch, and no result of an
    /// empty batch in a drain.
    pub(crate) fn is_of_program(&self, record: &Shuffled) -> Result<bool> {
        Ok(Kind::of(record)?.is_some_and(Kind::must_arrive) && self.route_of(record)? != Route::Nowhere)
    }

    /// Returns which new tasks get a record, which has its label.
    pub(crate) fn route_of(&self, record: &Shuffled) -> Result<Route> {
        Ok(match Kind::of(record)? {
            Some(Kind::Ids) => Route::ToAll,
            Some(Kind::Failure) => Route::ByShard,
            _ => unlabelled(record)?.as_ref().map_or(Route::Nowhere, self.route),
        })
    }

    pub(crate) fn new(shuffle: &str, route: fn(&Shuffled) -> Route) -> Self {
        Inbox {
            shuffle: shuffle.to_owned(),
            route,
            table: OnceLock::new(),
            name: format!("{shuffle}{INHERITED}"),
            open: RwLock::default(),
        }
    }

    fn rows(&self) -> Result<Rows<'_>> {
        let open = self.open.read().unwrap_or_else(PoisonError::into_inner).clone();
        let closed = || Error::new(ErrorKind::Restart, format!("`{}` is not open", self.name));
        let (operator, shards, partitions) = open.ok_or_else(closed)?;
        Ok(Rows { name: &self.name, operator, shards, partitions, locked: BTreeMap::new() })
    }

    /// Stores inherited records, in order.
    pub(crate) fn fill(&self, store: &StateStore, records: Vec<Shuffled>) -> Result<()> {
        self.open(store)?;
        let mut rows = self.rows()?;
        self.close();
        store.hold_changes(true);
        rows.store(records, &mut 0)?;
        rows.commit()?;
        store.hold_changes(false);
        Ok(())
    }

    /// Returns the records that a checkpoint has under the name `operator`, in order.
    pub(crate) fn stored(checkpoint: &StateReader, operator: &str) -> Result<Vec<Shuffled>> {
        let mut rows = BTreeMap::<u64, Row>::new();
        checkpoint.scan_typed(operator, |key, row| codec::decode(key).map(|key| rows.insert(key, row).is_none()))?;
        rows.remove(&LEDGER);
        Ok(rows.into_values().flat_map(records_of).collect())
    }

    /// Adds the records that a batch has read to the ledger.
    pub(crate) fn receive(&self, records: Vec<Shuffled>) -> Result<Arrival<'_>> {
        let (mut rows, mut ready) = (self.rows()?, BTreeMap::<_, Vec<_>>::new());
        let count = rows.operator.keys();
        let stored = if count > 0 { rows.get(LEDGER)? } else { None };
        let mut ledger: Ledger = match stored.as_deref() {
            None => Ledger::default(),
            Some([(version, ledger)]) if *version == [LEDGER_VERSION] => codec::decode(ledger)?,
            Some(_) => return Err(Error::newer_format(format_args!("`{}`", self.name), "another ledger")),
        };
        for number in 0..if stored.is_none() { count } else { 0 } {
            for record in records_of(rows.take(number)?) {
                if let Labelled::Record(sender, ..) = Labelled::read(&record.value)? {
                    ready.entry(sender.map(|(time_ms, _)| time_ms)).or_default().push(record);
                }
            }
        }
        let (mut fresh, mut reports) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
        for record in records {
            match Labelled::read(&record.value)? {
                Labelled::Record(None, ..) => ready.entry(None).or_default().push(record),
                Labelled::Record(Some(sender), ..) => fresh.entry(sender).or_default().push(record),
                Labelled::End(sender, shuffles, report) => {
                    ledger.parts.entry(sender).or_default().ends_in = shuffles;
                    reports.push((sender, report));
                }
            }
        }
        fresh.keys().for_each(|sender| _ = ledger.parts.entry(*sender).or_default());
        Ok(Arrival { rows, stored, ledger, ready, fresh, table: self.table.get().map(|table| (&**table, reports)) })
    }
}

impl AnyOperator for Inbox {
    fn name(&self) -> &str {
        &self.name
    }

    fn open(&self, store: &StateStore) -> Result<()> {
        let rows = store.operator(OperatorSpec::new(&*self.name, "inherited records").keys::<u64>().hidden(true))?;
        let options = store.options();
        *self.open.write().unwrap_or_else(PoisonError::into_inner) = Some((rows, options.shards, options.partitions));
        Ok(())
    }

    fn close(&self) {
        *self.open.write().unwrap_or_else(PoisonError::into_inner) = None;
    }
}

/// An inbox during one batch.
pub(crate) struct Arrival<'a> {
    rows: Rows<'a>,
    /// The row of the ledger before the batch.
    stored: Option<Row>,
    pub(crate) ledger: Ledger,
    /// Records that wait for nothing, because they are inherited or have no label. The key is the time in their label.
    ready: BTreeMap<Option<u64>, Vec<Shuffled>>,
    fresh: BTreeMap<Sender, Vec<Shuffled>>,
    table: Option<(&'a TableLoad, Vec<(Sender, Report)>)>,
}

impl Arrival<'_> {
    /// Returns the records of the complete batches by time, and stores the others.
    pub(crate) fn deliver(self, complete: &[Sender], now_ms: u64) -> Result<BTreeMap<u64, Vec<Shuffled>>> {
        let Arrival { mut rows, stored, mut ledger, ready, mut fresh, table } = self;
        let mut delivered = BTreeMap::<_, Vec<_>>::new();
        // What has no label, or was sent by the former tasks, comes first, whatever their clocks said.
        let first_ms = complete.first().map_or(now_ms, |(time_ms, _)| *time_ms);
        let oldest_ms = ready.keys().flatten().next().copied().unwrap_or(first_ms);
        for (time_ms, records) in ready {
            delivered.entry(time_ms.unwrap_or(oldest_ms).min(first_ms)).or_default().extend(records);
        }
        for sender in complete {
            let Some(part) = ledger.parts.remove(sender) else { continue };
            let records = delivered.entry(sender.0).or_default();
            for number in part.rows {
                records.extend(records_of(rows.take(number)?));
            }
            records.extend(fresh.remove(sender).unwrap_or_default());
        }
        for (sender, records) in fresh {
            let (part, first) = (ledger.parts.entry(sender).or_default(), ledger.next_row);
            part.bytes += rows.store(records, &mut ledger.next_row)?;
            part.rows.extend(first..ledger.next_row);
        }
        if let Some((table, reports)) = table {
            table.receive(reports, &ledger);
        }
        let mut encoded = Vec::new();
        codec::encode(&ledger, &mut encoded)?;
        let row = (!ledger.is_empty()).then(|| vec![(vec![LEDGER_VERSION], encoded)]);
        if row != stored {
            rows.replace(LEDGER, row)?;
        }
        rows.commit().map(|()| delivered)
    }
}

/// Changes rows. All are committed together, because a partition that has spilled allows no further look-up.
struct Rows<'a> {
    name: &'a str,
    operator: Operator<Row>,
    shards: u16,
    partitions: usize,
    locked: BTreeMap<usize, Partition<Row>>,
}

impl Rows<'_> {
    fn load(&mut self, number: u64) -> Result<(&mut Partition<Row>, Slot)> {
        let mut key = Vec::new();
        codec::encode(&number, &mut key)?;
        let hash = hash::key_hash(&key);
        let index = hash::partition_of(hash, self.shards, self.partitions);
        let partition = self.locked.entry(index).or_insert_with(|| self.operator.partition(index));
        let slot = partition.slot(hash, &key);
        partition.load_misses()?;
        Ok((partition, slot))
    }

    fn get(&mut self, number: u64) -> Result<Option<Row>> {
        self.load(number).map(|(partition, slot)| partition.get(slot).cloned())
    }

    fn replace(&mut self, number: u64, row: Option<Row>) -> Result<Option<Row>> {
        self.load(number).map(|(partition, slot)| std::mem::replace(partition.get_mut(slot), row))
    }

    fn take(&mut self, number: u64) -> Result<Row> {
        let row = self.replace(number, None)?;
        row.ok_or_else(|| Error::new(ErrorKind::Restore, format!("`{}` lacks row {number}", self.name)))
    }

    /// Stores records in the rows from `next` on, and returns their size.
    fn store(&mut self, records: Vec<Shuffled>, next: &mut u64) -> Result<u64> {
        let (mut records, mut all_bytes) = (records.into_iter().peekable(), 0);
        while records.peek().is_some() {
            let (mut row, mut bytes) = (Row::new(), 0);
            while let Some(Shuffled { key, value }) = records.next_if(|_| bytes < ROW_BYTES) {
                bytes += key.len() + value.len();
                row.push((key, value));
            }
            self.replace(*next, Some(row))?;
            *next += 1;
            all_bytes += bytes as u64;
        }
        Ok(all_bytes)
    }

    fn commit(self) -> Result<()> {
        self.locked.into_values().try_for_each(|mut partition| Ok(partition.commit_task()?))
    }
}
