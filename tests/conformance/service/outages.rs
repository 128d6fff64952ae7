//! A sink is away.

use super::store::Store;
use super::*;
use crate::support::until;

#[test]
fn the_pipeline_waits_says_so_serves_committed_state_and_goes_on() {
    for is_served in [true, false] {
        let (bench, server) = (Bench::new(), Server::default());
        let life = Life::start(&bench, &|pairs| {
            let sums = if is_served { sums(pairs).served() } else { sums(pairs) };
            sums.sink("out", Store(bench.collection.sink(), server.clone()));
        });
        let state = life.batch(&[(1, 1)]).running.state::<u64, u64>("sums").unwrap();
        server.set_down(true);
        let (before, batch) = (server.requests().len(), life.begin(&[(1, 2)]));
        until("more attempts than a failure gets", || server.requests().len() >= before + 5);
        bench.clock.advance(seconds(1));
        assert_has(&verdict(&life.running), &["Waiting", "sink `out`", "it is down"]);
        assert_eq!(state.get(&1).unwrap(), Some(1));
        life.pusher.push_blocking((1, 4)).unwrap();
        server.set_down(false);
        life.running.await_committed(batch + seconds(1), LIMIT).unwrap();
        assert!(!verdict(&life.batch(&[]).running).contains("Waiting"));
        assert_eq!(
            (state.get(&1).unwrap(), output::<Pair>(&bench.collection, "out")),
            (Some(7), vec![(1, 1), (1, 3), (1, 7)])
        );
    }
}

#[test]
fn a_limit_of_the_program_ends_the_wait() {
    let (bench, server) = (Bench::new(), Server::default());
    let life = Life::with(&bench, |builder| builder.recovery_attempts(3), &|pairs| {
        pairs.sink("out", Store(bench.collection.sink(), server.clone()));
    });
    server.set_down(true);
    assert_has(&life.error(&[(1, 1)]), &["sink `out`", "it is down"]);
}

#[test]
fn the_console_names_the_sink_that_is_away_now() {
    let (bench, servers) = (Bench::new(), [("a", Server::default()), ("b", Server::default())]);
    let life = Life::start(&bench, &|pairs| {
        servers
            .iter()
            .for_each(|(name, server)| pairs.clone().sink(name, Store(bench.collection.sink(), server.clone())));
    });
    servers[0].1.set_down(true);
    life.begin(&[(1, 1)]);
    let awaits = |sink| {
        until(sink, || {
            bench.clock.advance(milliseconds(50));
            verdict(&life.running).contains(sink)
        })
    };
    awaits("sink `a`");
    servers[1].1.set_down(true);
    servers[0].1.set_down(false);
    awaits("sink `b`");
}
