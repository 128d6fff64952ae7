//! What the tasks of a cluster read from each other: the task log with its answers, and labels and data in shuffles.

use millpond_connector::Datum;

use crate::check::{stable, watched};
use crate::operators::shuffle::label::Labelled;
use crate::storage::legacy::answers::Pieces;
use crate::storage::record::{TaskHistory, TaskRecord};

pub(super) fn run(input: &[u8]) {
    let Some((&which, bytes)) = input.split_first() else { return };
    match which % 5 {
        0 => stable(bytes, TaskRecord::decode, TaskRecord::encode),
        1 => history(bytes),
        2 => answers(bytes),
        3 => drop(watched(bytes, |bytes| Labelled::read(bytes).map(drop))),
        _ => datum(bytes),
    }
}

/// Reads each line as a record.
fn history(bytes: &[u8]) {
    let mut history = TaskHistory::default();
    watched(bytes, |bytes| {
        bytes.split(|byte| *byte == b'\n').zip(0..).try_for_each(|(record, at)| history.add(at, record))
    });
    history.checkpoints_before(history.end().unwrap_or_default().0);
}

fn answers(bytes: &[u8]) {
    watched(bytes, |piece| Pieces::default().add(piece));
}

fn datum(bytes: &[u8]) {
    let datum = Datum::from_bytes(bytes);
    watched(bytes, |_| serde_json::to_vec(&datum));
    drop((datum.to_string(), datum.records().count(), datum.as_pair()));
    if let Some(first) = watched(bytes, |_| datum.reader().datum()) {
        assert_eq!(Datum::pair(&first, &first).as_pair(), Some((first.clone(), first)));
    }
}
