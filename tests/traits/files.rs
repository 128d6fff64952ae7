//! Stores of files: a local directory, and memory.

use std::io::Read;
use std::path::Path;
use std::process::Command;

use millpond::files::{FileStore, Finished, LocalFiles, MemoryFiles};
use millpond_testkit::conformance::file_store::{self, FileStoreHarness};
use tempfile::TempDir;

struct Directory(TempDir);

impl FileStoreHarness for Directory {
    type Store = LocalFiles;

    fn open(&mut self) -> LocalFiles {
        LocalFiles::directory(self.0.path())
    }
}

struct InMemory(MemoryFiles);

impl FileStoreHarness for InMemory {
    type Store = MemoryFiles;

    fn open(&mut self) -> MemoryFiles {
        self.0.clone()
    }
}

#[test]
fn a_directory() {
    file_store::run(|| Directory(TempDir::new().unwrap()));
}

#[test]
fn files_in_memory() {
    file_store::run(|| InMemory(MemoryFiles::new()));
}

/// Returns how many bytes of a file are in the page cache.
fn cached_bytes(path: &Path) -> u64 {
    let output = Command::new("fincore").args(["--bytes", "--noheadings", "--output", "RES"]).arg(path).output();
    String::from_utf8(output.unwrap().stdout).unwrap().trim().parse().unwrap()
}

#[test]
fn uncached_files_leave_the_page_cache() {
    // The usual temporary directory may be in memory.
    let directory = TempDir::new_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let (files, name) = (LocalFiles::directory(directory.path()).uncached(), Path::new("large"));
    let (path, mut content) = (directory.path().join(name), vec![7; 64 << 20]);
    assert_eq!(files.write_once(name, &content).unwrap(), Finished::Created);
    assert!(cached_bytes(&path) < 4 << 20);

    assert!(std::fs::read(&path).unwrap() == content);
    let mut file = files.open(name, 0..u64::MAX).unwrap().unwrap();
    file.read_exact(&mut content[..48 << 20]).unwrap();
    assert!(cached_bytes(&path) < 24 << 20);
    drop(file);
    assert!(cached_bytes(&path) < 4 << 20);
}
