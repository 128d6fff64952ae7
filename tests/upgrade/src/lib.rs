//! Upgrade tests: an earlier commit writes a fixture once, and every later build continues it.
//!
//! A test calls [`Scenario::test`], which continues the scenario's fixture of each commit. `scripts/fixtures` builds
//! the same test with the library of a commit, and makes it write the fixture instead.
//!
//! - `archive`: where fixtures are, and how they are packed
//! - `child`: the process that is killed or stopped
//! - `warnings`: notices replays with another digest

mod archive;
mod child;
mod warnings;

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, fmt, fs};

pub use archive::{commits, fixtures, pack, unpack};
pub use child::{Child, block_at, kill_self};
pub use warnings::DIFFERS;

/// Time limit of every wait.
pub const LIMIT: Duration = Duration::from_secs(120);

/// The folder into which tests write their fixtures. Only `scripts/fixtures` sets it.
const WRITE_INTO: &str = "MILLPOND_WRITE_FIXTURES";

/// The last release without editions. Its fixtures show that a program can turn the edition on.
const BEFORE_EDITIONS: &str = "72b0c91";

thread_local! {
    static HAS_EDITION: Cell<bool> = Cell::new(env::var_os(child::EDITION).is_some());
}

/// Returns whether the current test, or its child, continues a fixture with the edition turned on.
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
    /// The fixture is `fixtures/COMMIT/NAME-ENDING.tar.gz`.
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
    /// Continues the fixture of each commit that has one. A test makes this one call and nothing else, because a child
    /// process enters through the same test. A killed fixture of the last release without editions is continued twice: as it
    /// is, and with the edition.
    ///
    /// # Panics
    /// If no commit has the fixture.
    pub fn test(&self, ending: Ending) {
        self.test_with(ending, if ending == Ending::Killed { &[false, true] } else { &[false] });
    }

    /// Like [`test`](Self::test), for a slow scenario. It continues each fixture once, and the stopped one gets the edition.
    pub fn test_once(&self, ending: Ending) {
        self.test_with(ending, &[ending == Ending::Stopped]);
    }

    fn test_with(&self, ending: Ending, editions: &[bool]) {
        warnings::watch();
        if let Some(child) = Child::of_this_process() {
            (self.program)(&child);
            child::exit_stopped();
        }
        let name = format!("{}-{ending}", self.name);
        if let Some(set) = env::var_os(WRITE_INTO) {
            return self.write_into(Path::new(&set), &name, ending);
        }
        let mut commits = commits();
        commits.retain(|commit| archive::path(&fixtures().join(commit), &name).exists());
        assert!(!commits.is_empty(), "no commit has the fixture {name}; write it with `scripts/fixtures COMMIT`");
        let runs = commits.iter().flat_map(|commit| {
            let editions = if commit == BEFORE_EDITIONS { editions } else { &[false] };
            editions.iter().map(move |has_edition| (commit, *has_edition))
        });
        for (commit, has_edition) in runs {
            println!("continuing {name} of {commit}{}", if has_edition { " with the edition" } else { "" });
            HAS_EDITION.set(has_edition);
            let fixture = Fixture::empty(commit, ending);
            archive::unpack(&archive::path(&fixtures().join(commit), &name), fixture.directory());
            (self.resume)(&fixture);
            assert!(!warnings::has_differed(), "a replay in this process has other output");
        }
    }

    /// Writes the fixture unless it exists. It is kept only if the build that wrote it can continue it.
    fn write_into(&self, set: &Path, name: &str, ending: Ending) {
        let path = archive::path(set, name);
        if path.exists() {
            return;
        }
        let commit = set.file_name().expect("the folder of a commit").to_string_lossy();
        let packed = tempfile::NamedTempFile::new().expect("a temporary file");
        let written = Fixture::empty(&commit, ending);
        (self.write)(&written);
        archive::pack(written.directory(), packed.path());
        drop(written);

        let copy = Fixture { is_new: true, ..Fixture::empty(&commit, ending) };
        archive::unpack(packed.path(), copy.directory());
        (self.resume)(&copy);

        fs::create_dir_all(set).expect("the folder of the commit");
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
    /// Whether the build that continues it has just written it.
    pub is_new: bool,
    directory: tempfile::TempDir,
}

impl Fixture {
    fn empty(commit: &str, ending: Ending) -> Fixture {
        Fixture {
            commit: commit.to_owned(),
            ending,
            is_new: false,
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
    /// If the process does not end as `ending` says: by [`kill_self`], or by returning. Also if a replay had
    /// another digest than the fixture.
    pub fn run(&self, ending: Ending, arguments: &[&str]) {
        assert!(!self.run_with_log(ending, arguments).contains(DIFFERS), "the replay has other output");
    }

    /// Like [`run`](Fixture::run), but allows another digest. Returns the warnings and errors of the process.
    pub fn run_with_log(&self, ending: Ending, arguments: &[&str]) -> String {
        child::run(self.directory(), ending, arguments)
    }
}
