//! Programs, directories and sinks that change while output waits.

use super::*;

fn leading(app: &App, builder: Builder) -> Result<Service> {
    Service::try_with(builder, |totals| totals.sink("out", FileSink::json(app.path("out"))))
}

fn behind(app: &App) -> Result<Service> {
    Service::try_with(app.builder(), |totals| totals.sink("out", trailing(FileSink::json(app.path("out")))))
}

fn refusal(started: Result<Service>) -> String {
    started.and_then(|service| service.running.await_termination_for(LIMIT)).unwrap_err().to_string()
}

#[test]
fn the_modifier_comes_and_goes_after_a_graceful_stop() {
    let app = App::new();
    leading(&app, app.builder()).unwrap().count(1..=3);
    assert_has(&refusal(behind(&app)), &["`out` trails now", "stop it gracefully"]);
    for first in [4, 10] {
        leading(&app, app.builder()).unwrap().count(first..=first + 1).stop_gracefully().unwrap();
        behind(&app).unwrap().count(first + 2..=first + 3);
        assert_has(&refusal(leading(&app, app.builder())), &["`out` does not trail any more"]);
        behind(&app).unwrap().count(first + 4..=first + 5).stop_gracefully().unwrap();
    }
    let sorted = |path| BTreeSet::from_iter(std::fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()));
    let batches = sorted(app.path("out")).into_iter().filter(|path| path.to_string_lossy().contains("/batch-"));
    let text = String::from_iter(batches.flat_map(sorted).map(|file| std::fs::read_to_string(file).unwrap()));
    assert_eq!(Vec::from_iter(text.lines().map(|line| line.parse::<u64>().unwrap())), Vec::from_iter(1..=15));
}

#[test]
fn output_that_waits_is_dropped_only_by_name() {
    let (app, database) = (App::new(), Database::away());
    let without = |builder| Service::try_with(builder, |totals| totals.discard());
    Service::start(app.builder(), &database).count(1..=2);
    assert_has(&refusal(without(app.builder())), &["trailing sink `out` may lack"]);
    Service::start(app.builder(), &database).count(3..=3).stop_gracefully().unwrap();
    for error in [refusal(without(app.builder())), refusal(leading(&app, app.builder())), refusal(behind(&app))] {
        assert_has(&error, &["trailing sink `out` may lack", ".removed(\"out\")"]);
    }
    without(app.builder().removed("out")).unwrap().count(4..=4).stop_gracefully().unwrap();
    database.gets(Service::start(app.builder(), &database).count(5..=5), [5]);
}

#[test]
fn a_savepoint_is_continued_only_if_its_output_has_arrived_or_is_dropped() {
    let (app, database) = (App::new(), Database::away());
    let saved = |name: &str| {
        millpond::inspect::savepoint(&app.path("pond"), &app.path(name)).unwrap();
        let (from, to) = (app.path(name), app.path(&format!("from-{name}")));
        let app = &app;
        move || app.builder().directory(&to).from_savepoint(&from)
    };
    Service::start(app.builder(), &database).count(1..=3).stop_gracefully().unwrap();
    let (early, other) = (saved("early"), Database::default());
    assert_has(&refusal(Service::try_start(early(), &other)), &["`out` may lack 3 records", "graceful stop"]);
    other.gets(Service::start(early().removed("out"), &other).count(4..=4), [4]);

    database.faults().is_away = false;
    Service::start(app.builder(), &database).count(4..=5).stop_gracefully().unwrap();
    let late = saved("late");
    assert_has(&refusal(Service::try_start(late(), &database)), &["`out`", "another directory"]);
    database.gets(Service::start(late().take_over_sink("out"), &database).count(6..=6), 1..=6);
}

#[test]
fn a_sink_that_has_lost_its_output_stops_the_pipeline() {
    let (app, database) = (App::new(), Database::default());
    Service::start(app.builder(), &database).count(1..=3).stop_gracefully().unwrap();
    database.rows.lose("out");
    assert_has(&refusal(Service::try_start(app.builder(), &database)), &["`out` has lost output"]);
}

#[test]
fn a_directory_that_is_older_than_the_sink_stops_the_pipeline() {
    let (app, database) = (App::new(), Database::default());
    Service::start(app.builder(), &database).count(1..=3).stop_gracefully().unwrap();
    assert!(
        std::process::Command::new("cp")
            .arg("-a")
            .args(["pond", "copy"].map(|name| app.path(name)))
            .status()
            .unwrap()
            .success()
    );
    Service::start(app.builder(), &database).count(4..=4).stop_gracefully().unwrap();
    let restored = app.builder().directory(app.path("copy"));
    assert_has(&refusal(Service::try_start(restored, &database)), &["`out`", "a newer copy of"]);
}

#[test]
fn a_mistake_in_a_new_sink_stops_the_pipeline() {
    let app = App::new();
    std::fs::write(app.path("out"), "a file").unwrap();
    assert_has(&refusal(behind(&app)), &["sink `out`"]);
}

#[test]
fn a_stop_ends_although_each_batch_has_output() {
    let (app, database) = (App::new(), Database::default());
    let running =
        app.start(|graph| graph.source("in", channel::<u64>().1).count().sink("out", trailing(database.sink())));
    until("some output", || database.rows::<u64>("out").len() > 2);
    running.stop_gracefully().unwrap();
    let last = running.progress().committed;
    assert_eq!(database.rows.cursor("out").unwrap().batch, last);
    assert!(last.as_ms() < std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64 + 1000, "it has run ahead");
}
