//! A savepoint of a cluster: copies of the last checkpoints of a stopped application, and the records that wait in its shuffles.
//!
//! Its objects are in the store of the application, and begin with `savepoint.NAME.`. The last one lists the tasks.

use std::collections::BTreeMap;
use std::path::PathBuf;

use millpond_connector::bytes::{Reader, Writer};
use millpond_connector::cluster::{ClusterStorage, Shuffled, TaskStorage};
use millpond_connector::error::{Error, ErrorKind, Result};

use super::assemble::IN_FLIGHT_LIMIT_BYTES;
use super::{OldTask, seal};
use crate::protocol::legacy;
use crate::protocol::manifest::{Manifest, PARSER};
use crate::protocol::routes::Routes;
use crate::storage::checkpoints::Checkpoints;

const VERSION: u8 = 1;

fn prefix(name: &str) -> Result<String> {
    if (1..=60).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte))
    {
        return Ok(format!("savepoint.{name}."));
    }
    Err(Error::configuration(format!(
        "the name {name:?} of a savepoint: it must have 1 to 60 letters, digits, '_' or '-'"
    )))
}

/// Saves an application whose processes have all stopped gracefully.
pub fn save_cluster(cluster: &ClusterStorage, application: &str, name: &str) -> Result<()> {
    let (prefix, files) = (prefix(name)?, Checkpoints::new(&cluster.checkpoints));
    let list = PathBuf::from(format!("{prefix}tasks"));
    if files.read(&list)?.is_some() {
        return Err(Error::configuration(format!("savepoint `{name}` exists. Choose another name")));
    }
    // An interrupted attempt may have seen other records.
    files.delete(&Vec::from_iter(files.list(|object| object.starts_with(&prefix))?.keys()))?;
    let write = |path: PathBuf, mut out: Writer| {
        out.u32(crc32fast::hash(out.as_bytes()));
        cluster.checkpoints.write_once(&path, &[&[VERSION], out.as_bytes()].concat()).map(drop)
    };
    let tasks = || (0..cluster.count).map(|number| cluster.of_task(application, number));
    let look = || tasks().map(|task| seal::look(&task, "")).collect::<Result<Vec<_>>>();
    let (all, mut saved) = (look()?, Vec::new());
    for (storage, old) in tasks().zip(&all) {
        let (mut records, mut bytes) = (Vec::new(), 0);
        for shuffle in Routes::stored(&old.manifest)?.shuffles {
            old.read_shuffled(&storage, &shuffle, &mut |record| {
                bytes += record.key.len() + record.value.len();
                records.push((shuffle.clone(), record));
                let behind = || {
                    format!(
                        "{} is far behind its shuffles. Start the application, let it catch up, and stop it again",
                        old.task
                    )
                };
                if bytes <= IN_FLIGHT_LIMIT_BYTES { Ok(()) } else { Err(Error::configuration(behind())) }
            })?;
        }
        let mut out = Writer::new();
        out.list(&records, |out, (shuffle, record)| {
            [shuffle.as_bytes(), &record.key, &record.value].iter().for_each(|part| out.bytes(part))
        });
        write(format!("{prefix}shuffled-{}", old.task.number).into(), out)?;
        saved.push((old.task.id(), files.duplicate(&old.checkpoint, &prefix)?, old.manifest.parser));
    }
    if look()?.iter().zip(&all).any(|(now, before)| now.checkpoint != before.checkpoint) {
        return Err(Error::new(
            ErrorKind::Retry,
            format!("application `{application}` has run meanwhile. Keep it stopped"),
        ));
    }
    let mut out = Writer::new();
    out.list(&saved, |out, (task, checkpoint, parser)| {
        out.text(task);
        out.text(checkpoint);
        out.u64(parser.unwrap_or(PARSER).into());
    });
    write(list, out)
}

fn read<T>(
    storage: &TaskStorage,
    name: &str,
    object: &str,
    element: impl FnMut(&mut Reader<'_>) -> Result<T>,
) -> Result<Vec<T>> {
    let missing =
        || Error::configuration(format!("{} has no whole savepoint `{name}`", storage.checkpoints.root().display()));
    let bytes =
        Checkpoints::new(&storage.checkpoints).read(&PathBuf::from(prefix(name)? + object))?.ok_or_else(missing)?;
    let mut reader = Reader::new("an object of a savepoint", &bytes);
    reader.version(VERSION)?;
    let list = reader.list(element)?;
    if reader.u32()? == crc32fast::hash(&bytes[1..bytes.len() - 4]) {
        Ok(list)
    } else {
        Err(reader.broken("wrong checksum"))
    }
}

/// Returns a task as a savepoint has it.
pub(super) fn look(storage: &TaskStorage, name: &str, successor: &str) -> Result<OldTask> {
    let tasks = read(storage, name, "tasks", |reader| Ok((reader.text()?, (reader.text()?, reader.u64()? as i64))))?;
    let other = || Error::configuration(format!("savepoint `{name}` does not have {}", storage.task));
    let (checkpoint, parser) = BTreeMap::from_iter(tasks).remove(&storage.task.id()).ok_or_else(other)?;
    let checkpoint = Checkpoints::new(&storage.checkpoints).find(&checkpoint)?;
    let is_sealed = seal::is_sealed_for(storage, successor)?;
    let mut manifest = Manifest::decode(&checkpoint.manifest.meta)?;
    manifest.parser.get_or_insert(legacy::manifest::parser(parser));
    Ok(OldTask { task: storage.task.clone(), savepoint: Some(name.into()), checkpoint, manifest, is_sealed })
}

impl OldTask {
    /// Passes on the records of a shuffle that the task has not read.
    pub(super) fn read_shuffled(
        &self,
        storage: &TaskStorage,
        shuffle: &str,
        visit: &mut dyn FnMut(Shuffled) -> Result<()>,
    ) -> Result<()> {
        let Some(name) = &self.savepoint else {
            return storage.log.read_shuffled(
                shuffle,
                self.manifest.positions_of(shuffle).map_or(&[], Vec::as_slice),
                visit,
            );
        };
        let record = |reader: &mut Reader<'_>| {
            Ok((reader.text()?, Shuffled { key: reader.bytes()?.into(), value: reader.bytes()?.into() }))
        };
        let all = read(storage, name, &format!("shuffled-{}", self.task.number), record)?;
        all.into_iter().filter(|(of, _)| of == shuffle).try_for_each(|(_, record)| visit(record))
    }
}
