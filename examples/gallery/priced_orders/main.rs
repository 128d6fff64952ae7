//! Reads orders in Avro, looks up their prices in a table that Debezium captures, and writes invoices in Protobuf.
//!
//! Its topics are `orders`, `shop.public.items` and `invoices`.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;
use millpond::prelude::*;
use millpond::schemas::{Debezium, Schema, SchemaRegistry};
use millpond::sink::Text;
use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};

#[derive(Parser)]
struct Arguments {
    /// A `client.properties` with the brokers and the login.
    properties: PathBuf,
    /// The URL of the schema registry.
    registry: String,
    #[arg(long, default_value = "target/gallery/priced_orders")]
    directory: PathBuf,
}

#[derive(Deserialize)]
struct Order {
    id: i64,
    item: i32,
    count: i32,
}

#[derive(Clone, Serialize, Deserialize)]
struct Item {
    name: String,
    price: Decimal,
}

#[derive(Serialize)]
struct Invoice {
    order: i64,
    item: Option<String>,
    total: Option<Decimal>,
}

fn run(arguments: Arguments) -> millpond::Result<()> {
    let kafka = KafkaConnection::from_properties(arguments.properties)?;
    let registry = SchemaRegistry::at(arguments.registry);
    let builder =
        StreamingContext::builder("priced-orders").directory(arguments.directory).batch_interval(milliseconds(200));
    let context = builder.open(|graph| {
        let changes = Debezium::<i32, Item>::with_registry(&registry);
        let items = graph.table("items", kafka.subscribe(["shop.public.items"]).with_decoder(changes));
        let invoices = registry.format(Schema::protobuf(include_str!("invoice.proto")))?;
        graph
            .source("orders", kafka.subscribe(["orders"]).with_decoder(registry.decoder::<Order>()))
            .key_by(|order| order.item)
            .left_join_table(&items)
            .map(|(_, (order, item))| {
                let (item, total) = item.map(|item| (item.name, item.price * Decimal::from(order.count))).unzip();
                (order.id, Invoice { order: order.id, item, total })
            })
            .sink("invoices", kafka.sink("invoices").records(Text, invoices));
        Ok(())
    })?;
    context.run_until_signal()
}

fn main() -> ExitCode {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    millpond::exit_code(run(Arguments::parse()))
}
