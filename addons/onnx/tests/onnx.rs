//! Runs the networks of `networks.py` in the ONNX Runtime that `scripts/python` installs.

mod exports;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Once;
use std::sync::atomic::{AtomicU8, Ordering};

use millpond::prelude::*;
use millpond::source::{Queue, QueueSource};
use millpond_ml::prelude::*;
use millpond_ml::{Deploy, Deployable};
use millpond_onnx::{Network, load_runtime};
use millpond_testkit::{KillTest, TestPond};

fn python(arguments: &[&str]) -> String {
    let output =
        Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../scripts/python")).args(arguments).output().unwrap();
    assert!(
        output.status.success(),
        "Python failed; run scripts/setup test\n{}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8(output.stdout).unwrap()
}

/// Returns a file that `networks.py` or `exports/pipelines.py` has written. The first call loads the runtime.
fn file(name: &str) -> Vec<u8> {
    const DIRECTORY: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/networks");
    static PREPARED: Once = Once::new();
    PREPARED.call_once(|| {
        // A process loads the runtime once, so no test of its own could see these errors.
        assert!(Network::parse(b"").unwrap_err().to_string().contains("load_runtime first"));
        for wrong in ["/missing/libonnxruntime.so", "libm.so.6"] {
            assert!(load_runtime(wrong).unwrap_err().to_string().contains(wrong));
        }
        // The processes of the kill test use the files of their parent.
        if std::env::var_os("MILLPOND_KILL_TEST_DIRECTORY").is_none() {
            python(&["tests/networks.py", DIRECTORY]);
            python(&["tests/exports/pipelines.py", DIRECTORY]);
        }
        let files = Path::new(python(&["--where"]).trim()).join("onnxruntime/capi").read_dir().unwrap();
        let is_library = |path: &PathBuf| path.to_string_lossy().contains("libonnxruntime.so");
        load_runtime(files.map(|entry| entry.unwrap().path()).find(is_library).unwrap()).unwrap();
    });
    std::fs::read(Path::new(DIRECTORY).join(name)).unwrap()
}

/// Adds `error` to each result, as another CPU might.
fn predictions<'g>(values: DStream<'g, f64>, deploy: &Deploy<Network>, error: f64) -> DStream<'g, f64> {
    let model = deploy.model(&values.graph()).unwrap();
    values.with_model_in_chunks(&model, move |network, values| {
        Ok(network.predict(values.as_chunks::<1>().0)?.iter().map(|output| f64::from(output[0]) + error).collect())
    })
}

#[test]
fn a_network_has_the_probabilities_of_the_reference_scikit_learn() {
    let text = String::from_utf8(file("digits.txt")).unwrap();
    let mut rows: Vec<Vec<f64>> =
        text.lines().map(|line| line.split(' ').map(|x| x.parse().unwrap()).collect()).collect();
    let expected: Vec<f64> = rows.iter_mut().flat_map(|row| row.split_off(64)).collect();
    for name in ["digits.onnx", "one_image.onnx"] {
        let network = Network::parse(&file(name)).unwrap();
        let found = network.predict(&rows).unwrap().concat();
        assert_eq!(found.len(), 17_970);
        assert!(found.iter().zip(&expected).all(|(found, expected)| (f64::from(*found) - expected).abs() < 1e-5));
        assert!(network.predict(&rows[..0]).unwrap().is_empty());
        assert!(network.predict(&[[1.0]]).unwrap_err().to_string().contains("1 features instead of 64"));
    }
}

#[test]
fn a_network_that_does_not_fit_is_refused_at_once() {
    let deploy = Deploy::<Network>::new("network", file("twice.onnx")).unwrap();
    for (name, reason) in [
        ("digits.txt", "cannot read the network"),
        ("digits.onnx", "64 features, 10 outputs"),
        ("two_inputs.onnx", "2 features"),
        ("any_length.onnx", "[-1, -1]"),
        ("total.onnx", "the output for 2 rows"),
    ] {
        let error = deploy.replace(file(name)).unwrap_err().to_string();
        assert!(error.contains(reason), "{name}: {error}");
    }
}

#[test]
fn ml8_a_start_on_a_cpu_with_other_scores_keeps_the_committed_ones() {
    let (deploy, queue) = (Deploy::new("network", file("twice.onnx")).unwrap(), Queue::new());
    let starts = AtomicU8::new(0);
    let mut pond = TestPond::new(move |graph| {
        let cpu = f64::from(starts.fetch_add(1, Ordering::Relaxed));
        let ones = graph.source("ones", QueueSource::one_at_a_time(&queue).default(vec![1.0]).replayable());
        let scores = predictions(ones, &deploy, cpu / 8.0).map(|score| ((), score));
        scores.fold_state("sum", 0.0, |sum, score| sum + score).map(|row| row.1).sink("sums", FileSink::json("unused"));
        Ok(())
    });
    assert_eq!(pond.tick().crash().tick().output("sums"), [2.0, 4.125]);
}

#[test]
fn ml8_kills_on_one_machine_equal_a_rerun_of_the_plans() {
    let deploy = Deploy::new("network", file("twice.onnx")).unwrap();
    let in_graph = deploy.clone();
    let test = KillTest::new("ml8_kills_on_one_machine_equal_a_rerun_of_the_plans", move |numbers, out| {
        predictions(numbers.map(|n| n as f64 / 7.0), &in_graph, 0.0).sink("out", FileSink::json(out.join("scores")));
    });
    let name = |time: BatchTime| if time.as_ms().is_multiple_of(2000) { "twice.onnx" } else { "negated.onnx" };
    let output = test.before_batch(move |time| drop(deploy.replace(file(name(time))).unwrap())).run().unwrap();
    assert!(output["scores"].iter().any(|score| score.starts_with('-')));
}
