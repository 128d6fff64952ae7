//! The names that a log gets when it is rotated or compressed. A name only selects files whose content is then compared.

use std::borrow::Cow;
use std::path::{Path, PathBuf};

const COMPRESSED: [&str; 3] = [".gz", ".zst", ".zstd"];
const SEPARATORS: [char; 3] = ['.', '-', '_'];

fn name(path: &Path) -> Cow<'_, str> {
    path.file_name().unwrap_or_default().to_string_lossy()
}

fn uncompressed(name: &str) -> &str {
    COMPRESSED.iter().find_map(|ending| name.strip_suffix(ending)).unwrap_or(name)
}

pub(super) fn is_compressed(path: &Path) -> bool {
    uncompressed(&name(path)) != name(path)
}

/// Returns the number of a generation of a log: 2 for `app.log.2.gz`.
pub(super) fn age(path: &Path, log: &Path) -> Option<u16> {
    uncompressed(&name(path)).strip_prefix(&*name(log))?.strip_prefix('.')?.parse().ok()
}

/// Returns what all numbered generations of a file have in common: `app.log` for `app.log.2.gz`.
pub(super) fn family(path: &Path) -> String {
    let is_number = |part: &str| part.bytes().all(|byte| byte.is_ascii_digit());
    let name = name(path);
    let parts = uncompressed(&name).split('.').enumerate().filter(|(at, part)| *at == 0 || !is_number(part));
    parts.map(|(_, part)| part).collect::<Vec<_>>().join(".")
}

/// Returns the families that a file may come from. `app.log` is one for `app.log.old` and for `app-2026-12-28.log`.
pub(super) fn families(path: &Path) -> Vec<String> {
    let own = family(path);
    let mut all: Vec<String> = shortened(&own, |_| true).collect();
    all.push(own);
    all
}

/// Returns the paths of which a file may be a numbered, dated or compressed copy.
pub(super) fn originals(path: &Path) -> Vec<PathBuf> {
    let name = name(path);
    let plain = uncompressed(&name);
    let previous = plain.rsplit_once('.').and_then(|(stem, number)| {
        let number = number.parse::<u16>().ok()?.checked_sub(1)?;
        (plain != name).then(|| format!("{stem}.{number}"))
    });
    let names = shortened(plain, |added| !added.contains(char::is_alphabetic));
    names
        .chain((plain != name).then(|| plain.to_owned()))
        .chain(previous)
        .map(|name| path.with_file_name(name))
        .collect()
}

/// Returns a name without each part that may have been added at its end or before its extension.
fn shortened(name: &str, may_be_added: impl Fn(&str) -> bool) -> impl Iterator<Item = String> {
    let ends = [name.len(), name.rfind('.').unwrap_or(0)];
    let parts = name.match_indices(SEPARATORS).flat_map(move |(from, _)| ends.map(|to| (from, to)));
    let added = parts.filter(move |&(from, to)| 0 < from && from < to && may_be_added(&name[from..to]));
    added.map(|(from, to)| [&name[..from], &name[to..]].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_names_of_logrotate_and_log4j_lead_back_to_the_log() {
        for rotated in ["app.log.1", "app.log.12.gz", "app.log-20261228.zst", "app.1.log", "app-2026-12-28.log.gz"] {
            let rotated = Path::new("in").join(rotated);
            assert!(families(&rotated).contains(&family(Path::new("in/app.log"))), "{rotated:?}");
            assert!(originals(&rotated).contains(&"in/app.log".into()), "{rotated:?}");
        }
    }

    #[test]
    fn files_of_a_series_are_not_related() {
        for (one, other) in [("day-1.txt", "day-2.txt"), ("1.txt", "2.txt"), ("a.txt", "ab.txt")] {
            assert!(!families(Path::new(other)).contains(&family(Path::new(one))), "{other}");
            assert!(!originals(Path::new(other)).contains(&one.into()), "{other}");
        }
    }
}
