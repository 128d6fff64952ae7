//! Fixtures as compressed tar archives, which keep empty directories, hard links and modification times.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Returns the folder that has one folder for each set of fixtures.
pub fn fixtures() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures")
}

/// Returns the names of the sets, sorted. Each begins with the commit that has written it.
pub fn sets() -> Vec<String> {
    let entries = fs::read_dir(fixtures()).expect("the folder of fixtures").map(|entry| entry.expect("an entry"));
    let folders = entries.filter(|entry| entry.path().is_dir());
    let mut sets: Vec<String> = folders.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
    sets.sort();
    sets
}

pub(crate) fn path(set: &Path, name: &str) -> PathBuf {
    set.join(format!("{name}.tar.gz"))
}

/// Writes everything below `directory` into an archive, whose path is absolute.
pub fn pack(directory: &Path, archive: &Path) {
    // The POSIX format keeps nanoseconds, by which the file source recognizes a file.
    let format = ["--format=posix", "--pax-option=exthdr.name=header,delete=atime,delete=ctime", "--sort=name"];
    let owner = ["--owner=0", "--group=0", "--numeric-owner"];
    tar(directory, archive, &[&format[..], &owner, &["--create", "."]].concat());
}

/// Writes the files of an archive, whose path is absolute, into `directory`.
pub fn unpack(archive: &Path, directory: &Path) {
    tar(directory, archive, &["--extract", "--no-same-owner"]);
}

fn tar(directory: &Path, archive: &Path, arguments: &[&str]) {
    let output = Command::new("tar").current_dir(directory).arg("-zf").arg(archive).args(arguments).output();
    let output = output.expect("tar is installed");
    assert!(output.status.success(), "{}: {}", archive.display(), String::from_utf8_lossy(&output.stderr));
}
