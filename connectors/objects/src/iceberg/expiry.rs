//! Expires old snapshots, and deletes the files of this sink that only they needed.

use std::collections::BTreeSet;
use std::path::Path;

use millpond_connector::Result;
use millpond_connector::files::FileStore;
use serde_json::Value;

use super::avro::Record;
use super::manifests::{MANIFEST_PATH, entries_of, path_of, read, text};
use super::metadata::Metadata;
use crate::files::ObjectFiles;
use crate::table::schema::elements;

/// Iceberg's default of `history.expire.max-snapshot-age-ms`.
const AGE_MS: u64 = 5 * 86_400_000;
/// Maximum number of snapshots that one commit removes.
const LIMIT: usize = 20;

/// Returns the oldest snapshots that have expired, each with its child.
///
/// With a tag, a branch or a rollback, other snapshots than the child may share its files. Such a table is left to other programs.
pub(super) fn expired(metadata: &Metadata, now_ms: i64) -> Vec<[&Value; 2]> {
    let table = &metadata.0;
    let setting = |name: &str| {
        table["refs"]["main"][name].as_u64().or_else(|| metadata.number(&format!("history.expire.{name}")))
    };
    let mut all = Vec::from_iter(elements(&table["snapshots"]));
    all.sort_by_key(|snapshot| snapshot["sequence-number"].as_i64());
    let is_one_line = all.windows(2).all(|pair| pair[1]["parent-snapshot-id"] == pair[0]["snapshot-id"])
        && all.last().is_some_and(|newest| newest["snapshot-id"] == table["current-snapshot-id"])
        && table["refs"].as_object().is_some_and(|refs| refs.len() == 1);
    if !is_one_line || table["properties"]["gc.enabled"].as_str().is_some_and(|on| !on.eq_ignore_ascii_case("true")) {
        return Vec::new();
    }
    let (age_ms, kept) = (setting("max-snapshot-age-ms"), setting("min-snapshots-to-keep").unwrap_or(1));
    // A reader can have begun with a snapshot until its child was made.
    let is_old = |pair: &&[&Value]| {
        pair[1]["timestamp-ms"].as_i64().is_some_and(|ms| ms.saturating_add_unsigned(age_ms.unwrap_or(AGE_MS)) < now_ms)
    };
    let expired = all.windows(2).take(LIMIT.min(all.len().saturating_sub(kept as usize))).take_while(is_old);
    expired.map(|pair| [pair[0], pair[1]]).collect()
}

/// Deletes what a removed snapshot has and its child lacks.
pub(super) fn delete_files(files: &ObjectFiles, metadata: &Metadata, snapshots: [&Value; 2]) -> Result<()> {
    let lists = snapshots.map(|snapshot| snapshot["manifest-list"].as_str().unwrap_or_default());
    let (old, new) = (read(files, metadata, lists[0])?, read(files, metadata, lists[1])?);
    let only_in = |manifests: &[Record], others: &[Record]| -> Result<BTreeSet<String>> {
        let (shared, mut paths) =
            (BTreeSet::from_iter(others.iter().map(|other| text(other, MANIFEST_PATH))), BTreeSet::new());
        for manifest in manifests.iter().filter(|manifest| !shared.contains(&text(manifest, MANIFEST_PATH))) {
            paths.extend(entries_of(files, metadata, manifest)?.into_iter().map(|(path, _)| path));
            paths.insert(path_of(metadata, &text(manifest, MANIFEST_PATH))?);
        }
        Ok(paths)
    };
    let unused = &only_in(&old, &new)? - &only_in(&new, &old)?;
    let is_own = |path: &String| path.rsplit('/').next().is_some_and(|name| name.starts_with("millpond-"));
    unused
        .into_iter()
        .filter(is_own)
        .chain([path_of(metadata, lists[0])?])
        .try_for_each(|path| files.delete(Path::new(&path)))
}
