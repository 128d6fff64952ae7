//! Pushes into a channel: when they complete, and what happens to those in flight.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use super::*;

fn poll<T>(push: &mut Push<T>) -> Poll<Result<()>> {
    Pin::new(push).poll(&mut Context::from_waker(Waker::noop()))
}

#[test]
fn a_push_is_ready_when_its_record_is_durable() {
    let world = World::new();
    let (pusher, mut source) = channel::<String>();
    assert_eq!(pusher.push("early".into()).wait().unwrap_err().kind(), ErrorKind::Retry);
    source.start(world.start()).unwrap();
    world.log.hold();
    let mut push = pusher.push("a".into());
    assert!(poll(&mut push).is_pending());
    world.log.pass();
    push.wait().unwrap();
    pusher.clone().push_blocking("b".into()).unwrap();
    drop(pusher.push("never polled".into()));
    assert_eq!(world.batch(&mut source, 1000), ["a", "b"]);

    drop(source); // Like a crash.
    let (_, mut source) = channel::<String>();
    pusher.push_blocking("to a source that is gone".into()).unwrap_err();
    source.start(world.start()).unwrap();
    assert_eq!(world.batch(&mut source, 2000), [""; 0]);
}

#[test]
fn pushes_that_wait_together_share_a_block() {
    let world = World::new();
    let (pusher, mut source) = channel::<u64>();
    source.start(world.start()).unwrap();
    world.log.hold();
    let mut pushes: Vec<_> = (0..1000).map(|n| pusher.push(n)).collect();
    pushes.iter_mut().for_each(|push| assert!(poll(push).is_pending()));
    world.log.pass();
    pushes.into_iter().for_each(|push| push.wait().unwrap());
    let plan = world.plan(&mut source, 1000);
    assert!(plan.blocks.len() <= 11, "{} blocks", plan.blocks.len());
    assert_eq!(collect(&mut source, &plan).unwrap().records, (0..1000).collect::<Vec<_>>());
}

#[test]
fn a_push_that_finds_no_room_waits_without_blocking() {
    let world = World::with_budget(30);
    let (pusher, mut source) = channel::<Vec<u8>>();
    source.start(world.start()).unwrap();
    pusher.push(vec![1; 20]).wait().unwrap();
    let large = || pusher.push(vec![2; 1 << 20]);
    // Each push fills a block. Ten may wait, and the next one finds no room.
    let mut waiting: Vec<_> = (0..12).map(|_| large()).collect();
    waiting.iter_mut().for_each(|push| assert!(poll(push).is_pending()));
    let release = aside(move || {
        let mut records = 0;
        for time in 1.. {
            records += world.batch(&mut source, time * 1000).len();
            source.release(BatchTime::from_ms(time * 1000));
            if records == 13 {
                return records;
            }
        }
        0
    });
    waiting.into_iter().for_each(|push| push.wait().unwrap());
    assert_eq!(release.recv_timeout(PATIENCE).unwrap(), 13);
}

#[test]
fn pushes_under_way_are_told_when_the_context_dies_and_later_ones_are_refused() {
    let world = World::new();
    let (pusher, mut source) = channel::<u64>();
    source.start(world.start()).unwrap();
    world.log.hold();
    let mut pushes: Vec<_> = (0..100).map(|n| pusher.push(n)).collect();
    pushes.iter_mut().for_each(|push| assert!(poll(push).is_pending()));
    source.stop();
    assert_eq!(pusher.push_blocking(7).unwrap_err().kind(), ErrorKind::Stopped);
    // Pushes in the log's queue get the log's result, the others fail with the stop.
    world.log.pass();
    for push in pushes {
        if let Err(error) = push.wait() {
            assert_eq!(error.kind(), ErrorKind::Stopped);
        }
    }
}

#[test]
fn numbered_pushes_are_logged_in_the_order_of_their_calls_whichever_is_polled_first() {
    let world = World::new();
    let (pusher, mut source) = channel::<String>();
    source.start(world.start()).unwrap();
    world.log.hold();
    let mut pushes: Vec<_> = (0..4_u64).map(|n| pusher.push_once("till", n, n.to_string())).collect();
    pushes.iter_mut().rev().for_each(|push| assert!(poll(push).is_pending()));
    world.log.pass();
    pushes.into_iter().for_each(|push| push.wait().unwrap());
    assert_eq!(world.batch(&mut source, 1000), ["0", "1", "2", "3"]);

    // A blocking push is ordered after an earlier future.
    let push = pusher.push_once("till", 4, "4".to_owned());
    pusher.push_once_blocking("till", 5, "5".to_owned()).unwrap();
    push.wait().unwrap();
    assert_eq!(world.batch(&mut source, 2000), ["4", "5"]);
}

#[test]
fn a_numbered_push_behind_one_that_failed_fails_too_and_both_can_be_made_again() {
    let world = World::new();
    let (pusher, mut source) = channel::<String>();
    source.start(world.start()).unwrap();
    world.log.hold();
    // It fills a block, so the next ones wait until that block is logged.
    let large = "x".repeat(1 << 20);
    let push = |number, text: &str| pusher.push_once("till", number, text.to_owned());
    let mut pushes = [push(1, &large), push(2, "second"), push(3, "third")];
    pushes.iter_mut().for_each(|push| assert!(poll(push).is_pending()));
    world.log.fail_held(ErrorKind::Retry);
    for push in pushes {
        assert_eq!(push.wait().map_err(|error| error.kind()), Err(ErrorKind::Retry));
    }
    for (number, text) in [(1, &*large), (2, "second"), (3, "third")] {
        push(number, text).wait().unwrap();
    }
    assert_eq!(world.batch(&mut source, 1000), [&*large, "second", "third"]);
}

#[test]
fn a_numbered_push_that_is_dropped_holds_up_none_and_its_number_can_be_pushed_again() {
    let world = World::new();
    let (pusher, mut source) = channel::<String>();
    source.start(world.start()).unwrap();
    let (first, same) = (pusher.push_once("till", 1, "a".to_owned()), pusher.push_once("till", 1, "a".to_owned()));
    drop(first);
    same.wait().unwrap();
    drop(pusher.push_once("till", 2, "dropped".to_owned()));
    pusher.push_once("till", 2, "b".to_owned()).wait().unwrap();
    assert_eq!(world.batch(&mut source, 1000), ["a", "b"]);
}

#[test]
fn a_number_that_is_pushed_again_is_never_taken_for_one_that_was_not_logged() {
    let world = World::new();
    let (pusher, mut source) = channel::<String>();
    source.start(world.start()).unwrap();
    world.log.hold();
    let push = |number, text: &str| pusher.push_once("till", number, text.to_owned());
    // 1 fills a block, so 2 has to wait and is then dropped. Logging 3 must not pass over it.
    let mut pushes = [push(1, &"x".repeat(1 << 20)), push(2, "second"), push(3, "third")];
    pushes.iter_mut().for_each(|push| assert!(poll(push).is_pending()));
    let [first, second, third] = pushes;
    drop(second);
    world.log.pass();
    first.wait().unwrap();
    third.wait().unwrap();
    push(2, "second").wait().unwrap();
    assert_eq!(world.batch(&mut source, 1000)[1..], ["second", "third"]);

    // A rejected push fails the later ones too.
    let mut pushes = [push(4, &"x".repeat(9 << 20)), push(5, "fifth")];
    pushes.iter_mut().rev().for_each(|push| assert!(matches!(poll(push), std::task::Poll::Ready(Err(_)))));
    assert!(pusher.push_once_blocking("till", 4, "x".repeat(9 << 20)).is_err());
    for (number, text) in [(4, "fourth"), (5, "fifth")] {
        push(number, text).wait().unwrap();
    }
    assert_eq!(world.batch(&mut source, 2000), ["fourth", "fifth"]);
}

#[test]
fn h26_a_number_that_was_passed_over_fails_alone_and_also_after_a_crash() {
    let world = World::new();
    for life in 0..3 {
        let (pusher, mut source) = channel::<u64>();
        source.start(world.start()).unwrap();
        let push = |number| pusher.push_once("till", number, number);
        world.log.hold();
        if life == 0 {
            assert!(poll(&mut push(3)).is_pending());
            assert!(matches!(poll(&mut push(1)), Poll::Ready(Err(_))), "3 is on its way to the log");
        }
        world.log.pass();
        push(5).wait().unwrap();
        let [below, repeated, between, next] = [1, 3, 4, 6].map(push);
        next.wait().and(repeated.wait()).unwrap();
        for passed_over in [below, between] {
            assert!(passed_over.wait().unwrap_err().to_string().contains("of producer `till` was passed over"));
        }
        // The second start finds the numbers in blocks, and the third in a plan.
        if life == 1 {
            assert_eq!(world.batch(&mut source, 1000), [3, 5, 6]);
        }
    }
}

#[test]
fn a_number_below_the_remembered_gaps_fails_and_numbers_without_gaps_are_never_forgotten() {
    let world = World::new();
    let (pusher, mut source) = channel::<u64>();
    source.start(world.start()).unwrap();
    for (producer, step) in [("dense", 1), ("sparse", 2)] {
        (0..600).for_each(|number| pusher.push_once_blocking(producer, step * number, 0).unwrap());
    }
    drop(source);
    let (pusher, mut source) = channel::<u64>();
    source.start(world.start()).unwrap();
    pusher.push_once_blocking("dense", 0, 0).unwrap();
    assert!(pusher.push_once_blocking("sparse", 1, 0).unwrap_err().to_string().contains("too old to tell"));
    assert_eq!(world.batch(&mut source, 1000).len(), 1200);
}

#[test]
fn a_graceful_stop_logs_what_was_pushed() {
    let world = World::new();
    let (pusher, mut source) = channel::<u64>();
    source.start(world.start()).unwrap();
    world.log.hold();
    let mut push = pusher.push(1);
    assert!(poll(&mut push).is_pending());
    let stopped = aside(move || source.stop_receiving(Duration::from_secs(10)).map(|()| source));
    world.log.pass();
    let mut source = stopped.recv_timeout(PATIENCE).unwrap().unwrap();
    push.wait().unwrap();
    assert!(source.backlog().has_pending);
    assert_eq!(world.batch(&mut source, 1000), [1]);
    assert!(!source.backlog().has_pending);
}

#[test]
fn fed_records_are_json_or_plain_text() {
    let (_, texts) = channel::<String>();
    let fed = texts.feed(vec!["a b".into(), "\"quoted\"".into(), "1".into()]).unwrap();
    assert_eq!(Collected::of(&*fed).unwrap().records, ["a b", "quoted", "1"]);
    let (_, numbers) = channel::<(u64, String)>();
    let fed = numbers.feed(vec!["[1,\"x\"]".into()]).unwrap();
    assert_eq!(Collected::of(&*fed).unwrap().records, [(1, "x".to_owned())]);
    let fed = numbers.feed(vec!["nonsense".into()]).unwrap();
    assert!(Collected::of(&*fed).is_err());
}
