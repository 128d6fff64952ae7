//! Upgrade tests: a release writes a fixture once, and every later build continues it.
//!
//! A test calls [`Scenario::test`], which continues the scenario's fixture in each set. `scripts/fixtures` builds
//! the same test with the library of a commit, and makes it write the fixture instead.
//!
//! - `archive`: where fixtures are, and how they are packed
//! - `child`: the process that is killed or stopped

mod archive;
mod child;

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::sync::Once;
use std::time::Duration;
use std::{env, fmt, fs, io};

pub use archive::{fixtures, pack, sets, unpack};
pub use child::{Child, block_at, kill_self};

/// Time limit of every wait.
pub const LIMIT: Duration = Duration::from_secs(120);

/// The folder into which tests write their fixtures. Only `scripts/fixtures` sets it.
const WRITE_INTO: &str = "MILLPOND_WRITE_FIXTURES";

/// Ends the name of a set whose writer had edition 2, a setting of d796706b that chose other defaults.
const WITH_EDITION: &str = "-edition";

thread_local! {
    static HAS_EDITION: Cell<bool> = Cell::new(env::var_os(child::EDITION).is_some());
}

/// Returns whether the current test, or its child, writes or continues a fixture of a set with the edition.
pub fn has_edition() -> bool {
    HAS_EDITION.get()
}

/// How the process that wrote a fixture ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// By SIGKILL, in the middle of its work.
    Killed,
    /// After a graceful stop.
    Stopped,
}

impl fmt::Display for Ending {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Ending::Killed => "killed",
            Ending::Stopped => "stopped",
        })
    }
}

/// A program, how to write its fixture, and how to continue it.
pub struct Scenario<'a> {
    /// The fixture is `fixtures/SET/NAME-ENDING.tar.gz`.
    pub name: &'a str,
    /// The operators, sources and sinks whose data the fixture has, by the names of their methods or types. The list is
    /// stored next to the fixture, where the test of coverage reads it.
    pub covers: &'a [&'a str],
    /// Runs in the process that [`Fixture::run`] starts.
    pub program: &'a dyn Fn(&Child),
    /// Fills an empty directory, which then becomes the fixture.
    pub write: &'a dyn Fn(&Fixture),
    /// Continues an unpacked fixture, and checks the result.
    pub resume: &'a dyn Fn(&Fixture),
}

impl Scenario<'_> {
    /// Continues the fixture in each set that has one. A test makes this one call and nothing else, because a child
    /// process enters through the same test.
    ///
    /// # Panics
    /// If no set has the fixture.
    pub fn test(&self, ending: Ending) {
        self.test_with(ending, true);
    }

    /// Like [`test`](Self::test), for a slow scenario. A set with the edition has only its killed fixture.
    pub fn test_slow(&self, ending: Ending) {
        self.test_with(ending, ending == Ending::Killed);
    }

    fn test_with(&self, ending: Ending, is_in_every_set: bool) {
        static WARNINGS: Once = Once::new();
        WARNINGS.call_once(|| tracing_subscriber::fmt().with_env_filter("warn").with_writer(|| Captured).init());
        if let Some(child) = Child::of_this_process() {
            (self.program)(&child);
            child::exit_stopped();
        }
        let name = format!("{}-{ending}", self.name);
        if let Some(set) = env::var_os(WRITE_INTO) {
            if is_in_every_set || !set.to_string_lossy().ends_with(WITH_EDITION) {
                self.write_into(Path::new(&set), &name, ending);
            }
            return;
        }
        let mut sets = sets();
        sets.retain(|set| archive::path(&fixtures().join(set), &name).exists());
        assert!(!sets.is_empty(), "no set has the fixture {name}; write it with `scripts/fixtures COMMIT`");
        for set in sets {
            println!("continuing {name} of {set}");
            let fixture = Fixture::empty(&set, ending);
            archive::unpack(&archive::path(&fixtures().join(&set), &name), fixture.directory());
            (self.resume)(&fixture);
        }
    }

    /// Writes the fixture unless it exists. It is kept only if the build that wrote it can continue it.
    fn write_into(&self, set: &Path, name: &str, ending: Ending) {
        let path = archive::path(set, name);
        if path.exists() {
            return;
        }
        let set_name = set.file_name().expect("the folder of a set").to_string_lossy();
        let packed = tempfile::NamedTempFile::new().expect("a temporary file");
        let written = Fixture::empty(&set_name, ending);
        (self.write)(&written);
        archive::pack(written.directory(), packed.path());
        drop(written);

        let copy = Fixture::empty(&set_name, ending);
        archive::unpack(packed.path(), copy.directory());
        (self.resume)(&copy);

        fs::create_dir_all(set).expect("the folder of the set");
        fs::write(set.join(format!("{name}.covers")), self.covers.join("\n") + "\n").expect("the list is written");
        fs::write(path, fs::read(packed).expect("the archive")).expect("the fixture is written");
    }
}

/// The files of a fixture in a temporary directory, which has another path each time.
pub struct Fixture {
    /// The first seven digits of the commit whose library writes or wrote it.
    pub commit: String,
    /// How its writer ends or ended.
    pub ending: Ending,
    directory: tempfile::TempDir,
}

impl Fixture {
    /// Returns whether a later build continues it, and not the one that writes it.
    pub fn is_upgrade(&self) -> bool {
        env::var_os(WRITE_INTO).is_none()
    }

    fn empty(set: &str, ending: Ending) -> Fixture {
        HAS_EDITION.set(set.ends_with(WITH_EDITION));
        Fixture {
            commit: set.trim_end_matches(WITH_EDITION).to_owned(),
            ending,
            directory: tempfile::tempdir().expect("a temporary directory"),
        }
    }

    /// Returns the directory.
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Returns a path below the directory.
    pub fn path(&self, below: impl AsRef<Path>) -> PathBuf {
        self.directory().join(below)
    }

    /// Runs [`Scenario::program`] in a process of its own, with the fixture as its working directory, and waits for it.
    /// Call it on the thread of the test.
    ///
    /// # Panics
    /// If the process does not end as `ending` says: by [`kill_self`], or by returning.
    pub fn run(&self, ending: Ending, arguments: &[&str]) {
        self.run_with_log(ending, arguments);
    }

    /// Like [`run`](Fixture::run), and returns the warnings and errors of the process.
    pub fn run_with_log(&self, ending: Ending, arguments: &[&str]) -> String {
        child::run(self.directory(), ending, arguments)
    }
}

/// Stderr, through the macro whose output a test captures.
struct Captured;

impl io::Write for Captured {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        eprint!("{}", String::from_utf8_lossy(line));
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
