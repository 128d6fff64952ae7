//! Entities against a plain model, through crashes and changes of the program, and `drop_duplicates`.

use std::collections::{BTreeMap, BTreeSet};

use millpond::collections::{CollectionSize, List, Map, SortedMap};
use millpond::entity::Call;
use millpond::inspect::read_state;
use millpond::prelude::*;
use millpond::source::requests;
use millpond::{BoxError, Builder, Result};
use proptest::collection::vec;
use proptest::prelude::*;

use crate::support::*;

millpond::entity! {
    struct Customer {
        cents: u64,
        articles: List<u8>,
        counts: Map<u8, u64>,
        /// Each for two seconds.
        recent: SortedMap<u64, u8>,
    }
}

/// The key, its cents, its articles, and the sizes of the two maps.
type Invoice = (u8, u64, Vec<u8>, usize, usize);
type Shop<'a> = Call<'a, u8, (Invoice, String)>;

fn invoice(key: u8, customer: &mut Customer) -> Invoice {
    (key, customer.cents, customer.articles.iter().collect(), customer.counts.len(), customer.recent.len())
}

/// What a batch brings: prices by article, articles by customer, and the customers that leave.
type Input = (Vec<(u8, Option<u64>)>, Vec<(u8, u8)>, Vec<(u8, ())>);

fn shop<'g>(
    prices: DStream<'g, (u8, Option<u64>)>,
    sales: DStream<'g, (u8, u8)>,
    leaving: DStream<'g, (u8, ())>,
) -> (DStream<'g, Invoice>, DStream<'g, String>) {
    let prices = prices.to_table("prices").lookup();
    let buy = move |call: &mut Shop, article: u8, customer: &mut Customer| {
        let Some(price) = call.row(prices, &article) else {
            call.emit(format!("{} lacks {article}", call.key()));
            return Ok(());
        };
        customer.cents += price;
        customer.articles.push(article);
        *customer.counts.get_or_default(article) += 1;
        customer.recent.insert_until(call.time().as_ms(), article, call.time() + seconds(2));
        call.set_timer(call.time() + seconds(u64::from(article)));
        Ok(())
    };
    let leave = |call: &mut Shop, (), _: &mut Customer| {
        call.remove();
        Ok(())
    };
    let bill = |call: &mut Shop, customer: &mut Customer| {
        call.emit(invoice(*call.key(), customer));
        customer.articles.clear();
        Ok(())
    };
    sales.graph().entities("customers").on(sales, buy).on(leaving, leave).on_timer(bill).results()
}

#[derive(Default)]
struct Plain {
    cents: u64,
    articles: Vec<u8>,
    bought: BTreeSet<u8>,
    recent: BTreeSet<u64>,
    timers: BTreeSet<u64>,
}

fn model(batches: &[Input]) -> (Vec<Vec<Invoice>>, Vec<Vec<String>>, usize) {
    let (mut prices, mut customers) = (BTreeMap::new(), BTreeMap::<u8, Plain>::new());
    let (mut invoices, mut complaints) = (vec![Vec::new(); batches.len()], vec![Vec::new(); batches.len()]);
    for (at, (new_prices, sales, leaving)) in batches.iter().enumerate() {
        let second = at as u64;
        prices.extend(new_prices.iter().copied());
        customers.values_mut().for_each(|customer| customer.recent.retain(|then| then + 2 > second));
        for (key, article) in sales {
            let Some(price) = prices.get(article).copied().flatten() else {
                complaints[at].push(format!("{key} lacks {article}"));
                continue;
            };
            let customer = customers.entry(*key).or_default();
            customer.cents += price;
            customer.articles.push(*article);
            customer.bought.insert(*article);
            customer.recent.insert(second);
            customer.timers.insert(second + u64::from(*article));
        }
        leaving.iter().for_each(|(key, ())| drop(customers.remove(key)));
        for (key, customer) in &mut customers {
            if customer.timers.remove(&second) {
                let articles = std::mem::take(&mut customer.articles);
                invoices[at].push((*key, customer.cents, articles, customer.bought.len(), customer.recent.len()));
            }
        }
    }
    (sorted(invoices), sorted(complaints), customers.len())
}

fn input() -> impl Strategy<Value = Input> {
    let prices = vec((0..5_u8, proptest::option::weighted(0.9, 1..100_u64)), 0..3);
    (prices, vec((0..6_u8, 0..5_u8), 0..12), vec((0..12_u8, Just(())), 0..2))
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..millpond_test_support::cases(6) })]

    #[test]
    fn entities_equal_a_model_through_crashes_and_with_little_memory(
        batches in vec(input(), 1..16),
        crash_every in prop_oneof![Just(1), Just(4), Just(100)],
        memory_bytes in prop_oneof![Just(64_u64 << 10), Just(1 << 30)],
    ) {
        let (bench, count) = (Bench::new(), batches.len() as u64);
        let prices = queue_of(batches.iter().map(|input| input.0.clone()).collect());
        let sales = queue_of(batches.iter().map(|input| input.1.clone()).collect());
        let leaving = queue_of(batches.iter().map(|input| input.2.clone()).collect());
        let open = || {
            bench.builder().partitions(2).memory(memory_bytes).checkpoint_interval(seconds(3)).open(|graph| {
                let inputs = (graph.source("sales", source(&sales)), graph.source("leaving", source(&leaving)));
                let (invoices, complaints) = shop(graph.source("changes", source(&prices)), inputs.0, inputs.1);
                invoices.sink("invoices", bench.collection.sink());
                complaints.sink("complaints", bench.collection.sink());
                Ok(())
            })
        };
        bench.tick_with_crashes(count, crash_every, open);
        let (invoices, complaints, keys) = model(&batches);
        prop_assert_eq!(sorted(bench.outputs::<Invoice>("invoices", count)), invoices);
        prop_assert_eq!(sorted(bench.outputs::<String>("complaints", count)), complaints);

        // Neither a removed key nor one that has only complained has left anything.
        open().and_then(StreamingContext::start).and_then(|running| running.stop_gracefully()).unwrap();
        let saved = read_state(&bench.directory.path().join("pond")).unwrap();
        for name in ["customers", "customers.counts"] {
            prop_assert_eq!(saved.operators().iter().find(|operator| operator.name == name).unwrap().keys, keys as u64);
        }
    }
}

millpond::entity! {
    struct Visits {
        count: u64,
        pages: List<String>,
    }
}

type Seen = (u64, Vec<String>);

fn visit(call: &mut Call<'_, u8, (Seen,)>, page: String, visits: &mut Visits) -> Result<(), BoxError> {
    visits.count += 1;
    visits.pages.push(page);
    show(call, visits)
}

fn show(call: &mut Call<'_, u8, (Seen,)>, visits: &mut Visits) -> Result<(), BoxError> {
    call.emit((visits.count, visits.pages.iter().collect()));
    Ok(())
}

fn seen(count: u64, pages: &str) -> Vec<Seen> {
    vec![(count, pages.split_whitespace().map(String::from).collect())]
}

fn pages(batches: &[&str]) -> Vec<Vec<(u8, String)>> {
    batches.iter().map(|pages| pages.split_whitespace().map(|page| (7, page.to_owned())).collect()).collect()
}

#[test]
fn an_entity_times_out_with_its_entries_and_its_timers() {
    let output = run(pages(&["a", "", "", "", "b"]), 11, |pages| {
        let with_timer = |call: &mut Call<'_, u8, (Seen,)>, page, visits: &mut Visits| {
            call.set_timer(call.time() + seconds(5));
            visit(call, page, visits)
        };
        let visits = pages.graph().entities("visits").on(pages, with_timer).on_timer(|_, _| Err("too late".into()));
        visits.on_timeout(seconds(2), show).initial_state([(7, 10)]).results()
    });
    assert_eq!(output.concat(), [seen(11, "a"), seen(11, "a"), seen(1, "b"), seen(1, "b")].concat());
}

#[test]
fn an_entity_takes_over_a_state_with_its_timers_and_a_collection_and_migrates_each_part() {
    let (bench, queue) = (Bench::new(), queue_of(pages(&["a", "b", "", "c"])));
    type Program = for<'g> fn(DStream<'g, (u8, String)>) -> DStream<'g, Seen>;
    let run = |builder: Builder, ticks, program: Program| -> Result<()> {
        let running = builder
            .open(|graph| {
                program(graph.source("in", source(&queue))).sink("out", bench.collection.sink());
                Ok(())
            })?
            .start()?;
        (0..ticks).for_each(|_| bench.tick(&running));
        running.stop()
    };
    let apart: Program = |pages| {
        let counts = pages.clone().map_with_state("visits", |time, _, _, count: &mut State<'_, u64>| {
            count.update(1);
            count.set_timer(time + seconds(2));
            None
        });
        counts.union(pages.map_with_collection("history", |_, _, page, pages: &mut List<String>| {
            pages.push(page);
            None
        }))
    };
    run(bench.builder(), 1, apart).unwrap();
    let whole: Program = |pages| pages.graph().entities("visits").on(pages, visit).on_timer(show).results();
    assert!(run(bench.builder(), 0, whole).unwrap_err().to_string().contains("history"));
    run(bench.builder().renamed("history", "visits.pages"), 2, whole).unwrap();
    let migrated: Program = |pages| {
        let visits = pages.graph().entities("guests").on(pages, visit).schema(2, |count: u64| 100 * count);
        visits.schema_of("pages", 2, |page: String| page.to_uppercase()).results()
    };
    run(bench.builder().renamed("visits", "guests"), 1, migrated).unwrap();
    assert_eq!(bench.outputs::<Seen>("out", 4), [vec![], seen(2, "a b"), seen(2, "a b"), seen(201, "A B c")]);
}

#[test]
fn readers_see_the_whole_entity_and_a_failed_request_changes_no_part_of_it() {
    let (directory, (asker, asked)) = (tempfile::tempdir().unwrap(), requests::<String, u64>(minutes(60)));
    let context = StreamingContext::builder("visits").directory(directory.path()).open(|graph| {
        let asked = graph.source("asked", asked).map(|(id, page)| (7, (id, page)));
        let visits = graph.entities::<u8, Visits, ((String, u64),)>("visits").on(asked, |call, (id, page), visits| {
            visits.count += 1;
            visits.pages.push(page.clone());
            call.emit((id, visits.count));
            if page == "bad" { Err("no such page".into()) } else { Ok(()) }
        });
        visits.served().results().answer("asked", &asker);
        Ok(())
    });
    let running = context.unwrap().start().unwrap();
    let answers = ["a", "bad", "b"].map(|page| asker.ask(page, page.into(), LIMIT));
    let [first, bad, second] = answers.map(|answer| answer.wait().map_err(|error| error.to_string()));
    assert_eq!((first, second), (Ok(1), Ok(2)));
    assert!(bad.unwrap_err().contains("no such page"));

    let visits = running.state::<u8, u64>("visits").unwrap();
    let take = |visits: &mut Visits| (visits.count, Vec::from_iter(std::iter::from_fn(|| visits.pages.remove(0))));
    for _change_is_undone in 0..2 {
        assert_eq!(
            [visits.read(&7, take).unwrap(), visits.read(&8, take).unwrap()],
            *[seen(2, "a b"), seen(0, "")].concat()
        );
    }
    assert_eq!((visits.get(&7).unwrap(), running.progress().recoveries), (Some(2), 0));
    assert_eq!(running.state::<u8, CollectionSize>("visits.pages").unwrap().get(&7).unwrap().unwrap().entries, 2);
    assert!(visits.read(&7, |customer: &mut Customer| customer.cents).unwrap_err().to_string().contains("Visits"));
    running.stop().unwrap();
}

#[test]
fn entries_expire_in_a_month_without_records_which_then_passes_at_once() {
    let mut pond = millpond_testkit::TestPond::new(|graph| {
        let names = graph.source("in", FileSource::directory("in")).map(|name| (name, ()));
        let customers =
            graph.entities::<String, Customer, (u8,)>("customers").on(names.clone(), |call, (), customer| {
                customer.recent.insert_until(1, 1, call.time() + minutes(1));
                Ok(())
            });
        customers.served().results().discard();
        let lists = names.map_with_collection("lists", |time, _, (), list: &mut List<u8>| {
            list.push_until(1, time + minutes(1));
            [list.len()]
        });
        lists.served().sink("out", FileSink::json("out"));
        Ok(())
    });
    let sizes = |pond: &millpond_testkit::TestPond| {
        let size = |name| pond.running().unwrap().state::<String, CollectionSize>(name).unwrap().get(&"ada".to_owned());
        ["customers.recent", "lists"].map(|name| size(name).unwrap().map(|size| size.entries))
    };
    assert_eq!(sizes(pond.feed("in", ["ada"]).tick()), [Some(1); 2]);
    assert_eq!(sizes(pond.advance(minutes(31 * 24 * 60))), [None; 2]);
}

#[test]
fn duplicates_are_dropped_in_order_until_their_ids_are_forgotten() {
    let many = Vec::from_iter((0..300_u64).map(|n| (n * 7 % 100, n)));
    let batches = vec![many.clone(), vec![(1, 300), (100, 301)], vec![], vec![], vec![(2, 302), (1, 303)], vec![]];
    let (bench, queue) = (Bench::new(), queue_of(batches));
    bench.tick_with_crashes(5, 1, || {
        bench.builder().open(|graph| {
            let records = graph.source("in", source(&queue)).drop_duplicates("seen", |(id, _)| *id, seconds(2));
            records.coalesce(1).sink("out", bench.collection.sink());
            Ok(())
        })
    });
    assert_eq!(bench.outputs::<(u64, u64)>("out", 5), [&many[..100], &[(100, 301)], &[], &[], &[(2, 302)]]);
}
