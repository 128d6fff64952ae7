//! Operators whose functions get a chunk of keys or values at a time, and states of a type that is known only at run time.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use millpond::prelude::*;
use millpond::{Datum, Error, ErrorKind};
use millpond_testkit::{TestPond, batches};

#[test]
fn a_chunk_that_fails_after_its_updates_leaves_none_of_them() {
    let (calls, has_failed) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicBool::new(false)));
    let counted = calls.clone();
    let input = [0..5000_u32, 0..1].map(|keys| keys.map(|key| (key, 1_u64)));
    let totals = batches(input).with(|builder| builder.partitions(1)).crash_after_each_batch().run(move |ones| {
        let (calls, has_failed) = (counted.clone(), has_failed.clone());
        let counts = ones.update_active_by_key_in_chunks("counts", move |_, updates| {
            let updated = updates.apply(|_, ones, count| Ok(Some(count.unwrap_or(0) + ones.sum())))?;
            match calls.fetch_add(1, Ordering::Relaxed) == 1 && !has_failed.swap(true, Ordering::Relaxed) {
                true => Err(Error::new(ErrorKind::Program, "the second chunk fails once")),
                false => Ok(updated),
            }
        });
        counts.map(|(_, count)| count).reduce(|a, b| a + b)
    });
    assert_eq!(totals, [[5000], [2]]);
    assert!((4..50).contains(&calls.load(Ordering::Relaxed)), "{calls:?} calls");
}

#[test]
fn a_function_of_value_chunks_must_return_a_result_for_each_value() {
    let mut pond = TestPond::new(|graph| {
        let pairs = graph.source("words", FileSource::directory("in")).map(|word| (word, 1_u64));
        pairs.try_map_value_chunks(|ones| Ok::<_, Error>(vec![ones.len()])).sink("out", FileSink::text("out"));
        Ok(())
    });
    assert_eq!(pond.feed("words", ["a"]).tick().output("out"), [("a", 1)]);
    let error = pond.feed("words", ["a", "b"]).try_tick().unwrap_err();
    assert!(error.to_string().contains("it has returned 1 results for 2 values"), "{error}");
}

#[test]
fn another_declared_type_is_refused_and_none_is_accepted() {
    let declared = Arc::new(std::sync::Mutex::new(Some("Order(id)")));
    let read = declared.clone();
    let mut pond = TestPond::new(move |graph| {
        let orders = graph.source("orders", FileSource::directory("in").json::<Datum>()).map(|order| (1_u8, order));
        let newest = orders.update_active_by_key("newest", |orders, _| orders.last());
        read.lock()
            .unwrap()
            .iter()
            .fold(newest, |newest, text| newest.declared_type(text))
            .sink("out", FileSink::json("out"));
        Ok(())
    });
    pond.feed("orders", [r#"{"id":7}"#]).tick().stop_gracefully().unwrap();
    *declared.lock().unwrap() = Some("Order(number)");
    let error = pond.start().unwrap_err().to_string();
    assert!(error.contains("declared as Order(id)") && error.contains("declared as Order(number)"), "{error}");
    *declared.lock().unwrap() = None;
    pond.start().unwrap();
    let newest = pond.running().unwrap().state::<u8, Datum>("newest").unwrap().get(&1).unwrap();
    assert_eq!(newest.unwrap().to_string(), r#"{"id":7}"#);
}
