//! Doubts in the life of a service: where they are seen, and what a kill or a changed edition does.

use std::process::Command;

use millpond::console::Request;
use millpond::prelude::*;
use millpond::source::channel;
use millpond_ml::Regression;
use millpond_ml::prelude::*;

use crate::files::addresses;
use crate::harness::Way;
use crate::operators::counted;
use crate::support::{App, ZERO_MS};

#[test]
fn a_doubt_is_in_the_verdict_and_in_a_metric_without_its_values() {
    for (way, metric, is_shown) in
        [(Way::Without, "doubts", true), (Way::Allowed(Doubt::UNESCAPED_TEXT, "out"), "allowed_doubts", false)]
    {
        let app = App::new();
        let running = app.start(way, addresses).unwrap();
        app.tick(&running, 3).unwrap();
        let series = format!(r#"millpond_{metric}_total{{application="app",doubt="unescaped_text",place="out"}} 3"#);
        assert!(running.prometheus().contains(&series), "{}", running.prometheus());
        let status = running.console().respond(&Request::get("/status").with_header("Host", "localhost"));
        let status: serde_json::Value = serde_json::from_slice(&status.body).unwrap();
        let verdict = status["summary"]["verdict"].to_string();
        assert_eq!(verdict.contains("Results are in doubt: unescaped_text at `out`."), is_shown, "{verdict}");
        assert_eq!((status["doubts"][0]["count"].as_u64(), status.to_string().contains("Road")), (Some(3), false));
        running.stop().unwrap();
    }
}

#[test]
fn a_program_without_a_subscriber_has_each_open_doubt_once_on_stderr() {
    let child =
        Command::new(std::env::current_exe().unwrap()).args(["--exact", "files::unescaped_text"]).output().unwrap();
    let said = String::from_utf8_lossy(&child.stderr);
    assert_eq!(said.matches("millpond: doubt unescaped_text at `out`: a record for ").count(), 1, "{said}");
}

#[test]
fn a_replay_keeps_the_defaults_of_its_plans_whatever_the_program_says() {
    let allowed = Way::Allowed(Doubt::PACED_WATERMARK, "time");
    for (first, second, output) in [
        (Way::Without, Way::With, "1\n"),
        (allowed, Way::With, "1\n"),
        (Way::With, allowed, ""),
        (Way::With, Way::Without, ""),
    ] {
        let app = App::new();
        assert_eq!(counted(&app, first, 6, &[ZERO_MS]).unwrap().1, output);
        // A replay with other results would be refused.
        assert_eq!(counted(&app, second, 6, &[ZERO_MS]).unwrap().1, "1\n", "{first:?}, {second:?}");
    }
}

#[test]
fn allow_gets_past_a_refused_batch_whose_replay_is_then_neither_refused_nor_counted() {
    let (app, times) = (App::new(), [ZERO_MS / 1000]);
    assert!(counted(&app, Way::With, 1, &times).is_err());
    assert_eq!(counted(&app, Way::Allowed(Doubt::TIME_UNIT, "time"), 1, &times).unwrap().0[0].count, 1);
    assert_eq!(counted(&app, Way::With, 1, &times).unwrap(), (Vec::new(), String::new()));
}

#[test]
fn dead_letters_take_a_refused_record_once() {
    let app = App::new();
    let start = || {
        let (pusher, source) = channel::<f64>();
        let running = app.start(Way::With, |graph, out| {
            let roots = graph.source("in", source).map(|area| Labeled { features: [area.sqrt()], label: 1.0 });
            let learned = roots.train("rents", Regression::linear(1)).unwrap().changes().map(|_| "learned".to_owned());
            let dead = graph.dead_letters(10).map(|dead| String::from_utf8(dead.value.unwrap()).unwrap());
            learned.union(dead).sink("out", out);
        });
        (running.unwrap(), pusher)
    };
    let (running, pusher) = start();
    [4.0, -1.5, 9.0].into_iter().for_each(|area| pusher.push_blocking(area).unwrap());
    app.finish(&running, 1).unwrap();
    assert_eq!(app.finish(&start().0, 1).unwrap(), (Vec::new(), "learned\n-1.5\n".into()));
}
