//! A source on a real directory, which a test changes between batches and restarts.

use std::io::Write;
use std::process::Command;
use std::sync::RwLock;

use super::*;

/// Later than the mtimes of files that the system stamps.
pub(super) const ZERO_MS: u64 = 4_000_000_000_000;

/// A shell that starts has the open files of all tests for a moment, so it counts as their writer. A batch waits for it.
static SHELLS: RwLock<()> = RwLock::new(());

pub(super) struct Site {
    pub(super) root: PathBuf,
    pub(super) source: FileSource,
    pub(super) positions: Option<Vec<PartitionPosition>>,
    pub(super) newest: Plan,
    pub(super) make: Box<dyn Fn(&Path) -> FileSource>,
    clock: Arc<ManualClock>,
    said: Arc<Mutex<String>>,
    _home: TempDir,
}

impl Site {
    pub(super) fn directory() -> Self {
        Site::new(|root| FileSource::directory(root))
    }

    pub(super) fn glob(pattern: &'static str) -> Self {
        Site::new(move |root| FileSource::glob(format!("{}/{pattern}", root.display())))
    }

    /// Starts the source on an empty directory, and plans its first batch.
    pub(super) fn new(make: impl Fn(&Path) -> FileSource + 'static) -> Self {
        let mut site = Site::before_first_batch(make);
        site.tick();
        site
    }

    pub(super) fn before_first_batch(make: impl Fn(&Path) -> FileSource + 'static) -> Self {
        let (_home, clock) = (TempDir::new().unwrap(), manual_clock());
        let (root, (newest, said)) = (_home.path().join("in"), Default::default());
        fs::create_dir(&root).unwrap();
        clock.set_ms(ZERO_MS);
        let mut site =
            Site { source: make(&root), root, positions: None, newest, make: Box::new(make), clock, said, _home };
        site.restart();
        site
    }

    pub(super) fn restart(&mut self) {
        let said = self.said.clone();
        self.source = started_with((self.make)(&self.root), self.positions.clone(), |start| {
            start.clock = self.clock.clone();
            start.events = SourceEvents::new(move |event| {
                if let SourceEvent::Error(error) = event {
                    *said.lock().unwrap() += &format!("{error}\n");
                }
            });
        });
    }

    /// Plans a batch some seconds later, and returns its records with spaces between them.
    pub(super) fn after(&mut self, seconds: u64) -> Result<String> {
        drop(SHELLS.write());
        self.clock.set_ms(self.clock.now_ms() + 1000 * seconds);
        self.newest = self.source.plan(&request(self.clock.now_ms()))?;
        self.positions =
            PartitionPosition::after(self.positions.as_deref().into_iter().chain([&*self.newest.positions]));
        Ok(read(&mut self.source, &self.newest).records.join(" "))
    }

    pub(super) fn tick(&mut self) -> String {
        self.after(1).unwrap()
    }

    /// Returns the records of the next batch, and of one after the quiet time.
    pub(super) fn settle(&mut self) -> String {
        [self.tick(), self.after(10).unwrap()].join(" ").trim().to_owned()
    }

    pub(super) fn sh(&self, line: &str) {
        let _running = SHELLS.read();
        assert!(Command::new("sh").args(["-ec", line]).current_dir(&self.root).status().unwrap().success(), "{line}");
    }

    /// Returns the file, which stays open as long as the test keeps it.
    pub(super) fn append(&self, name: &str, bytes: impl AsRef<[u8]>) -> File {
        let mut file = File::options().create(true).append(true).open(self.root.join(name)).unwrap();
        file.write_all(bytes.as_ref()).unwrap();
        file
    }

    pub(super) fn incidents(&self) -> u64 {
        self.source.passed_over().incidents
    }

    #[track_caller]
    pub(super) fn assert_said(&self, words: &str) {
        let said = self.said.lock().unwrap();
        assert_eq!(said.matches(words).count(), 1, "`{words}` in {said}");
    }

    #[track_caller]
    pub(super) fn assert_never_warned(&self) {
        assert_eq!(*self.said.lock().unwrap(), "");
    }

    #[track_caller]
    pub(super) fn assert_shows(&self, name: &str, words: &str) {
        let shown = self.source.passed_over().examples;
        assert!(shown.iter().any(|(path, why)| Path::new(path).ends_with(name) && why.contains(words)), "{shown:?}");
    }
}

pub(super) fn numbers(numbers: std::ops::RangeInclusive<u32>) -> String {
    numbers.map(|n| n.to_string()).collect::<Vec<_>>().join(" ")
}
