//! The panes of a window after a rescale.
//!
//! A single task counts its slides from another time than several, and tasks stop before or after a slide. The panes of each old task
//! are therefore moved in time, until its last slide is that of the new task. Each record is then in as many windows as without a rescale.

use std::any::Any;
use std::collections::BTreeMap;

use millpond_connector::codec;
use millpond_connector::error::Result;
use millpond_state::KeyBytes;

use super::panes::{CHUNK_RECORDS, GROUP_SHIFT};
use super::rows::{List, Row};
use super::run::Slide;
use crate::compute::rdd::{Value, as_type, unboxed};
use crate::operators::state::{Parent, PartitionKeys, Rescaled, Rows, Share, Stateful};

/// A record of any type, so that the maps of a rescale are compiled once.
pub(super) type AnyRecord = Box<dyn Any>;
pub(super) type KeyOf<'a> = &'a dyn Fn(&mut dyn Any) -> Result<KeyBytes>;

/// The panes of one group.
#[derive(Default)]
pub(super) struct Inherited {
    /// By their new times: the records, and whether some were lost.
    pub(super) panes: BTreeMap<u64, (Vec<AnyRecord>, bool)>,
    pub(super) turned: u64,
}

fn last_slide_ms((batch_ms, zero_ms): (u64, u64), slide_ms: u64) -> u64 {
    batch_ms - batch_ms.saturating_sub(zero_ms) % slide_ms
}

pub(super) fn panes<T: Value, W: Slide<T>>(
    table: &Stateful<Row<T>>,
    heritage: &Rescaled<'_>,
    work: &W,
    slide_ms: u64,
    tumbles: bool,
) -> Result<()> {
    let slid_ms = last_slide_ms(heritage.clock_ms, slide_ms);
    table.rebuild(heritage, &mut |keys, parents| {
        let (codec, mut boxed) = (table.key_codec(), Vec::new());
        for (parent, rows) in parents {
            boxed.push((parent, converted(rows, |record| Box::new(record) as AnyRecord)));
        }
        let key_of: KeyOf<'_> = &|record| work.key_of(&codec, as_type(record));
        let settle = &|old: &mut Inherited| work.settle(old, slid_ms, key_of);
        let merge =
            Merge { heritage, slide_ms, slid_ms, tumbles, has_rows_of_keys: W::HAS_ROWS_OF_KEYS, key_of, settle };
        Ok(converted(merge.rows(keys, boxed)?, unboxed))
    })?;
    work.settle_keys(heritage)
}

fn converted<T, U>(rows: Rows<Row<T>>, convert: fn(T) -> U) -> Rows<Row<U>> {
    let mut all = Vec::new();
    for (key, row) in rows {
        let row = match row {
            Row::List(list) => Row::List(list),
            Row::Pane { chunks, next } => Row::Pane { chunks, next },
            Row::Chunk(records) => Row::Chunk(records.into_iter().map(convert).collect()),
        };
        all.push((key, row));
    }
    all
}

/// Merges the panes that old tasks have for one partition.
struct Merge<'a> {
    heritage: &'a Rescaled<'a>,
    slide_ms: u64,
    /// The last slide of the new task.
    slid_ms: u64,
    tumbles: bool,
    has_rows_of_keys: bool,
    key_of: KeyOf<'a>,
    settle: &'a dyn Fn(&mut Inherited) -> Result<()>,
}

impl Merge<'_> {
    fn rows(
        self,
        keys: &PartitionKeys,
        parents: Vec<(&Parent<'_>, Rows<Row<AnyRecord>>)>,
    ) -> Result<Rows<Row<AnyRecord>>> {
        let Merge { heritage, slide_ms, slid_ms, tumbles, has_rows_of_keys, key_of, settle } = self;
        let mut groups = BTreeMap::<u32, Inherited>::new();
        for (parent, rows) in parents {
            for (group, mut old) in
                moved(rows, has_rows_of_keys, last_slide_ms(parent.clock_ms, slide_ms), slid_ms, heritage.clock_ms.0)?
            {
                for (records, _) in old.panes.values_mut().filter(|_| heritage.share != Share::All) {
                    for mut record in std::mem::take(records) {
                        records.extend(heritage.share.has(key_of(&mut *record)?.as_bytes()).then_some(record));
                    }
                }
                settle(&mut old)?;
                let all = groups.entry(group).or_default();
                all.turned = all.turned.max(old.turned);
                for (time, (records, has_lost)) in
                    old.panes.into_iter().filter(|(_, pane)| !pane.0.is_empty() || pane.1)
                {
                    let pane = all.panes.entry(time).or_default();
                    pane.0.extend(records);
                    pane.1 |= has_lost;
                }
            }
        }
        let has_end = tumbles && groups.values().any(|group| !group.panes.is_empty());
        let mut rows = Vec::from_iter(has_end.then_some(((0, 1), Row::Pane { chunks: 0, next: Some(slid_ms) })));
        groups.into_iter().for_each(|(group, all)| add_rows(group << GROUP_SHIFT, all, slid_ms, &mut rows));
        rows.into_iter().map(|(key, row)| Ok((keys.key(&key)?.1, row))).collect()
    }
}

/// Returns the groups of an old task, whose last slide moves from `from_ms` to `to_ms`. Panes stay before the batch after `batch_ms`.
fn moved(
    rows: Rows<Row<AnyRecord>>,
    has_rows_of_keys: bool,
    from_ms: u64,
    to_ms: u64,
    batch_ms: u64,
) -> Result<BTreeMap<u32, Inherited>> {
    let (mut lists, mut chunks) = (BTreeMap::new(), BTreeMap::new());
    for (key, row) in rows {
        let (time, index, _salt): (u64, u32, u32) = codec::decode(&key)?;
        match row {
            Row::List(list) => _ = lists.insert(index >> GROUP_SHIFT, list),
            _ if time == 0 || index.is_multiple_of(1 << GROUP_SHIFT) => {}
            chunk => _ = chunks.insert((time, index), chunk),
        }
    }
    // The rows of keys contain exactly the panes that have entered.
    let has_entered = |(time, index): (u64, u32)| match lists.get(&(index >> GROUP_SHIFT)).filter(|_| has_rows_of_keys)
    {
        Some(list) => list.entering.is_none_or(|first| time < first),
        None => time <= from_ms,
    };
    let from_ms = chunks.keys().filter(|at| has_entered(**at)).map(|(time, _)| *time).fold(from_ms, u64::max);
    let shifted = |time: u64| (time + to_ms).saturating_sub(from_ms).max(1);
    let empty = |list: &List| Inherited {
        turned: if list.turned > 1 { shifted(list.turned) } else { list.turned },
        ..Inherited::default()
    };
    let mut groups = BTreeMap::from_iter(lists.iter().map(|(group, list)| (*group, empty(list))));
    for (at @ (time, index), chunk) in chunks {
        let time = if has_entered(at) { shifted(time) } else { shifted(time).min(batch_ms).max(to_ms + 1) };
        let pane = groups.entry(index >> GROUP_SHIFT).or_default().panes.entry(time).or_default();
        match chunk {
            Row::Chunk(records) => pane.0.extend(records),
            _ => pane.1 = true,
        }
    }
    Ok(groups)
}

fn add_rows(
    first: u32,
    Inherited { mut panes, turned }: Inherited,
    slid_ms: u64,
    rows: &mut Vec<((u64, u32), Row<AnyRecord>)>,
) {
    let times = || panes.keys().copied();
    let list = List {
        oldest: times().next(),
        newest: times().next_back(),
        entering: times().find(|time| *time > slid_ms),
        turned,
    };
    rows.extend((list != List::default()).then_some(((0, first), Row::List(list))));
    while let Some((time, (records, has_lost))) = panes.pop_first() {
        let (count, mut records) = (records.len().div_ceil(CHUNK_RECORDS), records.into_iter());
        let chunks = (0..count).map(|_| Row::Chunk(records.by_ref().take(CHUNK_RECORDS).collect()));
        let chunks = Vec::from_iter(chunks.chain(has_lost.then_some(Row::Pane { chunks: 0, next: None })));
        rows.push(((time, first), Row::Pane { chunks: chunks.len() as u32, next: panes.keys().next().copied() }));
        rows.extend((first + 1..).zip(chunks).map(|(index, chunk)| ((time, index), chunk)));
    }
}
