//! A directory that collects the output of many commits. The cursor says how much of it counts, and readers get it when it is due.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::cursor_file::OpenDirectory;
use super::{FileFormat, name_of};
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::sink::Records;
use millpond_connector::time::BatchTime;
use millpond_wal::durable::{delete, failed, sync_directory, sync_file};

#[derive(Debug, Default)]
pub(super) struct Roll {
    pub(super) interval: Option<Duration>,
    pub(super) limit_bytes: Option<u64>,
    pub(super) growing: Option<Growing>,
}

#[derive(Debug)]
pub(super) struct Growing {
    extent: OpenDirectory,
    bytes: u64,
    part: Option<(File, PathBuf)>,
}

impl Growing {
    fn sync(&self) -> Result<()> {
        self.part.iter().try_for_each(|(file, path)| sync_file(file, path))
    }
}

impl Roll {
    pub(super) fn write(
        &mut self,
        own: &Path,
        batch: BatchTime,
        records: &Records,
        format: &mut FileFormat,
        part_limit_bytes: u64,
    ) -> Result<()> {
        let extent = OpenDirectory { first: batch, parts: 0, last_part_bytes: 0 };
        let growing = self.growing.get_or_insert(Growing { extent, bytes: 0, part: None });
        let has_new_header = format.admit(records)?;
        if has_new_header || growing.part.is_none() || growing.extent.last_part_bytes >= part_limit_bytes {
            growing.sync()?;
            let directory = own.join(name_of(growing.extent.first));
            let path = directory.join(format!("part-{:05}{}", growing.extent.parts, format.extension()));
            let file = fs::create_dir_all(&directory).and_then(|()| File::create_new(&path));
            growing.part = Some((file.map_err(|error| failed("create", &path, error))?, path));
            (growing.extent.parts, growing.extent.last_part_bytes) = (growing.extent.parts + 1, 0);
            sync_directory(&directory).and_then(|()| sync_directory(own))?;
        }
        let mut content = Vec::new();
        for record in records.iter() {
            format.append(record, growing.extent.last_part_bytes == 0 && content.is_empty(), &mut content)?;
        }
        growing.extent.last_part_bytes += content.len() as u64;
        growing.bytes += content.len() as u64;
        growing
            .part
            .iter_mut()
            .try_for_each(|(file, path)| file.write_all(&content).map_err(|error| failed("write to", path, error)))
    }

    /// Syncs the output up to a batch. Returns the directory if it stays open, and otherwise adds it to `staged`.
    pub(super) fn prepare(&mut self, batch: BatchTime, staged: &mut Vec<BatchTime>) -> Result<Option<OpenDirectory>> {
        self.growing.iter().try_for_each(Growing::sync)?;
        let is_due = |growing: &mut Growing| {
            self.interval.is_some_and(|interval| batch.since(growing.extent.first) >= interval)
                || self.limit_bytes.is_some_and(|limit| growing.bytes >= limit)
        };
        staged.extend(self.growing.take_if(is_due).map(|due| due.extent.first));
        Ok(self.growing.as_ref().map(|growing| growing.extent))
    }

    /// Returns when the growing directory is old enough.
    pub(super) fn due(&self) -> Option<BatchTime> {
        let interval_ms = self.interval?.as_millis().try_into().ok()?;
        self.growing.as_ref()?.extent.first.as_ms().checked_add(interval_ms).map(BatchTime::from_ms)
    }
}

/// Removes what is not committed from a directory, unless readers have it already.
pub(super) fn cut(own: &Path, open: &OpenDirectory) -> Result<()> {
    let directory = own.join(name_of(open.first));
    let cannot = |error| failed("shorten", &directory, error);
    if !directory.try_exists().map_err(cannot)? {
        return Ok(());
    }
    let mut whole = 0;
    for entry in directory.read_dir().map_err(cannot)? {
        let path = entry.map_err(cannot)?.path();
        let number = path.file_stem().and_then(|name| name.to_str()?.strip_prefix("part-")?.parse::<u32>().ok());
        match number.filter(|number| *number < open.parts) {
            None => delete(&path)?,
            Some(number) if number + 1 < open.parts => whole += 1,
            Some(_) if path.metadata().map_err(cannot)?.len() < open.last_part_bytes => {}
            Some(_) => {
                let file = File::options().write(true).open(&path).map_err(cannot)?;
                file.set_len(open.last_part_bytes).map_err(cannot)?;
                sync_file(&file, &path)?;
                whole += 1;
            }
        }
    }
    if whole < open.parts {
        return Err(Error::new(
            ErrorKind::Restore,
            format!("{} has lost committed output. Restore it", directory.display()),
        ));
    }
    sync_directory(&directory)
}
