//! The life of a context as futures, and feeds.

use millpond::{ErrorKind, Feed, Lagged, Subscription};

use super::*;

fn rest<T: Clone>(mut subscription: Subscription<T>) -> Vec<Result<T, Lagged>> {
    let runtime = runtime();
    std::iter::from_fn(|| runtime.block_on(subscription.recv())).collect()
}

#[test]
fn a_service_on_one_thread_reads_its_own_writes_and_stops_while_it_has_calls() -> Result<()> {
    let (runtime, bench, server, feed) = (runtime(), Bench::new(), Server::default(), Feed::new(100));
    let (calls, (pusher, source), charges) = (Calls::on(runtime.handle().clone()), channel(), feed.subscribe());
    let builder = StreamingContext::builder("async").directory(bench.directory.path()).batch_interval(milliseconds(10));
    let context = builder.graceful_stop_timeout(LIMIT).open(|graph| {
        let counts =
            sums(Server::default().look_up(graph.source("in", source), "risk", calls.clone()).map_values(|_| 1));
        server.charge(counts.served(), calls).map(|(count, _)| count).publish(&feed);
        Ok(())
    })?;
    runtime.block_on(async {
        let running = context.start_async().await?;
        running.ready(LIMIT).await?;
        for count in 1..20 {
            pusher.push((1, 1)).await?;
            running.committed(running.processed(LIMIT).await?, Duration::ZERO).await?;
            assert_eq!(running.state::<u64, u64>("sums")?.get_async(&1).await?, Some(count));
        }
        pusher.push((1, 1)).await?;
        drop(running.stop_gracefully_async());
        running.terminated().await.and(running.terminated().await)
    })?;
    assert_eq!(rest(charges), Vec::from_iter((1..=20).map(Ok)));
    Ok(())
}

#[test]
fn futures_end_at_their_timeout_or_with_the_error_of_the_context() {
    let (runtime, bench) = (runtime(), Bench::new());
    let life = Life::start(&bench, &|pairs| shares(pairs).sink("out", bench.collection.sink()));
    life.pusher.push_blocking((1, 0)).unwrap();
    assert_eq!(runtime.block_on(life.running.processed(milliseconds(5))).unwrap_err().kind(), ErrorKind::Retry);
    let (processed, terminated) = (life.running.processed(Duration::MAX), life.running.terminated());
    let error = life.error(&[]);
    assert_eq!(runtime.block_on(processed).unwrap_err().to_string(), error);
    assert_eq!(runtime.block_on(terminated).unwrap_err().to_string(), error);
}

#[test]
fn a_feed_has_nothing_of_a_replay_or_a_failed_batch_and_tells_a_slow_subscriber_what_it_has_missed() {
    for has_sink in [true, false] {
        let (bench, feed) = (Bench::new(), Feed::new(1));
        let pipeline = |pairs: Pairs<'_>| {
            pairs.clone().map(|pair| pair.1).publish(&feed);
            if has_sink { shares(pairs).sink("out", bench.collection.sink()) } else { shares(pairs).discard() }
        };
        let slow = feed.subscribe();
        Life::start(&bench, &pipeline).batch(&[(1, 1), (1, 2)]).batch(&[(1, 3), (1, 4)]);
        assert_eq!((rest(slow), rest(feed.subscribe())), (vec![Err(Lagged(2)), Ok(3), Ok(4)], vec![]));
        let early = std::cell::OnceCell::new();
        let life = Life::start(&bench, &|pairs| {
            pipeline(pairs);
            early.get_or_init(|| feed.subscribe());
        });
        bench.collection.fail_next_commit("out");
        life.batch(&[(1, 5)]).error(&[(1, 0)]);
        assert_eq!(rest(early.into_inner().unwrap()), [Ok(5)]);
    }
}
