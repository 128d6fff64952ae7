//! The console's page in a real browser: what it shows, and whether everybody can read it.
//!
//! `MILLPOND_PICTURES=docs/pictures` also takes the pictures for the documentation.

use std::collections::HashSet;
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Condvar, LazyLock, Mutex, OnceLock};

use millpond::console::{Request, Response};
use millpond::event::Watermarks;
use millpond::source::{Queue, QueueSource};
use millpond::{BatchTime, Running, milliseconds, minutes, seconds};
use millpond_testkit::{Collection, ManualClock};

use crate::support::*;

const DARK: &str = "--blink-settings=preferredColorScheme=0";

/// The script of axe-core. Its first download can take longer than a browser waits.
static AXE: LazyLock<String> = LazyLock::new(|| {
    let script = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../scripts/axe")).output().unwrap();
    assert!(script.status.success(), "{}", String::from_utf8_lossy(&script.stderr));
    std::fs::read_to_string(String::from_utf8(script.stdout).unwrap().trim()).unwrap()
});

/// Fraud detection on payments: two sources, some operators, two sinks.
fn start(directory: &Path, checked: Arc<Checked>) -> Running {
    let (payments, customers, logins) = (Queue::new(), Queue::new(), Queue::new());
    for batch in 0..20_000_u64 {
        payments.push((0..900 + batch % 200).map(|n| (format!("card-{}", n * 31 % 5000), n * 7 % 900)).collect());
        customers.push(vec![(format!("card-{}", batch % 5000), batch)]);
        logins.push(vec![(format!("card-{}", batch % 5000), 1_714_996_800_000 + batch * 1000)]);
    }
    let collection = Collection::new();
    let builder = builder("card-fraud", directory).batch_interval(milliseconds(100)).checkpoint_interval(seconds(1));
    let context = builder.console_mount("/check", move |request| checked.answer(request)).open(|graph| {
        let payments = graph.source("payments", QueueSource::one_at_a_time(&payments).replayable());
        let customers = graph.source("customers", QueueSource::one_at_a_time(&customers).replayable());
        let known = customers.fold_state("known-cards", 0, |_, since| since);
        let spent = payments.fold_state("spent-per-card", 0, |total, amount| total + amount);
        let suspicious = spent.clone().filter(|(_, total)| total % 97 == 0).left_outer_join(known);
        suspicious.map(|(card, _)| card).sink("alerts", collection.sink());
        spent.sink("ledger", collection.sink());
        let logins = graph.source("logins", QueueSource::one_at_a_time(&logins).replayable());
        let logins = logins.event_time("login-time", |(_, at_ms)| *at_ms, Watermarks::ascending());
        let per_minute =
            logins.map(|(card, _)| (card, 1_u64)).tumbling(minutes(1)).reduce("logins-per-minute", |a, b| a + b);
        per_minute.map(|((card, _), logins)| (card, logins)).sink("logins-out", collection.sink());
        Ok(())
    });
    context.unwrap().start().unwrap()
}

/// The console's page with axe-core, for one visit of a browser.
///
/// A browser writes out a page once it is loaded, which is before the first figures come. Therefore the page has a picture that
/// the server holds back until the page has reported that it is checked.
#[derive(Default)]
struct Checked {
    running: OnceLock<Running>,
    visits: Mutex<HashSet<String>>,
    reported: Condvar,
}

impl Checked {
    /// Answers `/check/VISIT`, `/check/VISIT/done` and `/check/VISIT/wait`.
    fn answer(&self, request: &Request) -> Response {
        let mut parts = request.path().trim_start_matches("/check/").split('/');
        let (visit, what) = (parts.next().unwrap_or_default(), parts.next());
        let mut visits = self.visits.lock().unwrap();
        match what {
            Some("done") => {
                visits.insert(visit.to_owned());
                self.reported.notify_all();
                Response::text(200, "")
            }
            Some(_) => {
                drop(self.reported.wait_timeout_while(visits, LIMIT, |visits| !visits.contains(visit)));
                Response::text(404, "no picture")
            }
            None => self.page(visit),
        }
    }

    fn page(&self, visit: &str) -> Response {
        let console = self.running.get().expect("it runs").console();
        let page = console.respond(&Request::get("/").with_header("Host", "localhost"));
        let page = String::from_utf8(page.body).unwrap().replace("\"events\"", "\"/events\"");
        let axe = &*AXE;
        let checked = format!(
            r##"{page}<img src="/check/{visit}/wait" alt="" hidden><script>{axe}</script><script>
            const tags = ["wcag2a", "wcag2aa", "wcag21a", "wcag21aa", "wcag22aa", "best-practice"];
            const ready = setInterval(async () => {{
              if (!document.querySelector("#nodes .node")) return;
              clearInterval(ready);
              const {{ violations }} = await axe.run({{ runOnly: {{ type: "tag", values: tags }} }});
              const found = violations.map(({{ id, nodes }}) => `${{id}}: ${{nodes.map(node => node.target).join(" ")}}`);
              if (document.documentElement.scrollWidth > innerWidth) found.push("the page scrolls sideways");
              document.documentElement.dataset.found = found.join("; ") || "nothing";
              fetch("/check/{visit}/done");
            }}, 50);
            </script>"##
        );
        let policy = "default-src 'none'; connect-src 'self'; img-src 'self' data:; style-src 'unsafe-inline'; \
                      script-src 'unsafe-inline'";
        Response::new(200, "text/html; charset=utf-8", checked).with_header("Content-Security-Policy", policy)
    }
}

fn browse(arguments: &[&str]) -> String {
    LazyLock::force(&AXE);
    let mut command = Command::new("chromium-headless-shell");
    let output = command.args(["--no-sandbox", "--timeout=60000"]).args(arguments).output();
    let output = output.expect("chromium-headless-shell: scripts/setup test installs it");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn a_browser_shows_the_pipeline_and_everybody_can_read_it() {
    let place = tempfile::tempdir().unwrap();
    let checked = Arc::new(Checked::default());
    let running = start(place.path(), checked.clone());
    checked.running.set(running.clone()).unwrap();
    let pictures = std::env::var_os("MILLPOND_PICTURES");
    let batches = if pictures.is_some() { 120 } else { 15 };
    status_when(&running, "at work", |status| {
        status["batches"].as_array().is_some_and(|all| all.len() >= batches)
            && !status["state"][0].is_null()
            && !status["checkpoints"][0].is_null()
    });
    let address = format!("http://{}/check/", running.console_address().unwrap());

    let shown = browse(&["--dump-dom", &format!("{address}first")]);
    assert!(shown.contains("· card-fraud</title>"), "{shown}");
    for part in ["payments", "customers", "known-cards", "spent-per-card", "alerts", "ledger"] {
        assert!(shown.contains(&format!("{part}</b>")), "the pipeline has no {part}");
    }
    for (what, part) in [
        ("phases of batches", "<rect class=\"compute\""),
        ("checkpoints", "<rect class=\"checkpoint\""),
        ("the cost of a crash", "A restart would compute"),
        ("keys of operators", "<td class=\"name\">spent-per-card</td>"),
        ("event time", "<td class=\"name\">login-time</td>"),
        ("a function", "filter at operations/page.rs:"),
        ("the start", "the first start"),
    ] {
        assert!(shown.contains(part), "the page does not show {what}: {shown}");
    }

    std::thread::scope(|scope| {
        for width in [1280, 390, 320] {
            let address = &address;
            scope.spawn(move || {
                for (name, scheme) in [("light", "--light"), ("dark", DARK)] {
                    let size = format!("--window-size={width},1600");
                    let shown = browse(&[&size, scheme, "--dump-dom", &format!("{address}{name}-{width}")]);
                    let found = shown.split("data-found=\"").nth(1).and_then(|rest| rest.split('"').next());
                    assert_eq!(found, Some("nothing"), "{width} px, {name}");
                }
            });
        }
    });
    if let Some(pictures) = pictures {
        take_pictures(Path::new(&pictures), &address);
    }
    running.stop().unwrap();
}

/// Its batch has a day, so it keeps up on every machine.
#[test]
fn a_browser_shows_the_verdict() {
    let (place, checked) = (tempfile::tempdir().unwrap(), Arc::new(Checked::default()));
    let (clock, day, mounted) = (Arc::new(ManualClock::at_ms(0)), minutes(24 * 60), checked.clone());
    let builder = builder("daily", place.path()).clock(clock.clone()).batch_interval(day);
    let (pusher, words) = millpond::source::channel::<String>();
    let context = builder.console_mount("/check", move |request| mounted.answer(request)).open(|graph| {
        graph.source("words", words).sink("out", Collection::new().sink());
        Ok(())
    });
    let running = checked.running.get_or_init(|| context.unwrap().start().unwrap());
    pusher.push_blocking("word".into()).unwrap();
    clock.advance(day);
    running.await_committed(BatchTime::from_ms(0) + day, LIMIT).unwrap();
    status_when(running, "at work", |status| !status["batches"][0].is_null());

    let shown = browse(&["--dump-dom", &format!("http://{}/check/first", running.console_address().unwrap())]);
    let verdict = shown.split("id=\"verdict\" role=\"status\">").nth(1).and_then(|rest| rest.split('<').next());
    assert_eq!(verdict, Some("Keeping up: a batch takes 0 % of its interval."));
    assert!(shown.contains("<title>keeping up · daily</title>"), "{shown}");
    running.stop().unwrap();
}

fn take_pictures(directory: &Path, address: &str) {
    for (name, scheme) in [("console", "--light"), ("console-dark", DARK)] {
        let file = format!("--screenshot={}", directory.join(format!("{name}.png")).display());
        browse(&["--window-size=1280,1010", "--hide-scrollbars", scheme, &file, &format!("{address}{name}")]);
    }
}
