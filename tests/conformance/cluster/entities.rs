//! Entities in several processes: look-ups, timers, reads of another process's keys, and another number of tasks.

use std::ops::Range;

use millpond::collections::{List, Map};
use millpond::prelude::*;
use millpond::source::PartitionedSource;
use millpond_connector::cluster::{ClusterStorage, MemoryTasks};
use millpond_connector::files::MemoryFiles;
use millpond_testkit::Collection;

use super::tasks::Lines;
use crate::support::{LIMIT, until};

const KEYS: u64 = 12;

millpond::entity! {
    struct Customer {
        cents: u64,
        articles: List<u64>,
        counts: Map<u64, u64>,
    }
}

#[derive(Clone, Default)]
struct Shop {
    prices: Lines,
    sales: Lines,
}

impl Shop {
    fn describe(&self, graph: &Graph<'_>, out: &Collection) -> millpond::Result<()> {
        let log = |name, lines: Lines| PartitionedSource::new(name, move || Ok(lines.clone()));
        let prices = graph
            .source("changes", log("changes", self.prices.clone()).json::<(u64, u64)>())
            .into_table("prices")
            .lookup();
        let sales = graph.source("sales", log("sales", self.sales.clone()).json::<(String, u64, u64)>());
        let sales =
            sales.drop_duplicates("seen", |(id, ..)| id.clone(), minutes(60)).map(|(_, key, article)| (key, article));
        let customers = graph.entities::<u64, Customer, ((u64, u64),)>("customers");
        let customers = customers.on(sales.shuffle("by-customer"), move |call, article, customer| {
            customer.cents += call.row(prices, &article).ok_or("no price")?;
            customer.articles.push(article);
            *customer.counts.get_or_default(article) += 1;
            call.emit((*call.key(), customer.cents));
            Ok(())
        });
        // One key has a timer, so that only its task knows of it.
        let reminders = customers.results().shuffle("totals").map_with_state(
            "reminders",
            |time, key, total, sent: &mut State<'_, ()>| {
                if *key == 0 && !sent.exists() {
                    sent.update(());
                    sent.set_timer(time + milliseconds(100));
                }
                total.is_none().then_some(*key)
            },
        );
        reminders.sink("out", out.sink());
        Ok(())
    }

    /// Each customer buys the article with the number of the next one, and each sale comes twice.
    fn sell(&self, round: u64) {
        let sales = (0..2 * KEYS).map(|n| format!(r#"["{round}-{0}", {0}, {1}]"#, n % KEYS, (n + 1) % KEYS));
        self.sales.write(sales);
    }
}

#[test]
fn each_task_looks_up_all_rows_and_any_process_reads_a_whole_entity_also_after_a_rescale() {
    let (place, shop) = (tempfile::tempdir().unwrap(), Shop::default());
    shop.prices.write((0..KEYS).map(|article| format!("[{article}, {}]", 100 + article)));
    let storages =
        [2, 3].map(|count| ClusterStorage { count, ..ClusterStorage::new(MemoryTasks::new(), MemoryFiles::new()) });
    let outs = [Collection::new(), Collection::new()];
    let start = |round: usize, tasks: Range<u32>| {
        let builder = StreamingContext::builder(&format!("shop-{round}")).threads(1);
        // All tasks compute every batch. If they cannot keep up, each of the shuffles in a row delays a sale by many seconds.
        let builder = builder.batch_interval(milliseconds(250));
        let builder = builder.directory(place.path().join(format!("{round}-{}", tasks.start)));
        let builder = builder.cluster(ClusterStorage { only: Some(tasks.clone()), ..storages[round].clone() });
        let (builder, shop) = (builder.peers("127.0.0.1:0", "a token for the tests"), shop.clone());
        let builder = if round == 0 { builder } else { builder.rescale_from("shop-0", storages[0].clone()) };
        let out = outs[round].clone();
        let running = builder.open(move |graph| shop.describe(graph, &out)).unwrap().start().unwrap();
        running.await_tasks(tasks.len(), LIMIT).unwrap();
        running
    };
    for (round, storage) in storages.iter().enumerate() {
        let bought = round as u64 + 1;
        shop.sell(bought);
        let (first, others) = (start(round, 0..1), start(round, 1..storage.count));
        let customers = first.state::<u64, u64>("customers").unwrap().timeout(LIMIT);
        let whole = |customer: &mut Customer| {
            (customer.cents, customer.articles.len() as u64, Vec::from_iter(customer.counts.iter()))
        };
        for key in 0..KEYS {
            let article = (key + 1) % KEYS;
            let expected = (bought * (100 + article), bought, vec![(article, bought)]);
            until("the sale", || customers.read(&key, whole).unwrap() == expected);
        }
        let reminders = || {
            (0..3).flat_map(|task| outs[0].committed(&format!("out/{task}"))).flat_map(|batch| batch.records).count()
        };
        until("the timer", || round > 0 || reminders() == 1);
        [first, others].iter().for_each(|running| running.stop_gracefully().unwrap());
    }
}
