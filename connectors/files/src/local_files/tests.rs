//! Tests what only a local disk has. The contract of the trait is tested by its conformance suite, in `tests/traits`.

use std::fs;

use tempfile::TempDir;

use super::*;
use millpond_connector::ErrorKind;
use millpond_connector::files::Finished;

fn names(files: &LocalFiles) -> Vec<PathBuf> {
    files.list(&mut |_| false).unwrap().into_iter().map(|file| file.path).collect()
}

#[test]
fn what_a_killed_process_left_is_not_listed_and_not_in_the_way() {
    let directory = TempDir::new().unwrap();
    let files = LocalFiles::directory(directory.path());
    let mut killed = files.create(Path::new("a")).unwrap();
    killed.write(b"half").unwrap();
    std::mem::forget(killed);
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    assert!(names(&files).is_empty());
    assert!(names(&LocalFiles::glob(format!("{}/*", directory.path().display()))).is_empty());
    assert_eq!(files.write_once(Path::new("a"), b"whole").unwrap(), Finished::Created);
    assert_eq!(names(&files), [Path::new("a")]);
}

#[test]
fn paths_are_relative_to_the_last_directory_before_a_wildcard() {
    let directory = TempDir::new().unwrap();
    fs::create_dir(directory.path().join("inner")).unwrap();
    for name in ["a.txt", "inner/b.txt"] {
        fs::write(directory.path().join(name), "x").unwrap();
    }
    let (text, place) = (["a.txt", "inner/b.txt"].map(Path::new), directory.path().display());
    assert_eq!(names(&LocalFiles::glob(format!("{place}/**/*.txt"))), text);
    assert_eq!(names(&LocalFiles::glob(format!("{place}/*"))), text, "the files of matching directories too");
    assert_eq!(names(&LocalFiles::glob(format!("{place}/inner/*"))), [Path::new("b.txt")]);
    assert_eq!(names(&LocalFiles::directory(directory.path())), text[..1]);
}

#[test]
fn files_that_cannot_be_written_are_named() {
    let directory = TempDir::new().unwrap();
    fs::write(directory.path().join("file"), "x").unwrap();
    let files = LocalFiles::directory(directory.path());
    let error = files.create(Path::new("file/a")).map(drop).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Configuration);
    assert!(error.to_string().contains("file/a"), "{error}");
}

#[test]
fn a_staged_file_is_written_under_its_own_name() {
    let directory = TempDir::new().unwrap();
    let files = LocalFiles::staging(directory.path());
    let mut writer = files.create(Path::new("a")).unwrap();
    assert_eq!(names(&files), [Path::new("a")]);
    writer.write(b"x").unwrap();
    assert_eq!(writer.finish().unwrap(), Finished::Created);
    assert_eq!(fs::read(directory.path().join("a")).unwrap(), b"x");
    drop(files.create(Path::new("b")).unwrap());
    assert_eq!(names(&files), [Path::new("a")], "a dropped writer leaves nothing");
}
