//! Connects the customers to the catalogue, the events, the credit checks, the invoices and the webhook.

use chrono::TimeDelta;
use millpond::calls::Calls;
use millpond::prelude::*;
use millpond::sink::trailing;
use millpond::source::{Asker, Pusher, channel, requests};
use tokio::runtime::Handle;

use crate::Options;
use crate::customer::{Billing, decide};
use crate::records::{Alert, CloudEvent, Command, Contract, Meter, Plan, Price, Reply};

const DAY: u64 = 24 * 60;

/// How the handlers reach the pipeline.
#[derive(Clone)]
pub(crate) struct Inlets {
    pub(crate) events: Pusher<CloudEvent>,
    pub(crate) commands: Asker<(String, Command), Reply>,
}

pub(crate) fn describe(graph: &Graph, options: &Options, runtime: Handle) -> Inlets {
    let database = &options.database;
    let catalogue =
        graph.source("catalogue", PostgresSource::tables(database, ["customers", "meters", "prices"]).all_changes());
    let contracts = catalogue.of_table::<Contract>("contracts", "customers").as_table(|row| row.id.clone());
    let meters = catalogue.of_table::<Meter>("meters", "meters").as_table(|row| row.slug.clone());
    let prices = catalogue.of_table::<Price>("prices", "prices").as_table(|row| (row.plan.clone(), row.meter.clone()));
    let charges = prices.join_by("charges", &meters, |price| Some(price.meter.clone()));
    let plans = charges.group_by(|_, charge| (charge.0.plan.clone(), charge)).aggregate(
        "plans",
        Plan::new(),
        |mut plan, charge| {
            plan.insert(charge.1.slug.clone(), charge.clone());
            plan
        },
        |mut plan, charge| {
            plan.remove(&charge.1.slug);
            plan
        },
    );
    // A start while Postgres is away uses the stored catalogue.
    let billing =
        Billing { plans: plans.loaded_once().lookup(), grace: TimeDelta::seconds(options.grace_seconds.into()) };

    let ((pusher, pushed), (asker, asked)) = (channel::<CloudEvent>(), requests(minutes(DAY)));
    let topic = KafkaSource::subscribe(&options.brokers, [&options.topic]).json::<CloudEvent>();
    let (read, malformed) = graph.source("topic", topic).split_malformed();
    let events = graph.source("http", pushed).union(read);
    let events = events.drop_duplicates("seen", |event| (event.source.clone(), event.id.clone()), minutes(32 * DAY));
    let commands = graph.source("commands", asked).map(|(id, (customer, command))| (customer, (id, command)));

    let (replies, lines, alerts) = graph
        .entities("customers")
        .on(contracts.updates(), move |call, contract, customer| billing.sign(call, contract, customer))
        .on(events.map(|event| (event.subject.clone(), event)), move |call, event, customer| {
            billing.record(call, event, customer)
        })
        .on(commands, decide)
        .on_timer(move |call, customer| billing.wake(call, customer))
        .results();

    replies.answer("commands", &asker);
    // No answer waits for these two.
    lines.sink("invoices", trailing(PostgresSink::to(database, "invoice_lines")));
    malformed
        .map(|record| (record.origin, record.reason))
        .sink("malformed", trailing(PostgresSink::to(database, "malformed")));
    let (client, url) = (reqwest::Client::new(), options.webhook.clone());
    let alerts = alerts.map(|alert| (alert.customer.clone(), alert));
    alerts
        .call_after_commit("webhooks", Calls::on(runtime), move |call| post(client.post(&url), call.id, call.request))
        .discard();
    Inlets { events: pusher, commands: asker }
}

async fn post(request: reqwest::RequestBuilder, id: String, alert: Alert) -> Result<(), millpond::BoxError> {
    let request = request.header("Idempotency-Key", id).header("Content-Type", "application/json");
    request.body(serde_json::to_vec(&alert)?).send().await?.error_for_status()?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use millpond_testkit::TestPond;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_month_is_billed_once_and_late_usage_is_corrected() {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let (options, handle) = (Options::parse_from(["billing"]), runtime.handle().clone());
        let mut pond = TestPond::new(move |graph| {
            describe(graph, &options, handle.clone());
            Ok(())
        });
        let event = |id: &str, tokens: u32| {
            json!({"id": id, "source": "api", "type": "call", "subject": "ada", "time": "1970-01-01T00:00:01Z", "data": {"tokens": tokens}}).to_string()
        };
        let catalogue = [
            (
                "customers:id=ada",
                r#"{"id": "ada", "plan": "pro", "bounds": ["1970-01-01T00:00:00Z", "1970-02-01T00:00:00Z"]}"#,
            ),
            (
                "meters:slug=tokens",
                r#"{"slug": "tokens", "event_type": "call", "field": "tokens", "aggregation": "sum"}"#,
            ),
            (
                "prices:plan=pro,meter=tokens",
                r#"{"plan": "pro", "meter": "tokens", "unit_price": "0.015", "quota": null}"#,
            ),
        ];
        // A backfill of several calls: the events are there before the catalogue.
        pond.feed("http", (0..2500).map(|id| event(&id.to_string(), 1))).tick().feed("catalogue", catalogue).tick();
        pond.feed("topic", [event("0", 1), event("a", 500)]).tick().crash().advance(minutes(32 * DAY));
        pond.feed("topic", [event("late", 600)]).tick().tick();
        let line = |revision: u32, quantity: &str, amount: &str| {
            json!({"customer": "ada", "period": "1970-01-01T00:00:00Z", "meter": "tokens", "revision": revision,
                "quantity": quantity, "unit_price": "0.015", "amount": amount})
        };
        assert_eq!(pond.output("invoices"), [line(0, "3000", "45.00"), line(1, "600", "9.00")]);
    }
}
