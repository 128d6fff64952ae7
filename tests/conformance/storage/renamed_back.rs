//! A source gets its former name back, while plans with both names are still in the log.

use millpond::{Builder, seconds};

use crate::support::{Bench, queue_of, source, words};

#[test]
fn a_source_that_is_renamed_back_after_two_crashes_does_not_continue_from_its_older_position() {
    let (bench, input) = (Bench::new(), queue_of(words("one | two | three")));
    let run = |builder: Builder, name: &str| {
        let context = builder.checkpoint_interval(seconds(600)).accept_changed_program().open(|graph| {
            graph.source(name, source(&input)).sink("out", bench.collection.sink());
            Ok(())
        });
        let running = context?.start()?;
        bench.tick(&running);
        running.stop()
    };
    run(bench.builder(), "a").expect("it runs");
    run(bench.builder().renamed("a", "b"), "b").expect("it runs");
    let error = run(bench.builder(), "a").expect_err("it would read `two` again");
    assert!(error.to_string().contains(r#".renamed("b", "a")"#), "{error}");
    run(bench.builder().renamed("b", "a"), "a").expect("it runs");
    assert_eq!(bench.outputs::<String>("out", 3), [["one"], ["two"], ["three"]]);
}
