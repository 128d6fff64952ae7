//! Turns the changes of a table into edits, and brings each to the task that has its row.

use millpond_state::{KeyBytes, hash};

use crate::compute::rdd::{Key, Value};
use crate::graph::scope::Scope;
use crate::graph::stream::DStream;
use crate::operators::shuffle::inbox::Route;
use crate::operators::shuffle::operator::Wire;
use millpond_connector::cluster::{SHARDS, Shuffled, task_of_shard};
use millpond_connector::codec::{self, KeyCodec};
use millpond_connector::error::{Error, ErrorKind};
use millpond_connector::source::{RowEdit, Stamp, TableChange, TableEdit};

pub(super) type Stamped<K, R> = (Stamp, TableEdit<K, R>);

const NOT_THE_KEY: &str = "the function of as_table must return the primary key of the table, because a delete carries nothing \
                           else. For several columns, return a tuple in the order of the key";

/// Converts changes, and checks that `key_of` returns the primary key.
pub(super) fn of_changes<C: TableChange<Row: Value>, K: Key>(
    changes: DStream<'_, C>,
    key_of: impl Fn(&C::Row) -> K + Send + Sync + 'static,
) -> DStream<'_, Stamped<K, C::Row>> {
    let (key_of, codec) = (std::sync::Arc::new(key_of), KeyCodec::of::<K>());
    changes.apply("as_table", move |changes, label, _| {
        let key_of = key_of.clone();
        Ok(changes.narrow(label, move |chunk, out| {
            let wrong_key = || Error::new(ErrorKind::Program, NOT_THE_KEY);
            let mut edits = Vec::with_capacity(chunk.len());
            for change in chunk {
                let stamp = change.stamp();
                let edit = change.into_edit::<K>().map_err(|error| wrong_key().with_source(error))?;
                if let Some(TableEdit::Row { key, edit: RowEdit::Put(row), .. }) = &edit
                    && KeyBytes::encode_with(&codec, key)? != KeyBytes::encode_with(&codec, &key_of(row))?
                {
                    return Err(wrong_key());
                }
                edits.extend(edit.map(|edit| (stamp, edit)));
            }
            out(edits)
        }))
    })
}

/// Like `shuffle`, but an edit without a key goes to every task.
pub(super) fn to_tasks<'g, K: Key, R: Value>(
    edits: DStream<'g, Stamped<K, R>>,
    name: &str,
) -> DStream<'g, Stamped<K, R>> {
    let route = |record: &Shuffled| match Wire::new().value(&record.value) {
        Ok(TableEdit::<K, R>::RemoveOlder(_) | TableEdit::RemoveOlderOf(..)) => Route::ToAll,
        _ => Route::ByShard,
    };
    send(edits, name, false, route).in_scope(Scope::WholeKeys)
}

/// Sends each edit to every task.
pub(super) fn to_all_tasks<'g, K: Key, R: Value>(
    edits: DStream<'g, Stamped<K, R>>,
    name: &str,
) -> DStream<'g, Stamped<K, R>> {
    send(edits, name, true, |_| Route::ToAll).in_scope(Scope::Own)
}

fn send<'g, K: Key, R: Value>(
    edits: DStream<'g, Stamped<K, R>>,
    name: &str,
    is_for_all: bool,
    route: fn(&Shuffled) -> Route,
) -> DStream<'g, Stamped<K, R>> {
    let graph = edits.graph();
    let Some(storage) = graph.cluster() else { return edits };
    let name = &graph.first_name(name);
    let first_shards = first_shards(storage.task.count);
    let (wire, keys) = (Wire::new(), graph.key_type::<K>(name));
    let encode = edits.encoder(
        |(_, edit)| serde_json::to_value(edit),
        move |(stamp, edit), _, out| {
            let note = Some(stamp).filter(|stamp| stamp.time_ms.is_some());
            let mut send = |shard| wire.with_note(shard, note, edit, out);
            match edit {
                TableEdit::Row { key, .. } if !is_for_all => {
                    send(hash::shard_of(hash::hash_with(&keys.codec(), key)?, SHARDS) as u8)
                }
                _ => first_shards.iter().copied().try_for_each(send),
            }
        },
    );
    edits
        .cast()
        .send(storage, name, storage.task.count, encode, route)
        .try_map(move |record| {
            let stamp = record.key.get(1..).filter(|note| !note.is_empty()).map(codec::decode).transpose()?;
            wire.value(&record.value).map(|edit| (stamp.unwrap_or_default(), edit))
        })
        .screened(name)
}

/// Returns one shard of each task.
fn first_shards(tasks: u32) -> Vec<u8> {
    let mut shards: Vec<u8> = (0..=u8::MAX).collect();
    shards.dedup_by_key(|shard| task_of_shard(*shard, tasks));
    shards
}
