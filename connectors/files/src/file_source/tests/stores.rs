//! The source on a store that is not a local disk: it may be slow, or unavailable for a while.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::mpsc::{Receiver, Sender, channel};

use super::*;
use crate::testing::PATIENCE;
use millpond_connector::clock::SystemClock;
use millpond_connector::files::{FileReader, FileWriter, MemoryFiles};

/// Files in memory. Each listing, and each opening of a file, takes the next fault from its queue.
#[derive(Clone, Default)]
struct Remote {
    files: MemoryFiles,
    lists: Faults,
    opens: Faults,
}

type Faults = Arc<Mutex<VecDeque<Option<Fault>>>>;

enum Fault {
    Unavailable,
    /// Answers after the test has dropped the sender.
    Slow(Receiver<()>),
}

fn suffer(faults: &Faults, what: &str) -> Result<()> {
    let fault = faults.lock().unwrap().pop_front().flatten();
    match fault {
        None => Ok(()),
        Some(Fault::Unavailable) => Err(Error::new(ErrorKind::Retry, format!("cannot {what}: the store is away"))),
        Some(Fault::Slow(answer)) => {
            let _ = answer.recv_timeout(PATIENCE);
            Ok(())
        }
    }
}

impl FileStore for Remote {
    fn root(&self) -> &Path {
        Path::new("s3://shop")
    }

    fn list(&self, known: &mut dyn FnMut(&Path) -> bool) -> Result<Vec<StoredFile>> {
        suffer(&self.lists, "list s3://shop")?;
        self.files.list(known)
    }

    fn open(&self, path: &Path, range: Range<u64>) -> Result<Option<Box<dyn FileReader>>> {
        suffer(&self.opens, &format!("read s3://shop/{}", path.display()))?;
        self.files.open(path, range)
    }

    fn create(&self, path: &Path) -> Result<Box<dyn FileWriter>> {
        self.files.create(path)
    }

    fn delete(&self, path: &Path) -> Result<()> {
        self.files.delete(path)
    }
}

#[test]
fn objects_are_read_like_files_and_after_a_restart_the_source_goes_on_behind_them() {
    let store = Remote::default();
    let source = || FileSource::store(store.clone()).log_content_bytes(0).batch_limit_bytes(8);
    store.files.put("orders/a.txt", "one\ntwo\nthree\n", 0);
    store.files.put("orders/.b.txt", "hidden\n", 0);
    let mut first = started(source(), None);
    let begun = plan(&mut first, 1000);
    assert_eq!(read(&mut first, &begun).records, ["one", "two"]);
    let mut second = started(source(), Some(begun.positions.clone()));
    assert_eq!(read(&mut second, &begun).records, ["one", "two"], "a replay");
    assert_eq!(batch(&mut second, 2000), ["three"]);
    store.files.put("orders/c.txt", "four\n", 2);
    assert_eq!(batch(&mut second, 3000), ["four"]);
    assert_eq!(batch(&mut second, 4000), [""; 0]);
}

#[test]
fn a_filter_sees_the_whole_path_and_so_do_decoders() {
    let store = Remote::default();
    store.files.put("a.txt", "a\n", 0);
    store.files.put("b.csv", "b\n", 0);
    let source = FileSource::store(store).filter(|path| path == Path::new("s3://shop/b.csv"));
    let source = source.decode(|line| Ok::<_, Infallible>(line.topic().to_owned()));
    assert_eq!(batch(&mut started(source, None), 1000), ["s3://shop/b.csv"]);
}

#[test]
fn h24_an_object_that_was_overwritten_within_the_same_second_is_an_error_that_names_it() {
    let store = Remote::default();
    store.files.put("a", "one\n", 0);
    let mut source = started(FileSource::store(store.clone()).log_content_bytes(0), None);
    let plan = plan(&mut source, 1000);
    store.files.put("a", "two\n", 0);
    let error = collect(&mut source, &plan).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Restore);
    assert!(error.to_string().contains("s3://shop/a has changed"), "{error}");
    store.files.put("a", "one\n", 0);
    assert_eq!(read(&mut source, &plan).records, ["one"]);
}

#[test]
fn while_the_store_is_away_batches_are_empty_and_the_error_is_reported() {
    let store = Remote::default();
    let (mut source, errors) = watched(FileSource::store(store.clone()), manual_clock());
    store.lists.lock().unwrap().extend([Some(Fault::Unavailable), Some(Fault::Unavailable)]);
    store.files.put("a", "one\n", 0);
    store.files.put("b", "two\n", 1);
    for time in [1000, 2000] {
        assert_eq!(batch(&mut source, time), [""; 0]);
        assert_eq!(errors.try_recv().unwrap(), "cannot list s3://shop: the store is away");
    }
    // It goes away again between the listing and the second file.
    store.opens.lock().unwrap().extend([None, Some(Fault::Unavailable)]);
    assert_eq!(batch(&mut source, 3000), ["one"]);
    assert_eq!(errors.try_recv().unwrap(), "cannot read s3://shop/b: the store is away");
    assert!(source.backlog().has_pending);
    // The next read waits for a listing, because it would hold up its plan.
    store.lists.lock().unwrap().push_back(Some(Fault::Unavailable));
    assert_eq!((batch(&mut source, 4000).len(), source.backlog().has_pending), (0, true));
    assert_eq!(errors.try_recv().unwrap(), "cannot list s3://shop: the store is away");
    assert_eq!(batch(&mut source, 5000), ["two"]);
    assert_eq!(errors.try_recv().ok(), None);
}

#[test]
fn a_slow_listing_does_not_hold_up_the_engine() {
    let store = Remote::default();
    store.files.put("a", "one\n", 0);
    let (answer, answers): (Sender<()>, _) = channel();
    store.lists.lock().unwrap().push_back(Some(Fault::Slow(answers)));
    // With the system clock, like in a service.
    let (mut source, errors) = watched(FileSource::store(store.clone()), Arc::new(SystemClock::new()));
    assert_eq!(batch(&mut source, 1000), [""; 0], "planned without the listing");
    drop(answer);
    let began = std::time::Instant::now();
    let read = (2..).map(|second| batch(&mut source, second * 1000)).find(|read| {
        assert!(began.elapsed() < PATIENCE, "nothing was read");
        !read.is_empty()
    });
    assert_eq!(read.unwrap(), ["one"]);
    assert_eq!(errors.try_recv().ok(), None);
}

#[test]
fn a_listing_that_hangs_is_reported_again_and_again() {
    /// The test sets it, but the source takes it for a real one.
    struct Stepping(AtomicU64);
    impl Clock for Stepping {
        fn now_ms(&self) -> u64 {
            self.0.load(Ordering::Relaxed)
        }
        fn until(&self, _: u64) -> Option<Duration> {
            Some(Duration::ZERO)
        }
    }
    let (store, clock, (_answer, answers)) = (Remote::default(), Arc::new(Stepping(0.into())), channel());
    store.lists.lock().unwrap().push_back(Some(Fault::Slow(answers)));
    let (mut source, errors) = watched(FileSource::store(store), clock.clone());
    for second in [1, 40, 41, 80, 81] {
        clock.0.store(second * 1000, Ordering::Relaxed);
        assert_eq!(batch(&mut source, second * 1000), [""; 0]);
    }
    let expected = [40, 80]
        .map(|age| format!("the listing of s3://shop has not ended after {age} s. Check its server or its mount"));
    assert_eq!(Vec::from_iter(errors.try_iter()), expected);
}
