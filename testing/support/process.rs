//! Starts the test program again for the calling test alone.

use std::path::{Path, PathBuf};
use std::process::Command;

/// Set in the second process.
const INSIDE: &str = "MILLPOND_OWN_PROCESS";
/// Proves that the second process ran the test: a test program also succeeds if no test has the given name.
const DONE: &str = "the test has run in its own process";

/// Runs `test` in a process of its own, where it can change global state. Call it on the test's thread.
pub fn in_own_process(test: impl FnOnce()) {
    run(Command::new(this_program()), "", test);
}

/// Runs `test` with a file system of this size, such as `24m`, in a process of its own. Needs no root.
pub fn on_small_disk(size: &str, test: impl FnOnce(&Path)) {
    let place = tempfile::tempdir().expect("a temporary directory");
    let mut unshare = Command::new("unshare");
    unshare.args(["--map-root-user", "--mount"]).arg(this_program()).env("TMPDIR", place.path());
    run(unshare, "It needs user namespaces: `unshare --map-root-user --mount true` must succeed.", || {
        let options = format!("size={size}");
        let mounted = Command::new("mount").args(["-t", "tmpfs", "-o", &options, "tmpfs"]).arg(place.path()).status();
        assert!(mounted.expect("the program `mount`").success(), "cannot mount a small file system");
        test(place.path());
    });
}

/// Returns the path of a program that Cargo builds with the tests, such as `examples/word_count`.
pub fn built(name: &str) -> PathBuf {
    let test = this_program();
    let profile = test.ancestors().find(|folder| folder.ends_with("build")).and_then(Path::parent);
    profile.expect("tests are below the folder `build` of their profile").join(name)
}

fn this_program() -> PathBuf {
    std::env::current_exe().expect("the path of this program")
}

fn run(mut program: Command, needs: &str, test: impl FnOnce()) {
    if std::env::var_os(INSIDE).is_some() {
        test();
        return println!("{DONE}");
    }
    program.arg(std::thread::current().name().expect("the thread of a test"));
    // Some tests panic on purpose, and resolving the symbols of a backtrace is slow.
    program.args(["--exact", "--include-ignored", "--nocapture"]).envs([(INSIDE, "1"), ("RUST_BACKTRACE", "0")]);
    let output = program.output().unwrap_or_else(|error| panic!("cannot start {program:?}: {error}"));
    let said = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success() && said.contains(DONE),
        "the test did not pass in its own process. {needs}\n{said}"
    );
    print!("{said}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_that_finds_no_such_test_is_a_failure() {
        let renamed = std::thread::Builder::new().name("no_such_test".into()).spawn(|| in_own_process(|| ()));
        let panic = renamed.unwrap().join().unwrap_err();
        assert!(panic.downcast_ref::<String>().unwrap().contains("running 0 tests"));
    }

    #[test]
    fn a_small_disk_gets_full() {
        on_small_disk("1m", |disk| {
            let error = std::fs::write(disk.join("file"), vec![1; 2 << 20]).unwrap_err();
            assert_eq!(error.kind(), std::io::ErrorKind::StorageFull);
        });
    }
}
