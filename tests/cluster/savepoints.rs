//! An application goes back to the same savepoint again and again.

use millpond::prelude::*;
use millpond::{Cluster, Result};
use millpond_chaos::broker::unique_name;
use millpond_chaos::{LIMIT, Outgoing, Producer};
use tempfile::TempDir;

use crate::support::{brokers, failure, topic, values};

#[test]
fn each_return_to_a_savepoint_ends_the_applications_that_have_continued_it() {
    let (place, name, input) = (TempDir::new().unwrap(), unique_name("count"), topic(1));
    let cluster = |id: &str, tasks: u32| -> Cluster {
        crate::cluster().tasks(tasks).only(0..tasks).checkpoints(place.path().join(id).display().to_string())
    };
    let start = |id: &str, own: Cluster, from: Option<(&str, u32, bool)>| -> Result<_> {
        let builder =
            StreamingContext::builder(&format!("{name}.{id}")).directory(place.path().join(unique_name("disk")));
        let mut builder = builder.batch_interval(milliseconds(100)).cluster(own);
        if let Some((former, tasks, goes_back)) = from {
            builder = builder.rescale_from(format!("{name}.{former}"), cluster(former, tasks));
            builder = if goes_back { builder.repeat_output_since("good") } else { builder };
        }
        let output = topic(1);
        let context = builder.open(move |graph| {
            let ones = graph.source("in", KafkaSource::subscribe(brokers(), [input]).utf8()).map(|word| (word, 1_u64));
            let counts = ones.shuffle("by-word").fold_state("counts", 0, |count, one| count + one);
            counts.map(|(_, count)| count).sink("out", KafkaSink::to(brokers(), output));
            Ok(())
        });
        Ok((context?.start()?, output))
    };
    let write = || Producer::new(brokers()).unwrap().produce(input, [Outgoing::value("pond")]).unwrap();
    let back = Some(("a", 1, true));
    write();
    let (a, output) = start("a", cluster("a", 1), None).unwrap();
    assert_eq!(values(output, 1), ["1"]);
    a.stop_gracefully().unwrap();
    cluster("a", 1).savepoint(&format!("{name}.a"), "good").unwrap();
    write();
    let (b, output) = start("b", cluster("b", 1), back).unwrap();
    assert_eq!(values(output, 1), ["2"]);
    b.stop_gracefully().unwrap();
    // It has other tasks, of which one has never run, and it is not stopped.
    let (c, _) = start("c", cluster("c", 2).only(0..1), Some(("b", 1, false))).unwrap();
    c.await_tasks(1, LIMIT).unwrap();

    let (d, output) = start("d", cluster("d", 1), back).unwrap();
    assert_eq!(values(output, 1), ["2"]);
    let late = start("c", cluster("c", 2).only(1..2), Some(("b", 1, false))).unwrap().0;
    write();
    for error in [failure(late), failure(c)] {
        assert!(error.contains(&format!("application `{name}.d` has continued")), "{error}");
    }
    assert_eq!(values(output, 2), ["2", "3"]);
    d.stop().unwrap();
}
