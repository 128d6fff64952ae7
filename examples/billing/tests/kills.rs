//! Loads the service, kills it, takes Postgres away for a minute, and compares it with a plain model.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, RwLock};
use std::time::{Duration, SystemTime};

use chrono::DateTime;
use millpond_chaos::broker::{KafkaBroker, unique_name};
use millpond_chaos::{Dice, Ended, Outgoing, PostgresServer, Process, Producer, Result, wait_until};
use rust_decimal::Decimal;
use serde_json::{Value, json};

const LIMIT: Duration = Duration::from_secs(120);
const PERIOD_MS: i64 = 10_000;
const GRACE_MS: i64 = 2000;
/// The last one is deleted meanwhile.
const CUSTOMERS: [&str; 4] = ["ada", "bob", "cy", "annabel"];
const METERS: [&str; 5] = ["tokens", "calls", "peak", "users", "gigabytes"];
const CATALOGUE: &str = "
    insert into meters values ('tokens', 'call', 'tokens', 'sum'), ('calls', 'call', '', 'count'), ('peak', 'call', 'tokens', 'max'),
        ('users', 'call', 'user', 'unique');
    insert into prices select 'pro', slug, 0.0137, case slug when 'calls' then 50 end from meters";

fn now_ms() -> i64 {
    SystemTime::UNIX_EPOCH.elapsed().expect("a time after 1970").as_millis() as i64
}

fn decimal(text: &Value) -> Decimal {
    text.as_str().and_then(|text| text.parse().ok()).expect("a decimal")
}

#[derive(Clone)]
struct Event {
    id: String,
    customer: &'static str,
    at_ms: i64,
    tokens: u64,
    user: u64,
    /// When Kafka had it, if it has come that way.
    sent_ms: Option<i64>,
}

impl Event {
    fn json(&self) -> Value {
        let data =
            json!({"tokens": self.tokens, "user": format!("user-{}", self.user), "gb": self.tokens as f64 / 100.0});
        json!({"id": self.id, "source": "api", "type": "call", "subject": self.customer,
            "time": DateTime::from_timestamp_millis(self.at_ms), "data": data})
    }
}

/// The model of a meter.
fn quantity(meter: &str, events: &[&Event]) -> Decimal {
    let tokens = events.iter().map(|event| event.tokens);
    match meter {
        "tokens" => tokens.sum::<u64>().into(),
        "calls" => events.len().into(),
        "peak" => tokens.max().unwrap_or(0).into(),
        "users" => BTreeSet::from_iter(events.iter().map(|event| event.user)).len().into(),
        _ => Decimal::new(tokens.sum::<u64>() as i64, 2),
    }
}

/// Groups the events of the customers that stay by spans of time, which begin at multiples of their length.
fn by_time(events: &[Event], length_ms: i64) -> BTreeMap<(String, i64), Vec<&Event>> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for event in events.iter().filter(|event| event.customer != "annabel") {
        groups.entry((event.customer.to_owned(), event.at_ms / length_ms * length_ms)).or_default().push(event);
    }
    groups
}

/// The address of the running process, and the load on it.
#[derive(Default)]
struct Clients {
    url: RwLock<String>,
    is_done: AtomicBool,
    /// The number of answered commands.
    answers: AtomicU32,
    /// The requests that a running service has not answered with success.
    refusals: Mutex<Vec<String>>,
}

impl Clients {
    /// Repeats a request until a process has answered it.
    fn send(&self, path: &str, body: Option<&Value>) -> Value {
        let agent = ureq::Agent::config_builder().http_status_as_error(false).build().new_agent();
        let attempt = || {
            let url = format!("{}{path}", self.url.read().unwrap());
            let answer = match body {
                Some(body) => agent.post(&url).content_type("application/json").send(body.to_string()),
                None => agent.get(&url).call(),
            };
            match answer.and_then(|mut answer| Ok((answer.status(), answer.body_mut().read_to_string()?))) {
                Ok((status, text)) if status.is_success() => return Ok(serde_json::from_str(&text).ok()),
                Ok((status, text)) => self.refusals.lock().unwrap().push(format!("{status} for {path}: {text}")),
                Err(_) => {}
            }
            Ok(None)
        };
        wait_until(LIMIT, path, attempt).unwrap()
    }

    /// Waits until so many commands that are sent from now on have their answers.
    fn await_answers(&self, count: u32) -> Result<()> {
        // One is on its way.
        let goal = self.answers.load(Ordering::Relaxed) + 1 + count;
        wait_until(LIMIT, "answers", || Ok((self.answers.load(Ordering::Relaxed) >= goal).then_some(())))
    }

    fn rounds(&self, pause_ms: u64) -> impl Iterator<Item = u64> {
        (0..).take_while(move |_| {
            std::thread::sleep(Duration::from_millis(pause_ms));
            !self.is_done.load(Ordering::Relaxed)
        })
    }

    /// Sends events, some of them twice. Over HTTP some are late.
    fn use_product(&self, mut kafka: Option<(Producer, &str)>, zero_ms: i64) -> Vec<Event> {
        let (mut events, mut dice) = (Vec::<Event>::new(), Dice::new(kafka.is_some().into()));
        for _ in self.rounds(250) {
            let (known, mut group) = (events.len(), Vec::new());
            for number in known..known + 4 {
                let late_ms = if kafka.is_none() && dice.below(10) == 0 { 25_000 } else { 0 };
                let (id, at_ms) = (format!("{}-{number}", kafka.is_some()), zero_ms.max(now_ms() - late_ms));
                let (customer, tokens, user) = (*dice.one_of(&CUSTOMERS), 1 + dice.below(500), dice.below(30));
                events.push(Event { id, customer, at_ms, tokens, user, sent_ms: None });
                group.push(events[number].json());
            }
            group.push(dice.one_of(&events).json());
            match &mut kafka {
                Some((producer, topic)) => {
                    producer.produce(topic, group.iter().map(|event| Outgoing::value(event.to_string()))).unwrap();
                    events[known..].iter_mut().for_each(|event| event.sent_ms = Some(now_ms()));
                }
                None => drop(self.send("/events", Some(&group.into()))),
            }
        }
        events
    }

    /// Checks each answer against a list of grants.
    fn spend(&self) {
        let (mut grants, mut dice) = (Vec::<(i64, Decimal)>::new(), Dice::new(2));
        let ask = |key| {
            let (is_top_up, expires_ms) = (dice.below(5) == 0, now_ms() + 1000 + dice.below(14_000) as i64);
            let (op, mut units) = if is_top_up { ("top_up", Decimal::new(225, 1)) } else { ("use", 5.into()) };
            let command = json!({"op": op, "units": units, "expires_ms": expires_ms});
            let reply = self.send(&format!("/credits/ada/{key}"), Some(&command));
            let at_ms = reply["at_ms"].as_i64().expect("a time");
            grants.extend(is_top_up.then_some((expires_ms, units)));
            grants.retain(|(expires_ms, _)| *expires_ms > at_ms);
            grants.sort();
            let balance = |grants: &[(i64, Decimal)]| grants.iter().map(|(_, left)| left).sum::<Decimal>();
            let is_granted = is_top_up || balance(&grants) >= units;
            for (_, left) in grants.iter_mut().filter(|_| is_granted && !is_top_up) {
                (*left, units) = (Decimal::ZERO.max(*left - units), Decimal::ZERO.max(units - *left));
            }
            assert_eq!(
                (&reply["granted"], decimal(&reply["balance"])),
                (&json!(is_granted), balance(&grants)),
                "{reply}"
            );
            self.answers.fetch_add(1, Ordering::Relaxed);
        };
        self.rounds(400).for_each(ask);
    }
}

/// Ends the load also if the test fails.
struct Load<'a>(&'a Clients);

impl Drop for Load<'_> {
    fn drop(&mut self) {
        self.0.is_done.store(true, Ordering::Relaxed);
    }
}

type Alerts = Arc<Mutex<BTreeMap<String, Value>>>;

/// Returns the URL of a webhook, and its alerts by their idempotency keys.
fn webhook() -> Result<(String, Alerts)> {
    let (listener, alerts) = (TcpListener::bind("127.0.0.1:0")?, Alerts::default());
    let (url, received) = (format!("http://{}", listener.local_addr()?), alerts.clone());
    let serve = move |mut socket: &std::net::TcpStream| {
        let mut reader = BufReader::new(socket);
        let head = Vec::from_iter(reader.by_ref().lines().map_while(|line| line.ok().filter(|line| !line.is_empty())));
        let header = |name: &str| head.iter().find_map(|line| line.strip_prefix(name));
        let alert = serde_json::from_reader(reader.take(header("content-length: ")?.parse().ok()?)).ok()?;
        received.lock().unwrap().insert(header("idempotency-key: ")?.to_owned(), alert);
        socket.write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n").ok()
    };
    // A request can end with its process, and then comes again.
    std::thread::spawn(move || listener.incoming().flatten().for_each(|socket| _ = serve(&socket)));
    Ok((url, alerts))
}

#[test]
fn the_service_equals_a_model_through_kills_and_answers_without_postgres() -> Result<()> {
    let (postgres, broker) = (PostgresServer::start(&["wal_level=logical"])?, KafkaBroker::shared());
    let (place, topic, (webhook, alerts), clients) =
        (tempfile::tempdir()?, unique_name("events"), webhook()?, Clients::default());
    let (sql, zero_ms) = (|sql: &str| postgres.query("postgres", sql), (now_ms() / PERIOD_MS - 1) * PERIOD_MS);
    sql(&[include_str!("../tables.sql"), CATALOGUE].concat())?;
    for name in CUSTOMERS {
        let anchor = format!("to_timestamp({}) at time zone 'Asia/Kathmandu'", zero_ms / 1000);
        sql(&format!("insert into customers values ('{name}', 'pro', 'Asia/Kathmandu', {anchor}, '{PERIOD_MS} ms')"))?;
    }
    broker.create_topic(&topic, 2, &[])?;
    let mut producer = Producer::new(broker.bootstrap_servers())?;
    producer.produce(&topic, [Outgoing::value("no JSON")])?;
    let start = || -> Result<Process> {
        let mut command = Command::new(env!("CARGO_BIN_EXE_billing"));
        command.args([
            "--database",
            &postgres.connection("postgres"),
            "--brokers",
            broker.bootstrap_servers(),
            "--topic",
            &topic,
        ]);
        command.args([
            "--webhook",
            &webhook,
            "--listen",
            "127.0.0.1:0",
            "--grace-seconds",
            &(GRACE_MS / 1000).to_string(),
        ]);
        command.arg("--directory").arg(place.path().join("pond"));
        let process = Process::start(&command, "", &place.path().join("said"))?;
        let url = || {
            Ok(process
                .said()
                .split_inclusive('\n')
                .find_map(|line| Some(line.strip_prefix("listening on ")?.strip_suffix('\n')?.to_owned())))
        };
        let url = wait_until(LIMIT, "the address", url).map_err(|finding| finding.at(process.said()))?;
        *clients.url.write().unwrap() = url;
        Ok(process)
    };
    let mut process = start()?;
    let events = std::thread::scope(|scope| -> Result<_> {
        let load = Load(&clients);
        let users = [Some((producer, &*topic)), None].map(|kafka| scope.spawn(|| clients.use_product(kafka, zero_ms)));
        scope.spawn(|| clients.spend());
        let mut kill_after = |seconds: u64, downtime: u64| -> Result<()> {
            assert_eq!(process.ends_within(Duration::from_secs(seconds))?, None, "{}", process.said());
            process.kill()?;
            std::thread::sleep(Duration::from_secs(downtime));
            process = start()?;
            Ok(())
        };
        // The first answer follows the load of the catalogue.
        clients.await_answers(5)?;
        kill_after(5, 0)?;
        sql("update prices set unit_price = 0.0211 where meter = 'tokens'")?;
        kill_after(3, 13)?;
        postgres.kill();
        clients.await_answers(10)?;
        kill_after(25, 0)?;
        clients.await_answers(10)?;
        std::thread::sleep(Duration::from_secs(35));
        clients.await_answers(1)?;
        postgres.restart()?;
        sql(
            "insert into meters values ('gigabytes', 'call', 'gb', 'sum'); insert into prices values ('pro', 'gigabytes', 0.09)",
        )?;
        kill_after(2, 0)?;
        sql("delete from customers where id = 'annabel'")?;
        kill_after(3, 0)?;
        drop(load);
        Ok(users.map(|user| user.join().unwrap()).concat())
    })?;
    assert_eq!(*clients.refusals.lock().unwrap(), [""; 0]);

    let (periods, minutes) = (by_time(&events, PERIOD_MS), by_time(&events, 60_000));
    let of_period = |(key, events): (&(String, i64), &Vec<&Event>)| {
        METERS.map(|meter| ((key.clone(), meter.to_owned()), quantity(meter, events)))
    };
    let expected = BTreeMap::from_iter(periods.iter().flat_map(of_period));
    let lines = |value: &str| -> Result<BTreeMap<_, Decimal>> {
        let rows = sql(&format!(
            "select customer, (extract(epoch from period) * 1000)::bigint, meter, {value} from invoice_lines where customer != 'annabel' group by 1, 2, 3"
        ))?;
        let row = |row: Vec<&str>| {
            (((row[0].to_owned(), row[1].parse().unwrap()), row[2].to_owned()), row[3].parse().unwrap())
        };
        Ok(rows.lines().map(|line| row(line.split('\t').collect())).collect())
    };
    let is_billed = process.wait_while_alive(LIMIT, "the last invoices", || Ok(lines("sum(quantity)")? == expected));
    assert_eq!(lines("sum(quantity)")?, expected, "{is_billed:?} {}", process.said());
    let prices = lines("max(unit_price)")?;
    assert_eq!(
        BTreeSet::from_iter(prices.values().map(Decimal::to_string)),
        ["0.0137", "0.0211", "0.09"].map(String::from).into()
    );
    let amounts = expected.iter().map(|(key, quantity)| (key.clone(), (quantity * prices[key]).round_dp(2)));
    assert_eq!(lines("sum(amount)")?, amounts.collect());
    let first = lines("sum(quantity) filter (where revision = 0)")?;
    for (key, events) in &periods {
        let in_time =
            events.iter().filter(|event| event.sent_ms.is_some_and(|sent_ms| sent_ms < key.1 + PERIOD_MS + GRACE_MS));
        assert!(
            first[&(key.clone(), "calls".into())] >= in_time.count().into(),
            "{key:?} was billed before its events were read"
        );
    }

    for (customer, meter) in CUSTOMERS[..3].iter().flat_map(|customer| METERS.map(|meter| (customer, meter))) {
        let report =
            clients.send(&format!("/usage/{customer}/{meter}/1970-01-01T00:00:00Z/2200-01-01T00:00:00Z"), None);
        let found = report["minutes"]
            .as_array()
            .expect("minutes")
            .iter()
            .map(|minute| (minute[0].clone(), decimal(&minute[1])));
        let own = minutes.iter().filter(|((owner, _), _)| owner == customer);
        let own =
            own.map(|((_, at_ms), events)| (json!(DateTime::from_timestamp_millis(*at_ms)), quantity(meter, events)));
        assert_eq!(Vec::from_iter(found), Vec::from_iter(own), "{customer} {meter}");
    }
    let deleted = clients.send("/usage/annabel/calls/1970-01-01T00:00:00Z/2200-01-01T00:00:00Z", None);
    assert_eq!(deleted["minutes"], json!([]));
    assert_eq!(sql("select count(*) from malformed")?.trim(), "1");

    let busy = periods.iter().filter(|(_, events)| events.len() >= 40);
    let busy = busy.map(|((customer, at_ms), _)| json!({"customer": customer, "period": DateTime::from_timestamp_millis(*at_ms), "meter": "calls"}));
    let busy = Vec::from_iter(busy.map(|alert| alert.to_string()));
    let received = || {
        let mut texts = Vec::from_iter(
            alerts.lock().unwrap().values().filter(|alert| alert["customer"] != "annabel").map(Value::to_string),
        );
        texts.sort();
        texts
    };
    let is_alerted = process.wait_while_alive(LIMIT, "the alerts", || Ok(received().len() >= busy.len()));
    assert!(!busy.is_empty() && received() == busy, "{is_alerted:?} {:?} {busy:?}", received());
    process.terminate()?;
    assert_eq!(process.wait(LIMIT)?, Ended::Well, "{}", process.said());
    Ok(())
}
