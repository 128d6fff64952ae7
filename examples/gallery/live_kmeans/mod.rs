//! Finds the five places where taxis are in demand, and follows them as they move.

mod input;

use millpond::prelude::*;
use millpond_ml::prelude::*;
use millpond_ml::{Clusters, Decay, KMeans};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::runner::{Io, Page, keep_newest, newest};

/// Draws the newest pickups and the centers.
pub const PAGE: Page = Page { title: "Live k-means", script: include_str!("page.js"), data };

#[derive(Clone, Deserialize)]
struct Pickup {
    ride: u64,
    /// East and north of the city's center.
    position_km: [f64; 2],
}

impl Features for Pickup {
    fn features(&self) -> &[f64] {
        &self.position_km
    }
}

/// Reads `pickups`. Writes `zones`: each ride with its nearest hot spot, or null while there is none.
pub fn pipeline(graph: &Graph, io: &Io) {
    let pickups = graph.source("pickups", io.source::<Pickup>("pickups", input::pickup));
    let kmeans = KMeans::new(5, 2).decay(Decay::HalfLife(seconds(5)));
    let hot_spots = pickups.clone().train("hot-spots", kmeans).expect("valid parameters").served();
    let zones = pickups.with_model(&hot_spots, |hot_spots, Pickup { ride, position_km }| {
        (ride.to_string(), json!({ "zone": hot_spots.nearest(&position_km), "position_km": position_km }))
    });
    keep_newest(zones.clone().map(|(_, zone)| zone), "newest-pickups", 500);
    zones.sink("zones", io.sink("zones"));
}

fn data(running: &Running) -> millpond::Result<Value> {
    let hot_spots = running.state::<(), Clusters>("hot-spots")?.get(&())?;
    Ok(json!({ "model": hot_spots, "pickups": newest(running, "newest-pickups")? }))
}
