//! Generates pickups around five places, each of which moves in a circle.

use millpond_ml::{Random, libm};
use serde_json::{Value, json};

use crate::runner::Tick;

const PLACES_KM: [[f64; 2]; 5] = [[-8.0, 4.0], [-7.0, -4.0], [0.0, 0.0], [7.0, 4.0], [8.0, -3.5]];

pub(super) fn pickup(tick: Tick) -> Option<Value> {
    let mut random = Random::new(1).fork(tick.number);
    let place = random.below(5) as usize;
    let ([east, north], angle) = (PLACES_KM[place], tick.second() as f64 / 20.0 + place as f64);
    let center = [east + 1.5 * libm::cos(angle), north + 1.5 * libm::sin(angle)];
    let position_km = center.map(|km| (100.0 * (km + 0.8 * random.normal())).round() / 100.0);
    Some(json!({ "ride": tick.number, "position_km": position_km }))
}
