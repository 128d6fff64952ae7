//! Tests that the hot spots are found and follow the pickups.

use millpond_gallery::live_kmeans::{PAGE, pipeline};
use serde_json::{Value, json};

use crate::{page_data, process_and_crash, start};

#[test]
fn a_place_changes_its_zone_when_the_hot_spots_move() {
    let mut pond = start(pipeline);
    let mut zones = |east_km: &[u64]| -> Vec<Value> {
        process_and_crash(&mut pond, "pickups", east_km.iter().map(|km| json!({ "ride": 1, "position_km": [km, 0] })));
        let output = pond.output_bytes("zones");
        let new = output[output.len() - east_km.len()..].iter().flat_map(|(_, value)| value);
        new.map(|value| serde_json::from_slice::<Value>(value).unwrap()["zone"].take()).collect()
    };
    assert!(zones(&[0, 10, 20, 30, 40].repeat(20)).iter().all(Value::is_null));
    let before = zones(&[0, 6, 10]);
    assert!(before[0] != before[1] && before[1] == before[2], "{before:?}");
    zones(&[4, 14].repeat(100));
    assert_eq!(zones(&[6])[0], before[0]);
    assert_eq!(page_data(&mut pond, PAGE)["model"]["centers"].as_array().unwrap().len(), 5);
}
