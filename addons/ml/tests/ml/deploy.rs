//! Replacing a model in a single process.

use std::collections::BTreeSet;
use std::sync::Arc;

use millpond::prelude::*;
use millpond::source::{Queue, QueueSource};
use millpond::{ErrorKind, Result};
use millpond_ml::prelude::*;
use millpond_ml::{Deploy, Deployment, Trees};
use millpond_testkit::{Collection, KillTest, ManualClock, TestPond};

use crate::trees::stump;

pub(crate) fn scores<'g>(values: DStream<'g, f64>, deploy: &Deploy<Trees>) -> Result<DStream<'g, f64>> {
    let model = deploy.model(&values.graph())?;
    Ok(values.with_model(&model, |trees, value| trees.score(&[value])))
}

/// Returns a stream with one record in each batch.
fn ones<'g>(graph: &Graph<'g>, queue: &Queue<f64>) -> DStream<'g, f64> {
    graph.source("ones", QueueSource::one_at_a_time(queue).default(vec![1.0]).replayable())
}

fn padded(score: u64, bytes: usize) -> String {
    stump(score) + &"\n".repeat(bytes - stump(score).len())
}

#[test]
fn ml14_a_replay_uses_each_model_for_its_own_batches() {
    let (directory, out, queue) = (tempfile::tempdir().unwrap(), Collection::new(), Queue::new());
    let (clock, deploy) = (Arc::new(ManualClock::at_ms(0)), Deploy::new("model", stump(1)).unwrap());
    let start = || {
        let builder = StreamingContext::builder("scores").directory(directory.path()).batch_interval(seconds(1));
        let pipeline =
            |graph: &Graph<'_>| scores(ones(graph, &queue), &deploy).map(|scores| scores.sink("out", out.sink()));
        builder.graceful_stop_timeout(minutes(2)).clock(clock.clone()).open(pipeline).unwrap().start().unwrap()
    };
    let commit = |running: &Running, time_ms| {
        clock.set_ms(time_ms);
        running.await_committed(BatchTime::from_ms(time_ms), minutes(2)).unwrap();
    };
    assert_eq!(deploy.replace(stump(9)).unwrap_err().kind(), ErrorKind::Stopped);
    let running = start();
    commit(&running, 1000);
    deploy.replace(stump(2)).unwrap();
    commit(&running, 2000);
    // It is durable, but in no plan.
    deploy.replace(stump(3)).unwrap();
    running.stop().unwrap();
    assert_eq!(deploy.replace(stump(9)).unwrap_err().kind(), ErrorKind::Stopped);

    // The engine compares replayed output with the committed one.
    let running = start();
    commit(&running, 3000);
    let version = deploy.replace(padded(4, 30 << 20)).unwrap();
    commit(&running, 4000);
    running.stop_gracefully().unwrap();
    let running = start();
    commit(&running, 5000);
    let deployed = running.state::<(), Deployment>("model").unwrap().get(&()).unwrap().unwrap();
    assert_eq!((deployed.version(), deployed.first_batch()), (Some(&*version), Some(BatchTime::from_ms(4000))));
    running.stop().unwrap();
    assert_eq!(crate::cluster::values(&out), [1.0, 2.0, 3.0, 4.0, 4.0]);
}

#[test]
fn ml14_a_replacement_that_ends_after_any_piece_changes_nothing() {
    let (deploy, queue) = (Deploy::new("model", stump(1)).unwrap(), Queue::new());
    let [lost, next] = [2, 3].map(|score| deploy.test_records(padded(score, 530_000)).unwrap());
    assert_eq!(lost.len(), 3);
    let pipeline = move |graph: &Graph<'_>| {
        scores(ones(graph, &queue), &deploy).map(|scores| scores.sink("out", FileSink::json("unused")))
    };
    let mut pond = TestPond::with(pipeline, |builder| builder.graceful_stop_timeout(minutes(2)));
    for pieces in [&lost[..1], &lost[..2], &next[..2], &next[2..]] {
        pond.feed("model.files", pieces.to_vec()).tick().stop_gracefully().unwrap();
    }
    assert_eq!(pond.output("out"), [1.0, 1.0, 1.0, 3.0]);
}

#[test]
fn a_file_that_does_not_fit_is_refused_at_once() {
    let deploy = Deploy::<Trees>::new("model", stump(1) + "\npandas_categorical:[[5, 7]]\n").unwrap();
    for (file, reason) in [
        (stump(2) + "\npandas_categorical:[[5, 6, 7]]\n", "other codes"),
        (stump(2).replace("regression", "binary"), "probabilities"),
        ("PK".to_owned(), "unknown format"),
        ("{L".to_owned(), "XGBoost"),
        (stump(2)[..100].to_owned(), "truncated"),
        (stump(2).replace("cents", "euros"), "features or outputs"),
        (stump(2).replace("idx=0", "idx=1"), "features or outputs"),
        (padded(2, (30 << 20) + 1), "31457281 bytes"),
    ] {
        let error = deploy.replace(file).unwrap_err();
        assert!(error.kind() == ErrorKind::Configuration && error.to_string().contains(reason), "{error}");
    }
}

#[test]
fn ml14_kills_during_replacements_equal_a_rerun_of_the_plans() {
    let deploy = Deploy::new("model", stump(0)).unwrap();
    let in_graph = deploy.clone();
    let test =
        KillTest::new("deploy::ml14_kills_during_replacements_equal_a_rerun_of_the_plans", move |numbers, out| {
            scores(numbers.map(|_| 1.0), &in_graph).unwrap().sink("out", FileSink::json(out.join("scores")));
        });
    let test = test.before_batch(move |time| drop(deploy.replace(padded(time.as_ms(), 270_000)).unwrap()));
    let output = test.batch_records(4).run().unwrap();
    assert!(output["scores"].iter().collect::<BTreeSet<_>>().len() > 2, "{output:?}");
}
