//! The alerts of `ops/alerts.yml`, in a real Prometheus.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use millpond::Result;
use millpond::source::{DataLoss, OwnedRecord, PartitionedLog, PartitionedSource};
use millpond_testkit::Collection;
use serde_json::Value;

use crate::support::*;

fn ops(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../ops").join(file)
}

fn promtool(arguments: &[&str], input: Option<&str>) {
    let mut command = Command::new("promtool");
    command.args(arguments).current_dir(ops("")).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("promtool: scripts/setup test installs it");
    child.stdin.take().unwrap().write_all(input.unwrap_or_default().as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    let said = String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "promtool {arguments:?}: {said}");
}

#[test]
fn each_alert_fires_on_its_condition_and_not_before() {
    promtool(&["test", "rules", "alerts_test.yml"], None);
}

/// A Prometheus that scrapes one console every second.
struct Prometheus {
    process: Child,
    address: SocketAddr,
    _directory: tempfile::TempDir,
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Prometheus {
    /// A scrape that takes longer than its interval counts as a process that is gone.
    fn start(consoles: &[SocketAddr], rules: &Path, scrape_seconds: u64) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let config = format!(
            "global: {{ scrape_interval: {scrape_seconds}s, evaluation_interval: 1s }}\nrule_files: ['{}']\nscrape_configs:\n  \
             - job_name: millpond\n    static_configs: [{{ targets: [{}] }}]\n",
            rules.display(),
            consoles.iter().map(|console| format!("'{console}'")).collect::<Vec<_>>().join(", ")
        );
        let file = directory.path().join("prometheus.yml");
        std::fs::write(&file, config).unwrap();
        let process = Command::new("prometheus")
            .arg(format!("--config.file={}", file.display()))
            .arg(format!("--storage.tsdb.path={}", directory.path().join("data").display()))
            .arg(format!("--web.listen-address={address}"))
            .stderr(Stdio::null())
            .spawn()
            .expect("prometheus: scripts/setup test installs it");
        Prometheus { process, address, _directory: directory }
    }

    fn get(&self, path: &str) -> Option<Value> {
        let mut stream = TcpStream::connect(self.address).ok()?;
        write!(stream, "GET {path} HTTP/1.0\r\nHost: {}\r\n\r\n", self.address).ok()?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).ok()?;
        serde_json::from_str(answer.split_once("\r\n\r\n")?.1).ok()
    }

    /// Returns the series that an expression selects now.
    fn query(&self, expression: &str) -> Option<Vec<Value>> {
        let encoded: String = expression.bytes().map(|byte| format!("%{byte:02X}")).collect();
        self.get(&format!("/api/v1/query?query={encoded}"))?["data"]["result"].as_array().cloned()
    }
}

/// Returns the names of all metrics in a text.
fn metrics_in(text: &str) -> Vec<String> {
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    let mut names: Vec<String> = words.filter(|word| word.starts_with("millpond_")).map(str::to_owned).collect();
    names.sort();
    names.dedup();
    names
}

#[test]
fn prometheus_scrapes_every_metric_that_alerts_and_dashboard_name_and_no_alert_is_true_for_a_healthy_pipeline() {
    let place = tempfile::tempdir().unwrap();
    let running = count_words("healthy", place.path(), &Delays::default(), &Collection::new()).unwrap();
    promtool(&["check", "metrics"], Some(&running.prometheus()));
    promtool(&["check", "rules", "alerts.yml"], None);
    let prometheus = Prometheus::start(&[running.console_address().unwrap()], &ops("alerts.yml"), 5);

    let alerts = std::fs::read_to_string(ops("alerts.yml")).unwrap();
    let dashboard = std::fs::read_to_string(ops("grafana.json")).unwrap();
    let since = Instant::now();
    let (of_cluster, own): (Vec<_>, Vec<_>) =
        metrics_in(&(alerts + &dashboard)).into_iter().partition(|name| name.starts_with("millpond_cluster_"));
    assert_eq!(of_cluster, ["millpond_cluster_members", "millpond_cluster_tasks"], "a cluster has only these");
    for metric in own {
        while prometheus.query(&metric).is_none_or(|series| series.is_empty()) {
            assert!(since.elapsed() < LIMIT, "Prometheus has no series of {metric}");
            std::thread::sleep(Duration::from_millis(200));
        }
    }
    // Each panel of the dashboard shows something.
    let dashboard: Value = serde_json::from_str(&dashboard).unwrap();
    for panel in dashboard["panels"].as_array().unwrap() {
        for target in panel["targets"].as_array().unwrap() {
            let query =
                target["expr"].as_str().unwrap().replace("$application", "healthy").replace("$__rate_interval", "30s");
            while prometheus.query(&query).is_none_or(|series| series.is_empty()) {
                assert!(since.elapsed() < LIMIT, "{} shows nothing: {query}", panel["title"]);
                std::thread::sleep(Duration::from_millis(200));
            }
        }
    }
    let seconds = std::env::var("MILLPOND_HEALTHY_SECONDS").ok().and_then(|seconds| seconds.parse().ok()).unwrap_or(5);
    let until = Instant::now() + Duration::from_secs(seconds);
    while Instant::now() < until {
        let rules = prometheus.get("/api/v1/rules").unwrap();
        let groups = rules["data"]["groups"].as_array().unwrap();
        let rules = Vec::from_iter(groups.iter().flat_map(|group| group["rules"].as_array().unwrap()));
        assert_eq!(rules.len(), 15);
        // `pending` means that the expression is true, but not for long enough.
        let pending = rules.iter().filter(|rule| rule["state"] != "inactive");
        assert_eq!(pending.map(|rule| rule["name"].clone()).collect::<Vec<_>>(), Vec::<Value>::new());
        std::thread::sleep(Duration::from_millis(500));
    }
    running.stop().unwrap();
}

/// Lets time run 60 times as fast: minutes become seconds, hours become minutes.
fn faster(rules: &str) -> String {
    let mut fast = String::new();
    for word in rules.split_inclusive(|letter: char| !letter.is_ascii_alphanumeric()) {
        let (number, rest) = word.split_at(word.find(|letter: char| !letter.is_ascii_digit()).unwrap_or(word.len()));
        match number.parse::<u32>() {
            // Seconds, as in `> 300` and `4 * 3600`.
            Ok(seconds) if seconds >= 60 => fast += &format!("{}{rest}", seconds / 60),
            Ok(_) => fast += &format!("{number}{}", rest.replacen('m', "s", 1).replacen('h', "m", 1)),
            Err(_) => fast += word,
        }
    }
    fast
}

/// A log whose oldest records are deleted before they are read. Every other record is malformed.
struct Damaged(Instant);

impl PartitionedLog for Damaged {
    fn partitions(&mut self) -> Result<Vec<String>> {
        Ok(vec!["orders/0".into()])
    }

    fn fetch(&mut self, _: &str, from: i64, _: usize, wait: Duration) -> Result<Vec<OwnedRecord>> {
        std::thread::sleep(wait);
        let offset = self.ends("orders/0")?.start.max(from);
        let value = if offset % 2 == 0 { "\"order\"" } else { "{" };
        Ok(vec![OwnedRecord { offset, value: Some(value.into()), ..OwnedRecord::default() }])
    }

    /// Every ten seconds, a thousand more are gone.
    fn ends(&mut self, _: &str) -> Result<Range<i64>> {
        let gone = self.0.elapsed().as_secs() as i64 / 10 * 1000;
        Ok(gone..gone + 100_000)
    }
}

#[test]
#[ignore = "takes a minute, for a disk to fill up; `make check ONLY=alerts` runs it"]
fn seven_alerts_fire_for_real_pipelines_in_trouble() {
    millpond_test_support::on_small_disk("300m", cause_trouble);
}

fn cause_trouble(disk: &Path) {
    let place = tempfile::tempdir().unwrap();
    let (collection, healthy, stuck, busy) =
        (Collection::new(), Delays::default(), Delays::default(), Delays::default());
    let failing = count_words("failing", place.path(), &healthy, &collection).unwrap();
    let stuck_sink = count_words("stuck", place.path(), &stuck, &Collection::new()).unwrap();
    let no_room = count_words("no-room", place.path(), &busy, &Collection::new()).unwrap();
    let full = count_words("full", disk, &healthy, &Collection::new()).unwrap();
    let since = Instant::now();
    let damaged = builder("damaged", place.path()).open(|graph| {
        let orders = PartitionedSource::new("damaged", move || Ok(Damaged(since))).json::<String>();
        let orders = orders.skip_malformed().on_data_loss(DataLoss::Skip).discovery_interval(Duration::from_secs(1));
        graph.source("orders", orders).sink("out", Collection::new().sink());
        Ok(())
    });
    let damaged = damaged.unwrap().start().unwrap();
    let behind = backlog(place.path());
    busy.operator.store(INTERVAL_MS * 95 / 100, Ordering::Relaxed);
    stuck.sink.store(60_000, Ordering::Relaxed);

    let rules = place.path().join("fast.yml");
    std::fs::write(&rules, faster(&std::fs::read_to_string(ops("alerts.yml")).unwrap())).unwrap();
    let all = [&failing, &stuck_sink, &no_room, &full, &damaged, &behind];
    let consoles: Vec<SocketAddr> = all.iter().map(|running| running.console_address().unwrap()).collect();
    let prometheus = Prometheus::start(&consoles, &rules, 1);
    let mut wanted = vec![
        ("MillpondNoResults", "stuck"),
        ("MillpondLag", "backlog"),
        ("MillpondLostRecords", "damaged"),
        ("MillpondDiskFillsUp", "full"),
        ("MillpondNoRoom", "no-room"),
        ("MillpondKeepsFailing", "failing"),
        ("MillpondBadInput", "damaged"),
    ];
    let mut others = std::fs::File::create(disk.join("others")).unwrap();
    while !wanted.is_empty() {
        assert!(since.elapsed() < 3 * LIMIT, "these do not fire: {wanted:?}");
        collection.fail_next_commit("out");
        others.write_all(&vec![1; 2 << 20]).unwrap();
        std::thread::sleep(Duration::from_secs(1));
        let firing = prometheus.query("ALERTS{alertstate=\"firing\"}").unwrap_or_default();
        wanted.retain(|(alert, application)| {
            let is_it = |labels: &Value| labels["alertname"] == *alert && labels["application"] == *application;
            let fires = firing.iter().any(|series| is_it(&series["metric"]));
            if fires {
                println!("{alert} fires for `{application}` after {:?}", since.elapsed());
            }
            !fires
        });
    }
}

#[test]
fn the_deployment_of_a_cluster_has_its_probes_a_disruption_budget_and_the_address_of_the_pod() {
    let text = std::fs::read_to_string(ops("kubernetes-cluster.yml")).unwrap();
    let text = Vec::from_iter(text.split_whitespace()).join(" ");
    for (probe, path) in [("startup", "/readyz"), ("readiness", "/readyz"), ("liveness", "/livez")] {
        assert!(text.contains(&format!("{probe}Probe: httpGet: {{ path: {path},")), "{probe}");
    }
    assert!(text.contains("kind: PodDisruptionBudget") && text.contains("fieldPath: status.podIP"));
}
