//! The console of a running pipeline, as a browser reads it.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use millpond::console::{Request, Response};
use millpond::source::{Queue, QueueSource};
use millpond::{ErrorKind, Running, StreamingContext, milliseconds};
use millpond_testkit::Collection;
use serde_json::Value;

const LIMIT: Duration = Duration::from_secs(30);

fn get(address: SocketAddr, path: &str) -> (u16, String) {
    let mut stream = TcpStream::connect(address).expect("the console listens");
    stream.set_read_timeout(Some(LIMIT)).expect("a limit");
    write!(stream, "GET {path} HTTP/1.1\r\nHost: {address}\r\n\r\n").expect("sent");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("an answer");
    let (head, body) = answer.split_once("\r\n\r\n").expect("a head");
    (head[9..12].parse().expect("a status code"), body.to_owned())
}

/// Counts words in batches of 20 ms, each of which takes the operator `counts` as long as `busy_ms` says.
fn start(directory: &std::path::Path, busy_ms: &Arc<AtomicU64>) -> Running {
    let queue = Queue::new();
    (0..3000).for_each(|_| queue.push(vec!["word".to_owned()]));
    let (busy_ms, collection) = (busy_ms.clone(), Collection::new());
    let builder = StreamingContext::builder("watched").directory(directory).batch_interval(milliseconds(20));
    let page = busy_ms.clone();
    let builder = builder.console_mount("/busy", move |_| Response::json(&page.load(Ordering::Relaxed)));
    let context = builder.console("127.0.0.1:0").open(|graph| {
        let words = graph.source("words", QueueSource::one_at_a_time(&queue).replayable());
        let counts = words.map(|word| (word, 1_u64)).fold_state("counts", 0, move |count, one| {
            std::thread::sleep(Duration::from_millis(busy_ms.load(Ordering::Relaxed)));
            count + one
        });
        counts.sink("out", collection.sink());
        Ok(())
    });
    context.and_then(StreamingContext::start).expect("it starts")
}

/// Reads the status until it passes, and returns it.
pub(crate) fn status_when(address: SocketAddr, what: &str, passes: impl Fn(&Value) -> bool) -> Value {
    let deadline = Instant::now() + LIMIT;
    loop {
        let status: Value = serde_json::from_str(&get(address, "/status").1).expect("JSON");
        if passes(&status) {
            return status;
        }
        assert!(Instant::now() < deadline, "not {what}: {}", status["summary"]);
        std::thread::yield_now();
    }
}

#[test]
fn the_console_shows_the_pipeline_and_names_a_slow_operator() {
    let directory = tempfile::tempdir().expect("a directory");
    let busy_ms = Arc::new(AtomicU64::new(0));
    let running = start(&directory.path().join("pond"), &busy_ms);
    let address = running.console_address().expect("a console");

    let page = get(address, "/");
    assert!(page.0 == 200 && page.1.contains("<title>Millpond</title>"));
    let status =
        status_when(address, "working", |status| status["batches"].as_array().is_some_and(|all| all.len() > 2));
    let names: Vec<&str> =
        status["stages"].as_array().expect("stages").iter().filter_map(|stage| stage["name"].as_str()).collect();
    assert!(
        matches!(names[..], ["words", map, "counts", "out"] if map.starts_with("map at observe/console.rs:")),
        "{names:?}"
    );
    assert_eq!(get(address, "/readyz"), (200, "ok".into()));
    let metrics = get(address, "/metrics").1;
    assert!(metrics.contains("millpond_records_total{application=\"watched\",source=\"words\"}"), "{metrics}");

    busy_ms.store(50, Ordering::Relaxed);
    status_when(address, "slow", |status| status["summary"]["verdict"]["title"] == "counts is slow");
    busy_ms.store(0, Ordering::Relaxed);
    running.stop().expect("it stops");
    assert!(TcpStream::connect(address).is_err(), "the console is still there");
    assert_eq!(running.console().respond(&Request::get("/status").with_header("Host", "localhost")).status, 200);
    drop(running);
    // The mounted page holds a reference until the console is dropped.
    let since = Instant::now();
    while Arc::strong_count(&busy_ms) > 1 {
        assert!(since.elapsed() < LIMIT, "the context stays in memory");
        std::thread::sleep(Duration::from_millis(5));
    }
}

#[test]
fn a_console_that_others_can_reach_needs_a_token() {
    let directory = tempfile::tempdir().expect("a directory");
    let context =
        StreamingContext::builder("open").directory(directory.path().join("pond")).console("0.0.0.0:0").open(|graph| {
            graph.source("words", QueueSource::one_at_a_time(&Queue::<String>::new()).replayable()).print();
            Ok(())
        });
    let error = context.and_then(StreamingContext::start).expect_err("it is refused");
    assert_eq!(error.kind(), ErrorKind::Configuration);
    assert!(error.to_string().contains("console_token"), "{error}");
}

#[test]
fn each_step_has_its_totals_also_around_unions_joins_and_functions_of_batches() {
    let directory = tempfile::tempdir().expect("a directory");
    let (numbers, names) = (Queue::new(), Queue::new());
    numbers.push(Vec::from_iter(0..10_u8));
    names.push(vec![(2_u8, Some('b')), (4, Some('d')), (5, Some('e'))]);
    let builder = StreamingContext::builder("totals").directory(directory.path()).batch_interval(milliseconds(20));
    let context = builder.console("127.0.0.1:0").open(|graph| {
        let table = graph.source("rows", QueueSource::one_at_a_time(&names).replayable()).to_table("names");
        let numbers = graph.source("numbers", QueueSource::one_at_a_time(&numbers).replayable());
        let even = numbers.clone().filter_map(|n| (n % 2 == 0).then_some((n, ())));
        let small = numbers.clone().flat_map(|n| (n < 3).then_some((n, ())));
        numbers
            .clone()
            .drop_duplicates("seen", |n| n % 4, milliseconds(60_000))
            .sink("firsts", Collection::new().sink());
        let never = numbers.filter(|_| false).map(|n| (n, ()));
        even.clone().map(|pair| pair).join(small.union(never)).for_each_rdd(|rdd, _| Ok(rdd.count().map(drop)?));
        even.join_table(&table).sink("out", Collection::new().sink());
        Ok(())
    });
    let running = context.and_then(StreamingContext::start).expect("it starts");
    let totals = || {
        let status = status_when(running.console_address().expect("a console"), "there", |_| true);
        let each = status["stages"].as_array().expect("stages").iter().map(|stage| {
            let kind = stage["name"].as_str().and_then(|name| name.split(' ').next()).unwrap_or_default();
            format!("{kind} {} {}", stage["records_in"], stage["records_out"])
        });
        Vec::from_iter(each).join(", ")
    };
    let expected = "rows null 3, names 3 null, numbers null 10, filter_map 10 5, flat_map 10 3, seen 10 4, firsts 4 null, \
                    filter 10 0, map 0 0, map 5 5, join 8 2, for_each_rdd 2 null, join_table 5 2, out 2 null";
    let deadline = Instant::now() + LIMIT;
    while totals() != expected {
        assert!(Instant::now() < deadline, "{}", totals());
    }
}
