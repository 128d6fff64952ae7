//! The panes of a window after a rescale.
//!
//! A single task counts its slides from another time than several, and tasks stop before or after a slide. The panes of each old task
//! are therefore moved in time, until its last slide is that of the new task. Each record is then in as many windows as without a rescale.

use std::collections::BTreeMap;

use millpond_connector::codec;
use millpond_connector::error::Result;

use super::panes::{CHUNK_RECORDS, GROUP_SHIFT};
use super::rows::{List, Row};
use super::run::Slide;
use crate::rdd::Value;
use crate::stream::state::{Heritage, Rows, Share, Stateful};

/// The panes of one group.
pub(super) struct Inherited<T> {
    /// By their new times: the records, and whether some were lost.
    pub(super) panes: BTreeMap<u64, (Vec<T>, bool)>,
    pub(super) turned: u64,
}

impl<T> Default for Inherited<T> {
    fn default() -> Self {
        Inherited { panes: BTreeMap::new(), turned: 0 }
    }
}

fn last_slide_ms((batch_ms, zero_ms): (u64, u64), slide_ms: u64) -> u64 {
    batch_ms - batch_ms.saturating_sub(zero_ms) % slide_ms
}

pub(super) fn panes<T: Value, W: Slide<T>>(
    table: &Stateful<Row<T>>,
    heritage: &Heritage<'_>,
    work: &W,
    slide_ms: u64,
    tumbles: bool,
) -> Result<()> {
    let slid_ms = last_slide_ms(heritage.clock_ms, slide_ms);
    table.rebuild(heritage, &mut |keys, parents| {
        let (mut groups, codec) = (BTreeMap::<u32, Inherited<T>>::new(), table.key_codec());
        for (parent, rows) in parents {
            for (group, mut old) in
                moved::<T, W>(rows, last_slide_ms(parent.clock_ms, slide_ms), slid_ms, heritage.clock_ms.0)?
            {
                for (records, _) in old.panes.values_mut().filter(|_| heritage.share != Share::All) {
                    for record in std::mem::take(records) {
                        records.extend(heritage.share.has(work.key_of(&codec, &record)?.as_bytes()).then_some(record));
                    }
                }
                work.settle(&mut old, slid_ms, &codec)?;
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
    })?;
    work.settle_keys(heritage)
}

/// Returns the groups of an old task, whose last slide moves from `from_ms` to `to_ms`. Panes stay before the batch after `batch_ms`.
fn moved<T: Value, W: Slide<T>>(
    rows: Rows<Row<T>>,
    from_ms: u64,
    to_ms: u64,
    batch_ms: u64,
) -> Result<BTreeMap<u32, Inherited<T>>> {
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
    let has_entered =
        |(time, index): (u64, u32)| match lists.get(&(index >> GROUP_SHIFT)).filter(|_| W::HAS_ROWS_OF_KEYS) {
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

fn add_rows<T: Clone>(
    first: u32,
    Inherited { mut panes, turned }: Inherited<T>,
    slid_ms: u64,
    rows: &mut Vec<((u64, u32), Row<T>)>,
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
        let chunks = records.chunks(CHUNK_RECORDS).map(|chunk| Row::Chunk(chunk.to_vec()));
        let chunks = Vec::from_iter(chunks.chain(has_lost.then_some(Row::Pane { chunks: 0, next: None })));
        rows.push(((time, first), Row::Pane { chunks: chunks.len() as u32, next: panes.keys().next().copied() }));
        rows.extend((first + 1..).zip(chunks).map(|(index, chunk)| ((time, index), chunk)));
    }
}
