//! Arms failpoints from the environment, so that a test can kill or break a process that it started.
//!
//! `MILLPOND_FAILPOINTS="before-commit=kill@3;plan-synced=sleep(20)"` arms two points, separated by a semicolon:
//!
//! - `kill@3`: the process kills itself with SIGKILL the third time it reaches the point.
//! - `panic@3`, `stop@3`: the same with a panic, or with SIGSTOP.
//! - `sleep(20)`: the process pauses for 20 ms each time.
//! - `return`: breaks the rule that the point names (negative controls, behind the feature `negative-controls`).
//!
//! A program to be tested this way calls [`arm_from_env`] first in `main` and is built with the feature `failpoints`.
//! Without the feature, no failpoints are compiled. [`NAMES`] lists the points of all crates.

use crate::error::{Error, Result};

/// Environment variable with failpoints and their actions, read by [`arm_from_env`].
pub const VARIABLE: &str = "MILLPOND_FAILPOINTS";

/// Environment variable with names of negative controls, separated by spaces. Each is the same as `NAME=return` in
/// [`VARIABLE`].
pub const CONTROLS_VARIABLE: &str = "MILLPOND_CONTROLS";

/// Marks a failpoint. Without the feature `failpoints`, it compiles to nothing.
#[inline]
pub fn reach(_name: &str) {
    #[cfg(feature = "failpoints")]
    fail::fail_point!(_name);
}

/// All failpoints of Millpond's crates, with what has happened when a process reaches them.
pub const NAMES: &[(&str, &str)] = &[
    // The log.
    ("log-appended", "a group of entries is written to the log, but not synced"),
    ("log-synced", "a group of entries is synced, but nothing is acknowledged"),
    ("log-segment-created", "a new, empty log segment exists durably"),
    ("log-segment-deleted", "a released log segment is durably deleted or renamed"),
    // Receivers' blocks.
    ("block-appended", "a block of received records is about to be appended to the log"),
    ("block-synced", "a block of received records is durable, but the receiver has not been notified"),
    ("source-acknowledged", "received records have been acknowledged to their sender"),
    // Batches.
    ("plan-appended", "a batch is planned, and its plan is about to be appended to the log"),
    ("plan-synced", "a batch plan is durable, but the batch is not computed"),
    ("task-done", "a task has finished, but its output has not been passed on"),
    ("result-written", "a batch is computed, and pieces of its result may be in the log, but not its seal"),
    ("result-sealed", "the result of a batch is durable, but no sink has committed it"),
    ("shipment-noted", "it is noted which output the next object contains, but the store has nothing of it"),
    ("object-written", "an object is written, but its output is still on the local disk"),
    ("table-files-written", "data files are written, but no commit of their table names them"),
    ("table-compacted", "small files of a Delta table are joined, but that is not committed"),
    ("table-checkpoint-written", "a checkpoint of a Delta table is written, but `_last_checkpoint` names an older one"),
    ("transaction-begun", "a transaction has begun, but the server has no output of the batch"),
    ("offsets-sent", "the Kafka transaction contains the sources' offsets, but neither output nor cursor"),
    ("output-written", "the sink has all output of a batch, but not its cursor"),
    ("before-commit", "the batch is prepared, but not committed"),
    ("after-commit", "the sink has committed, but the engine has not been notified"),
    ("files-renamed", "readers can see the files of the batch, but the engine has not been notified"),
    ("state-applied", "all sinks have committed the batch, and the sources have been notified"),
    // Checkpoints.
    ("state-frozen", "changed state is set apart, to be saved"),
    ("state-written", "changed state is written to the database"),
    ("checkpoint-linked", "the files of a checkpoint are hard-linked, but none is in the checkpoint store"),
    ("manifest-written", "a manifest is synced under its temporary name"),
    ("manifest-renamed", "a manifest is renamed, but its directory is not synced"),
    ("checkpoint-deleted", "the manifest of an old checkpoint is deleted, but its files are not"),
    ("checkpoint-uploaded", "a checkpoint is in the object store, but no record names it"),
    // Recovery.
    ("recovery-checkpoint-found", "the directory is locked and its newest checkpoint found"),
    ("directory-current", "the directory has the newest state of the cluster, and no process is fenced yet"),
    ("recovery-log-read", "the log has been read"),
    ("recovery-run-logged", "the run id of this start is durable in the log"),
    ("task-claimed", "the task log names this run as the owner; a fetched directory is still marked as a copy"),
    ("sink-fenced", "earlier processes are fenced off from a sink, but their open transactions are not resolved"),
    ("recovery-sinks-fenced", "all sinks are fenced and have returned their cursors"),
    ("recovery-state-opened", "the state of the checkpoint is open"),
    // Negative controls: armed with `return`, they break a rule. Only with the feature `negative-controls`.
    ("break-log-skip-sync", "the log does not sync"),
    ("break-directory-not-synced", "the directories of the log and of the file sink are not synced"),
    ("break-plan-not-logged", "batches are computed and committed without a durable plan"),
    ("break-result-not-logged", "batches are committed without a durable result"),
    ("break-result-computed-again", "a recovery computes committed batches again"),
    ("break-void-result-applied", "a recovery applies all sealed results, whatever the sinks have"),
    ("break-bucket-refilled", "a failed task gets its input from another attempt of the stage before"),
    ("break-commit-before-upload", "a changed program commits before other machines have its checkpoint"),
    ("break-spilled-rows-left-out", "a result lacks the rows that a task has kept in a file"),
    ("break-earlier-plans-skipped", "a committed plan without a result counts as one that has changed nothing"),
    ("break-results-end-at-cursor", "a recovery drops the results after the newest cursor"),
    ("break-state-before-plan", "batches are computed and committed before their plan is durable"),
    ("break-acknowledged-before-sync", "received records are acknowledged before they are durable"),
    ("break-checkpoint-before-commit", "checkpoints do not wait for the sinks, because these report commits too early"),
    ("break-manifest-before-files", "a checkpoint's manifest is published before its files"),
    ("break-log-cleaned-early", "the log is truncated at its end, whatever the checkpoints need"),
    ("break-hash-seeded", "the hash of a key differs between processes"),
    ("break-map-order", "shuffle buckets are read in hash map order"),
    ("break-watermark-not-kept", "the watermarks of event time are not kept with the state"),
    ("break-late-by-new-watermark", "records are late by the watermark after their batch, instead of the one before"),
    (
        "break-idle-by-clock",
        "a partition is idle if nothing came for a while, even if it has records that cannot be read",
    ),
    ("break-own-transaction-awaited", "an owner whose producer has failed waits for its transaction before it fences"),
    ("break-shuffle-left-behind", "a renamed shuffle gets a new topic, although records wait in the old one"),
    ("break-acknowledged-before-upload", "an entry of a log in a store counts before the store has it"),
    ("break-objects-trusted", "objects that the store has lost are not uploaded again"),
    ("break-last-upload-ignored", "a graceful stop succeeds although its checkpoint is not uploaded"),
    ("break-task-ends-process", "a task that cannot be restored ends its process"),
    ("break-cursor-outside-transaction", "the Kafka cursor is committed outside the transaction with the output"),
    ("break-fence-skipped", "each start uses a new transactional id, which fences no earlier process"),
    (
        "break-commit-code-trusted",
        "a commit that returns an error is assumed to have failed, without reading the cursor again",
    ),
    (
        "break-producer-not-renewed",
        "a producer is reused after a commit with unknown outcome, which may still be in flight",
    ),
    ("break-expired-ignored", "a commit that fails because the transaction has expired is assumed to have succeeded"),
];

/// Arms the failpoints listed in the environment variables `MILLPOND_FAILPOINTS` and `MILLPOND_CONTROLS`. Does nothing
/// if neither is set.
///
/// # Errors
/// [`Configuration`](crate::ErrorKind::Configuration) if a variable cannot be parsed, names a point that is not in
/// [`NAMES`], or is set for a program built without the feature `failpoints`.
pub fn arm_from_env() -> Result<()> {
    let of = |name| std::env::var(name).unwrap_or_default();
    let controls: String = of(CONTROLS_VARIABLE).split_whitespace().map(|name| format!("{name}=return;")).collect();
    match of(VARIABLE) + ";" + &controls {
        nothing if nothing.trim_matches([';', ' ']).is_empty() => Ok(()),
        text => arm(&text),
    }
}

#[cfg(not(feature = "failpoints"))]
fn arm(_: &str) -> Result<()> {
    Err(Error::configuration(format!("{VARIABLE} is set, but this program was built without the feature `failpoints`")))
}

#[cfg(feature = "failpoints")]
fn arm(text: &str) -> Result<()> {
    let wrong = |item: &str| {
        Error::configuration(format!(
            "{VARIABLE}: cannot parse {item:?}; expected name=kill@N, name=panic@N, name=stop@N, name=return or name=sleep(MS)"
        ))
    };
    for item in text.split(';').map(str::trim).filter(|item| !item.is_empty()) {
        let (name, action) = item.split_once('=').ok_or_else(|| wrong(item))?;
        if !NAMES.iter().any(|(known, _)| *known == name) {
            let known: Vec<&str> = NAMES.iter().map(|(known, _)| *known).collect();
            let known = known.join(", ");
            return Err(Error::configuration(format!("{VARIABLE}: unknown failpoint {name:?}; known are {known}")));
        }
        if name.starts_with("break-") && !cfg!(feature = "negative-controls") {
            return Err(Error::configuration(format!(
                "{VARIABLE}: {name} needs a program built with Millpond's feature `negative-controls`"
            )));
        }
        match action.split_once('@') {
            Some((what @ ("kill" | "panic" | "stop"), hit)) => {
                let hit = hit.parse().ok().filter(|&hit| hit > 0).ok_or_else(|| wrong(item))?;
                let die = match what {
                    "kill" => kill,
                    "stop" => stop,
                    _ => || panic!("panic requested by a failpoint"),
                };
                fail::cfg_callback(name, at_hit(hit, die)).map_err(|_| wrong(item))?;
            }
            None if action == "return" || action.starts_with("sleep(") => {
                fail::cfg(name, action).map_err(|_| wrong(item))?
            }
            _ => return Err(wrong(item)),
        }
    }
    Ok(())
}

/// Returns a function that calls `die` on its `hit`th call, counted from 1.
#[cfg(feature = "failpoints")]
fn at_hit(hit: u64, die: fn()) -> impl Fn() + Send + Sync + 'static {
    use std::sync::atomic::{AtomicU64, Ordering};
    let calls = AtomicU64::new(0);
    move || {
        if calls.fetch_add(1, Ordering::Relaxed) + 1 == hit {
            die();
        }
    }
}

/// Kills this process.
#[cfg(feature = "failpoints")]
fn kill() {
    // Raising SIGKILL cannot fail, and nothing runs after it.
    let _ = signal_hook::low_level::raise(signal_hook::consts::SIGKILL);
}

/// Freezes this process until it receives SIGCONT.
#[cfg(feature = "failpoints")]
fn stop() {
    let _ = signal_hook::low_level::raise(signal_hook::consts::SIGSTOP);
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};
    use std::fs;
    use std::path::{Path, PathBuf};

    use super::*;

    #[test]
    fn the_list_has_exactly_the_failpoints_of_the_crates() {
        let listed: BTreeSet<String> = NAMES.iter().map(|(name, _)| (*name).to_owned()).collect();
        assert_eq!(listed.len(), NAMES.len(), "a name is listed twice");
        let crates = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the folder of the crates");
        // Controls that wrap a trait are there.
        let mut found = points_in(&crates.join("../testing/fault-injection/src"));
        let folders = [crates.to_owned(), crates.join("../connectors")];
        for entry in folders.iter().flat_map(|folder| fs::read_dir(folder).expect("a folder of crates")) {
            let sources = entry.expect("a crate").path().join("src");
            if sources.is_dir() {
                found.append(&mut points_in(&sources));
            }
        }
        assert_eq!(found, listed, "left: in the sources; right: in NAMES");
    }

    /// Returns the names of all failpoints in a crate's sources, with constants resolved.
    fn points_in(sources: &Path) -> BTreeSet<String> {
        let (mut constants, mut points) = (BTreeMap::new(), Vec::new());
        for file in rust_files(sources) {
            let text = fs::read_to_string(&file).expect("a source file");
            let code: Vec<&str> = text.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
            for line in &code {
                if let Some((name, value)) =
                    line.split_once("const ").and_then(|(_, rest)| rest.split_once(": &str = \""))
                {
                    constants.insert(name.to_owned(), value.split('"').next().unwrap_or_default().to_owned());
                }
            }
            // Split in two, so that this line does not match itself.
            for call in [concat!("failpoints::", "reach("), concat!("controls::", "broken(")] {
                let code = code.join("\n");
                points.extend(code.split(call).skip(1).filter_map(|after| {
                    let argument = after.split([',', ')']).next()?.trim().to_owned();
                    Some((file.clone(), argument))
                }));
            }
        }
        let name = |(file, argument): (PathBuf, String)| match argument.strip_prefix('"') {
            Some(literal) => literal.trim_end_matches('"').to_owned(),
            None => {
                let constant = argument.rsplit("::").next().unwrap_or_default();
                let known = constants.get(constant);
                known.unwrap_or_else(|| panic!("{}: cannot resolve the failpoint {argument}", file.display())).clone()
            }
        };
        points.into_iter().map(name).collect()
    }

    fn rust_files(directory: &Path) -> Vec<PathBuf> {
        let mut files = Vec::new();
        for entry in fs::read_dir(directory).expect("a folder of sources") {
            let path = entry.expect("an entry").path();
            if path.is_dir() {
                files.append(&mut rust_files(&path));
            } else if path.extension().is_some_and(|ending| ending == "rs") {
                files.push(path);
            }
        }
        files
    }

    #[cfg(feature = "failpoints")]
    #[test]
    fn malformed_failpoints_are_refused_by_name() {
        for text in
            ["before-commit", "before-commit=kill", "before-commit=kill@0", "before-commit=kill@x", "task-done=sleep"]
        {
            let said = arm(text).map_or_else(|error| error.to_string(), |()| "armed".into());
            assert!(said.contains(text) && said.contains(VARIABLE), "{said}");
        }
    }

    #[cfg(feature = "failpoints")]
    #[test]
    fn an_unknown_name_is_refused_with_the_known_ones() {
        let said = arm("before-comit=kill@1").map_or_else(|error| error.to_string(), |()| "armed".into());
        assert!(said.contains("before-comit") && said.contains("before-commit, after-commit"), "{said}");
    }

    #[cfg(all(feature = "failpoints", not(feature = "negative-controls")))]
    #[test]
    fn a_program_without_negative_controls_refuses_to_be_broken() {
        let said = arm("break-map-order=return").map_or_else(|error| error.to_string(), |()| "armed".into());
        assert!(said.contains("break-map-order needs") && said.contains("negative-controls"), "{said}");
    }

    /// Uses points that no other test of this crate reaches.
    #[cfg(feature = "negative-controls")]
    #[test]
    fn an_armed_point_acts_at_the_given_hit() {
        assert!(arm(" break-expired-ignored=return ; offsets-sent=panic@2").is_ok());
        // Renamed, so that `points_in` does not count these calls as failpoints.
        use fail::eval as hit;
        let eval = |name: &str| crate::guard::caught(|| hit(name, |_| ()));
        assert!(eval(NAMES[NAMES.len() - 1].0).is_ok_and(|out| out.is_some()));
        let offsets_sent = NAMES.iter().find(|(name, _)| name.starts_with("offsets")).expect("listed").0;
        assert!(eval(offsets_sent).is_ok());
        assert!(eval(offsets_sent).is_err());
        assert!(eval(offsets_sent).is_ok());
    }

    #[cfg(not(feature = "failpoints"))]
    #[test]
    fn a_program_without_failpoints_refuses_to_be_armed() {
        assert!(arm("before-commit=kill@1").is_err_and(|error| error.to_string().contains("without the feature")));
    }
}
