//! A start reads all keys only if the program has changed.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use millpond::Result;
use millpond::prelude::*;
use millpond::rdd::Key;
use serde::{Deserialize, Deserializer, Serialize};

use super::assert_has;
use super::real_time::{App, Numbers, start};
use crate::support::LIMIT;

const KEYS: usize = 12_000;

fn counts<K: Key + Clone>(app: &App, log: &Numbers, key: fn(u64) -> K) -> Result<Running> {
    let running = start(app.builder(), |graph| {
        let ones = graph.source("in", log.source()).map(move |number| (key(number), 1_u64));
        app.sink(ones.fold_state("counts", 0, |sum, one| sum + one).map(|(_, count)| count));
    })?;
    running.await_ready(LIMIT).map(|()| running)
}

#[test]
fn the_same_program_decodes_a_sample_of_its_keys_also_after_a_kill() {
    static DECODED: AtomicU64 = AtomicU64::new(0);
    #[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
    struct Card {
        #[serde(deserialize_with = "counted")]
        number: u64,
    }
    fn counted<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
        DECODED.fetch_add(1, SeqCst);
        u64::deserialize(from)
    }
    fn check<K: Key + Clone>(key: fn(u64) -> K) {
        let (app, log) = (App::new(), Numbers::default());
        let running = counts(&app, log.add(KEYS), key).unwrap();
        app.output::<u64>(KEYS);
        running.stop_gracefully().unwrap();
        for (life, stop) in (1..).zip([Running::stop, Running::stop_gracefully, Running::stop]) {
            DECODED.store(0, SeqCst);
            let running = counts(&app, log.add(1), key).unwrap();
            app.output::<u64>(KEYS + life);
            assert!((1..3000).contains(&DECODED.load(SeqCst)), "{DECODED:?} keys in life {life}");
            stop(&running).unwrap();
        }
    }
    check(|number| Card { number });
    check(|number| vec![Card { number }]);
}

#[test]
fn a_changed_type_is_refused_even_if_it_affects_a_single_key() {
    macro_rules! life {
        ($app:expr, $log:expr $(, $added:ident)?) => {{
            #[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
            #[serde(tag = "kind")]
            enum Payer {
                Card { number: u64 },
                Bank { number: u64, $($added: Option<u8>)? },
            }
            counts($app, $log, |number| match number {
                11_111 => Payer::Bank { number, $($added: None)? },
                _ => Payer::Card { number },
            })
        }};
    }
    let (app, log) = (App::new(), Numbers::default());
    let running = life!(&app, log.add(KEYS)).unwrap();
    app.output::<u64>(KEYS);
    running.stop_gracefully().unwrap();
    for _ in 0..2 {
        assert_has(&life!(&app, &log, region).unwrap_err().to_string(), &["the type of the keys has changed"]);
    }
    life!(&app, &log).unwrap().stop().unwrap();
}
