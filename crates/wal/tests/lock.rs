//! The lock of a directory, with real processes.

use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use millpond_wal::{DirectoryLock, ErrorKind};

const DIRECTORY: &str = "MILLPOND_WAL_TEST_LOCK_DIRECTORY";
const FORK: &str = "MILLPOND_WAL_TEST_LOCK_FORK";

/// Not a test of its own: what the other process does when this binary is started with a directory.
#[test]
#[ignore = "the program of a process that other tests start"]
fn child_that_holds_the_lock() {
    let Ok(directory) = std::env::var(DIRECTORY) else { return };
    let lock = DirectoryLock::acquire(Path::new(&directory)).unwrap();
    match std::env::var(FORK).as_deref() {
        // SAFETY: the forked process frees the lock and waits for its input, then exits without unwinding.
        Ok(what) if unsafe { libc::fork() } == 0 => {
            if what == "drop" {
                drop(lock);
            }
            println!("forked");
            let _ = std::io::stdin().read(&mut [0]);
            // SAFETY: nothing of this process is left to be cleaned up.
            unsafe { libc::_exit(0) }
        }
        Ok(_) => {}
        Err(_) => println!("locked"),
    }
    // Until the parent ends us, or ends itself.
    let _ = std::io::stdin().read(&mut [0]);
}

fn holder(directory: &Path) -> Child {
    started(Command::new(std::env::current_exe().unwrap()).env(DIRECTORY, directory), "locked")
}

/// A process that holds the lock and has forked another one, which has dropped its copy of the lock if `drops` says so.
fn holder_that_forked(directory: &Path, drops: bool) -> Child {
    let what = if drops { "drop" } else { "keep" };
    started(Command::new(std::env::current_exe().unwrap()).env(DIRECTORY, directory).env(FORK, what), "forked")
}

fn started(command: &mut Command, says: &str) -> Child {
    let mut child = command
        .args(["--ignored", "--exact", "child_that_holds_the_lock", "--nocapture"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    assert!(lines.any(|line| line.unwrap().contains(says)));
    child
}

#[test]
fn a_second_process_is_told_who_holds_the_directory_and_since_when_and_sigkill_frees_it() {
    let directory = tempfile::tempdir().unwrap();
    let mut child = holder(directory.path());
    let error = DirectoryLock::acquire(directory.path()).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::InUse);
    let message = error.to_string();
    let start = format!("cannot open {}: it is in use by process {} since 20", directory.path().display(), child.id());
    assert!(message.starts_with(&start) && message.ends_with('Z'), "{message}");
    child.kill().unwrap();
    child.wait().unwrap();
    DirectoryLock::acquire(directory.path()).unwrap();
}

#[test]
fn a_second_context_of_the_same_process_is_kept_out_too_and_dropping_frees_it() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("made/by/the lock");
    let lock = DirectoryLock::acquire(&path).unwrap();
    assert_eq!(lock.path(), path.join("LOCK"));
    let error = DirectoryLock::acquire(&path).unwrap_err();
    assert!(error.to_string().contains(&format!("process {}", std::process::id())), "{error}");
    drop(lock);
    DirectoryLock::acquire(&path).unwrap();
}

#[test]
fn a_lock_file_full_of_garbage_is_taken_over() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("LOCK"), [0xff; 5000]).unwrap();
    let _lock = DirectoryLock::acquire(directory.path()).unwrap();
    let error = DirectoryLock::acquire(directory.path()).unwrap_err();
    assert!(error.to_string().contains(&std::process::id().to_string()), "{error}");
}

#[test]
fn a_directory_that_cannot_be_made_is_an_error_with_its_path() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("a file");
    std::fs::write(&file, b"").unwrap();
    let error = DirectoryLock::acquire(&file.join("below")).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Io);
    assert!(error.to_string().contains("a file"), "{error}");
}

#[test]
fn a_directory_whose_lock_file_was_deleted_is_still_in_use() {
    let directory = tempfile::tempdir().unwrap();
    let lock = DirectoryLock::acquire(directory.path()).unwrap();
    std::fs::remove_file(lock.path()).unwrap();
    let error = DirectoryLock::acquire(directory.path()).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::InUse, "{error}");
    drop(lock);
    DirectoryLock::acquire(directory.path()).unwrap();
}

#[test]
fn a_forked_process_that_drops_its_copy_does_not_free_the_lock() {
    let directory = tempfile::tempdir().unwrap();
    let mut child = holder_that_forked(directory.path(), true);
    let error = DirectoryLock::acquire(directory.path()).unwrap_err();
    assert!(error.to_string().contains(&format!("process {}", child.id())), "{error}");
    child.kill().unwrap();
    child.wait().unwrap();
}

#[test]
fn a_forked_process_does_not_keep_the_lock_when_the_holder_is_killed() {
    let directory = tempfile::tempdir().unwrap();
    let mut child = holder_that_forked(directory.path(), false);
    // The forked process lives on until this end of its input is closed.
    let input = child.stdin.take();
    child.kill().unwrap();
    child.wait().unwrap();
    DirectoryLock::acquire(directory.path()).unwrap();
    drop(input);
}
