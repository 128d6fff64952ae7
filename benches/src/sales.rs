//! The records of `kafka-avro` and `kafka-json`, which have ten fields.

use millpond::schemas::{Schema, SchemaFormat, SchemaRegistry};
use millpond::sink::Format;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::Failure;
use crate::generated::mix;
use crate::pipeline::INPUT;

#[derive(Serialize, Deserialize)]
pub(crate) struct Sale {
    pub(crate) card: String,
    id: i64,
    time_ms: i64,
    cents: i64,
    count: i32,
    rate: f64,
    is_online: bool,
    currency: String,
    shop: String,
    note: Option<String>,
}

pub(crate) fn avro(registry: &str) -> Result<SchemaFormat, Failure> {
    let names = ["card", "id", "time_ms", "cents", "count", "rate", "is_online", "currency", "shop", "note"];
    let types =
        json!(["string", "long", "long", "long", "int", "double", "boolean", "string", "string", ["null", "string"]]);
    let fields = Vec::from_iter(names.iter().enumerate().map(|(at, name)| json!({"name": name, "type": types[at]})));
    Ok(SchemaRegistry::at(registry)
        .format(Schema::avro(json!({"type": "record", "name": "Sale", "fields": fields}).to_string()))?)
}

pub(crate) fn encoded(number: u64, card: &str, format: &impl Format<Sale>) -> Result<Vec<u8>, Failure> {
    let (id, dice) = (number.cast_signed(), mix(number) as u16);
    let sale = Sale {
        card: card.into(),
        id,
        time_ms: 1_800_000_000_000 + id,
        cents: dice.into(),
        count: (dice % 9).into(),
        rate: f64::from(dice) / 1000.0,
        is_online: dice % 3 == 1,
        currency: "EUR".into(),
        shop: format!("shop {dice}"),
        note: (dice % 4 == 1).then(|| "a gift".into()),
    };
    let mut bytes = format.write(&sale)?.unwrap_or_default();
    format.complete(INPUT, false, &mut bytes)?;
    Ok(bytes)
}
