//! Private directories, and settings that are not meant as they are written.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use millpond::prelude::*;
use millpond::source::{Queue, QueueSource};
use millpond::{Builder, ErrorKind, Result};

fn builder(directory: impl AsRef<Path>) -> Builder {
    StreamingContext::builder("guarded").directory(directory.as_ref()).batch_interval(milliseconds(20))
}

fn run(builder: Builder, output: impl AsRef<Path>) -> Result<()> {
    let context = builder.open(|graph| {
        let pairs = graph.source("in", QueueSource::one_at_a_time(&Queue::<(u8, u8)>::new()).replayable());
        pairs.fold_state("last", 0, |_, value| value).sink("out", FileSink::text(output));
        Ok(())
    });
    context?.start()?.stop_gracefully().map(drop)
}

#[test]
fn new_directories_with_records_are_private_and_others_keep_their_mode() {
    let place = tempfile::tempdir().unwrap();
    let at = |path: &str| place.path().join(path);
    let mode = |path: &str| fs::metadata(at(path)).expect(path).permissions().mode() & 0o777;
    fs::create_dir(at("volume")).unwrap();
    let usual = mode("volume");
    run(builder(at("data/pond")), at("data/out")).unwrap();
    run(builder(at("volume")), at("out")).unwrap();
    millpond::inspect::savepoint(&at("volume"), &at("saved")).unwrap();
    assert_eq!(["data/pond", "volume/log", "volume/checkpoints", "volume/live", "saved"].map(mode), [0o700; 5]);
    assert_eq!(["data", "data/out", "volume"].map(mode), [usual; 3]);
}

#[test]
fn near_misses_are_refused_and_a_directory_named_tilde_needs_a_dot() {
    millpond_test_support::in_own_process(|| {
        let place = tempfile::tempdir().unwrap();
        std::env::set_current_dir(place.path()).unwrap();
        for (outcome, reason) in [
            (run(builder("~/pond"), "out"), "`directory` begins with `~`"),
            (run(builder(""), "out"), "`directory` is an empty text"),
            (run(builder("pond"), "~/out"), "file sink begins with `~`"),
            (run(builder("pond"), "s3:/bucket/out"), "file sink begins with `s3:`"),
            (run(builder("pond"), ""), "file sink is an empty text"),
            (run(builder("pond").memory(0), "out"), "memory is 0 bytes"),
            (
                millpond::inspect::savepoint(Path::new("pond"), Path::new("~/saved")).map(drop),
                "savepoint begins with `~`",
            ),
        ] {
            let error = outcome.unwrap_err();
            assert!(error.kind() == ErrorKind::Configuration && error.to_string().contains(reason), "{error}");
        }
        assert_eq!(fs::read_dir(".").unwrap().count(), 1, "only `pond` was created");
        run(builder("./~/pond"), "./~/out").unwrap();
        assert_eq!(run(builder("~/pond"), "~/out").unwrap_err().kind(), ErrorKind::Configuration);
    });
}
