//! Iceberg's manifests, Delta's log and the times in its properties, decimals, and files of CSV and JSON.

#[path = "../../../../connectors/objects/src/iceberg/avro.rs"]
mod avro;
#[path = "../../../../connectors/objects/src/shape/decimal.rs"]
mod decimal;
#[path = "../../../../connectors/objects/src/delta/interval.rs"]
mod interval;
#[path = "../../../../connectors/objects/src/delta/replay.rs"]
mod replay;

use bigdecimal::{BigDecimal, RoundingMode, ToPrimitive};

use crate::check::{FLAT_BYTES, watched, within};

pub(super) fn run(input: &[u8]) {
    let Some((&which, bytes)) = input.split_first() else { return };
    let text = String::from_utf8_lossy(bytes);
    match which % 6 {
        0 => {
            // The library believes each length up to this limit.
            apache_avro::util::max_allocation_bytes(64 << 10);
            within(256 << 20, bytes, |bytes| avro::read(bytes).ok_or("damaged"));
        }
        1 => drop(watched(bytes, |_| interval::interval_ms(&text).ok_or("no interval"))),
        3 => commit(bytes),
        4 => {
            let listed = Vec::from_iter(text.lines().map(|name| format!("{}/{name}", replay::LOG)));
            if let Some((version, parts)) = replay::newest_checkpoint(&listed) {
                assert!(parts.iter().all(|part| replay::version_of(part).is_some_and(|(of, _)| of == version)));
            }
        }
        5 => super::text_files::run(bytes),
        _ => {
            let scale = (which / 6 % 39) as i8;
            if let Some(units) = decimal::decimal(&text, 38, scale, true) {
                let exact: BigDecimal = text.replace('_', "").parse().expect("it is a number");
                assert_eq!(
                    exact.with_scale_round(scale.into(), RoundingMode::HalfUp).into_bigint_and_exponent().0.to_i128(),
                    Some(units)
                );
            }
        }
    }
}

fn commit(bytes: &[u8]) {
    let replayed = |times| {
        let mut state = replay::State::new(true);
        let apply = |bytes: &[u8]| (0..times).try_for_each(|_| state.apply_commit(bytes)).ok_or("damaged");
        within(FLAT_BYTES + 512 * bytes.len(), bytes, apply);
        state
    };
    let state = replayed(1);
    assert!(state.added.keys().all(|path| !state.removed.contains_key(path)), "a file is both live and removed");
    assert_eq!(replayed(2), state, "a commit that is read again changes the table");
}
