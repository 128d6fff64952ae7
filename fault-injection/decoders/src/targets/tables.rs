//! Iceberg's manifests, the times in Delta's properties, and decimals.

#[path = "../../../../crates/objects/src/iceberg/avro.rs"]
mod avro;
#[path = "../../../../crates/objects/src/shape/decimal.rs"]
mod decimal;
#[path = "../../../../crates/objects/src/delta/interval.rs"]
mod interval;

use bigdecimal::{BigDecimal, ToPrimitive};

use crate::check::{watched, within};

pub(super) fn run(input: &[u8]) {
    let Some((&which, bytes)) = input.split_first() else { return };
    let text = String::from_utf8_lossy(bytes);
    match which % 3 {
        0 => {
            // The library believes each length up to this limit.
            apache_avro::util::max_allocation_bytes(64 << 10);
            within(256 << 20, bytes, |bytes| avro::read(bytes).ok_or("damaged"));
        }
        1 => drop(watched(bytes, |_| interval::interval_ms(&text).ok_or("no interval"))),
        _ => {
            let scale = (which / 3 % 39) as i8;
            if let Some(units) = decimal::decimal(&text, 38, scale, true) {
                let exact: BigDecimal = text.replace('_', "").parse().expect("it is a number");
                assert_eq!(exact.with_scale(scale.into()).into_bigint_and_exponent().0.to_i128(), Some(units));
            }
        }
    }
}
