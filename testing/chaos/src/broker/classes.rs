//! An archive of the classes that a broker loads, parsed and verified. With it, Java starts a broker in about half the time.

use std::fs;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::install::{Jars, finish_within, once};

const ARCHIVE: &str = "broker.jsa";
const LIST: &str = "classes.txt";
/// The folder of further classes in a broker's directory.
pub(super) const PLUGINS: &str = "plugins";
const LIMIT: Duration = Duration::from_secs(120);

/// Returns a `java` command that uses the archive. If there is none yet, it lists the classes that it loads in `directory`.
pub(super) fn java(kafka: &Jars, heap_limit_mib: u32, directory: &Path) -> Command {
    let (mut java, archive) = (with_jars_only(kafka, heap_limit_mib), kafka.home().join(name(kafka)).join(ARCHIVE));
    java.arg(match archive.exists() {
        true => format!("-XX:SharedArchiveFile={}", archive.display()),
        false => format!("-XX:DumpLoadedClassList={}", directory.join(LIST).display()),
    });
    if directory.join(PLUGINS).exists() {
        java.arg("-cp").arg(format!("{}/libs/*:{}", kafka.home().display(), directory.join(PLUGINS).display()));
    }
    java
}

/// Makes the archive from the list of a broker that is ready, once per installation.
pub(super) fn archive(kafka: &Jars, directory: &Path) {
    // Brokers run without it too, so a failure is neither reported nor repeated.
    let _ = once(kafka.home(), &name(kafka), |partial| {
        let list = fs::read_to_string(directory.join(LIST)).unwrap_or_default();
        // The broker is still appending.
        let whole_lines = &list[..list.rfind('\n').map_or(0, |end| end + 1)];
        let mut java = with_jars_only(kafka, 256);
        java.arg("-Xshare:dump").arg(format!("-XX:SharedClassListFile={}", partial.join(LIST).display()));
        java.arg(format!("-XX:SharedArchiveFile={}", partial.join(ARCHIVE).display()));
        let is_listed = fs::create_dir_all(partial).and_then(|()| fs::write(partial.join(LIST), whole_lines)).is_ok();
        if is_listed && finish_within(LIMIT, "Java (java)", java).is_err() {
            let _ = fs::remove_file(partial.join(ARCHIVE));
        }
        Ok(())
    });
}

/// Returns the name of the archive's directory. Java silently ignores an archive when the jars have moved or Java was updated.
fn name(kafka: &Jars) -> String {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let updated = std::env::split_paths(&path).find_map(|place| place.join("java").metadata().ok()?.modified().ok());
    format!("classes-{:x}", BuildHasherDefault::<DefaultHasher>::default().hash_one((kafka.home(), updated)))
}

/// Java archives nothing if the class path has a directory. The last `-cp` counts.
fn with_jars_only(kafka: &Jars, heap_limit_mib: u32) -> Command {
    let mut java = kafka.java(heap_limit_mib);
    java.arg("-cp").arg(kafka.home().join("libs/*"));
    java
}
