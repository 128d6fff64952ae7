//! Windows whose zero time changes, and inboxes whose tasks change.

use millpond::Running;
use millpond_connector::clock::SystemClock;

use super::*;
use millpond::extend::OneTask;

/// A process compares its wall clock with that of the others.
struct ManualBatches(Arc<ManualClock>);

impl Clock for ManualBatches {
    fn now_ms(&self) -> u64 {
        self.0.now_ms()
    }

    fn wall_ms(&self) -> u64 {
        SystemClock::new().wall_ms()
    }

    fn until(&self, _: u64) -> Option<Duration> {
        None
    }

    fn on_change(&self, wake: Box<dyn Fn() + Send + Sync>) {
        self.0.on_change(wake);
    }
}

impl Application {
    /// Starts a process with all tasks.
    fn start_process(&mut self, before: Option<&ClusterStorage>) -> Running {
        let (machine, count) = (Arc::new(TempDir::new().unwrap()), self.storage.count);
        let builder = self.builder(&machine).clock(Arc::new(ManualBatches(self.clock.clone())));
        let builder = builder.cluster(ClusterStorage { only: Some(0..count), ..self.storage.clone() });
        let builder = before.into_iter().fold(builder, |builder, old| builder.rescale_from(id_of(old), old.clone()));
        let process = builder.open(self.pipeline()).unwrap().start().unwrap();
        process.await_tasks(count as usize, LIMIT).unwrap();
        self.running.extend(process.tasks().into_iter().map(|(task, running)| (task, (running, machine.clone()))));
        process
    }

    /// Continues with more tasks. Returns their process, and the output of the old ones.
    fn rescale(&mut self, old: Running, count: u32) -> (Running, Vec<Pair>) {
        old.stop_gracefully().unwrap();
        let output = self.output("out");
        let before = std::mem::replace(&mut self.storage, storage(count));
        self.out = Collection::new();
        (self.start_process(Some(&before)), output)
    }
}

/// Three kinds of tumbling windows, each of which puts out every record once.
fn tumbling<'g>(pairs: Pairs<'g>, _: &Collection) -> Pairs<'g> {
    let (pairs, length) = (pairs.shuffle("keys"), seconds(10));
    let groups = pairs.clone().group_by_key_and_window("groups", length, length).flat_map_values(|ones| ones);
    let sums = pairs.clone().reduce_by_key_and_window("sums", add, length, length);
    let inverted = pairs.reduce_by_key_and_window_incremental("inverted", add, |a, b| a - b, length, length);
    groups.union(sums).union(inverted).filter(|(_, sum)| *sum > 0)
}

/// Returns a running application that has just put out a window by its own zero time, and the number of its records.
fn after_own_slide(app: &mut Application) -> (Running, u64) {
    let (process, mut count) = (app.start_process(None), 0);
    until("a slide", || {
        app.write([(count, 1)]);
        count += 1;
        app.tick(1);
        !app.output("out").is_empty()
    });
    assert!(app.batches("out").keys().all(|time| time % 10_000 == 5000));
    (process, count)
}

fn assert_each_once(app: &Application, mut earlier: Vec<Pair>, count: u64) {
    app.write([(count, 1)]);
    app.tick_until("the last record", || app.output("out").contains(&(count, 1)));
    earlier.extend(app.await_output("out", 3 * (count as usize + 1) - earlier.len()));
    earlier.sort_unstable();
    assert_eq!(earlier, Vec::from_iter((0..=count).flat_map(|key| [(key, 1); 3])));
    assert_eq!(app.batches("out").keys().last().unwrap() % 10_000, 0);
}

#[test]
fn tumbling_windows_of_a_single_task_move_to_the_common_zero_time_and_repeat_nothing() {
    let mut app = Application::new(1, 100, tumbling);
    let (old, count) = after_own_slide(&mut app);
    let (new, earlier) = app.rescale(old, 2);
    assert_each_once(&app, earlier, count);
    new.stop().unwrap();
}

#[test]
fn other_tasks_inherit_the_parts_of_incomplete_batches() {
    let mut app = Application::new(2, 20, |ids, _| {
        let groups = ids.clone().shuffle("left").cogroup(ids.flat_map_values(|_| 0..9).shuffle("right"));
        groups.map(|(_, (left, right))| (left.len() as u64, right.len() as u64))
    });
    app.write((0..100).map(|id| (id, 0)));
    let old = app.start_process(None);
    app.await_output("out", 1);
    let (new, mut all) = app.rescale(old, 3);
    all.extend(app.await_output("out", 100 - all.len()));
    new.stop().unwrap();
    assert_eq!(all, [(1, 9); 100]);
}

/// The file source advises this for a cluster that divides files by name.
#[test]
fn a_file_source_starts_afresh_under_a_new_name_and_the_state_stays() {
    let (mut application, place) = (Application::new(2, 1000, |pairs, _| pairs), TempDir::new().unwrap());
    for (count, name) in [(1, "old"), (2, "new")] {
        let [file, renamed] = ["a", "b"].map(|file| place.path().join(file));
        std::fs::write(&file, "[7,1]\n").unwrap();
        for task in 0..2 {
            let (machine, storage) = (Arc::new(TempDir::new().unwrap()), &application.storage);
            let builder = application.builder(&machine).one_task(storage.of_task(&id_of(storage), task));
            let context = if name == "new" { builder.removed("old") } else { builder }.open(|graph| {
                let files = FileSource::directory(place.path()).existing_files(true).future_files(true).json::<Pair>();
                graph
                    .source(name, files)
                    .shuffle("keys")
                    .fold_state("sums", 0, add)
                    .sink("out", application.out.sink());
                Ok(())
            });
            application.running.insert(task, (context.unwrap().start().unwrap(), machine));
        }
        application.await_output("out", count);
        std::fs::rename(file, &renamed).unwrap();
        application.tick(5);
        std::mem::take(&mut application.running).values().for_each(|(running, _)| running.stop_gracefully().unwrap());
        std::fs::remove_file(renamed).unwrap();
    }
    assert_eq!(application.output("out"), [(7, 1), (7, 2)]);
}
