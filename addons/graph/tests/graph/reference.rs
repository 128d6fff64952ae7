//! Compares all algorithms with networkx after every slide.

use std::collections::BTreeMap;
use std::process::Command;
use std::time::UNIX_EPOCH;

use millpond_graph::{Component, Edge, Merge};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::{ALGORITHMS, Pond};

type Batches = Vec<Vec<Edge<u32>>>;

#[derive(Deserialize)]
struct Slide {
    growing: Vec<Vec<u32>>,
    components: Vec<Vec<u32>>,
    triangles: Vec<(u32, u64)>,
    ranks: Vec<(u32, f64)>,
    distances: Vec<(u32, u64)>,
}

fn networkx<T: DeserializeOwned>(arguments: &[&str]) -> T {
    let mut command = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../scripts/python"));
    let output =
        command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/reference/graphs.py")).args(arguments).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).unwrap()
}

fn compare(batches: &Batches, expected: &[Slide]) {
    assert_eq!(batches.len(), 2 * expected.len());
    let (mut pond, mut by_root) = (Pond::of(&ALGORITHMS), BTreeMap::new());
    for (slide, (batches, expected)) in batches.chunks(2).zip(expected).enumerate() {
        pond.batch(batches[0].clone()).batch(batches[1].clone());
        for Merge { absorbed, root, name, size } in pond.results::<Merge<u32>>("growing") {
            let mut both = [absorbed, root].map(|root| by_root.remove(&root).unwrap_or(vec![root])).concat();
            both.sort_unstable();
            assert_eq!((name, size), (both[0], both.len() as u64));
            by_root.insert(root, both);
        }
        let mut growing: Vec<_> = by_root.values().cloned().collect();
        growing.sort();
        assert_eq!(growing, expected.growing, "slide {slide}");

        let components: Vec<Component<u32>> = pond.results("components");
        assert_eq!(Vec::from_iter(components.iter().map(Component::vertices)), expected.components, "slide {slide}");
        assert!(components.iter().all(|one| *one.name() == one.vertices()[0] && one.edges().len() == one.size() - 1));
        assert_eq!(pond.results::<(u32, u64)>("triangles"), expected.triangles, "slide {slide}");

        let ranks: Vec<(u32, f64)> = pond.results("ranks");
        assert_eq!(ranks.len(), expected.ranks.len(), "slide {slide}");
        for (ours, theirs) in ranks.iter().zip(&expected.ranks) {
            assert!(ours.0 == theirs.0 && (ours.1 - theirs.1).abs() < 1e-9, "slide {slide}: {ours:?}, not {theirs:?}");
        }
        let mut distances: Vec<(u32, u64)> = pond.results("distances");
        distances.retain(|(_, distance)| *distance != u64::MAX);
        assert_eq!(distances, expected.distances, "slide {slide}");
    }
}

#[test]
fn all_algorithms_agree_with_networkx_on_its_social_networks() {
    let expected: BTreeMap<String, Vec<Slide>> = serde_json::from_str(include_str!("../expected/graphs.json")).unwrap();
    let streams: BTreeMap<String, Batches> = networkx(&["streams"]);
    assert_eq!(streams.len(), 3);
    streams.iter().for_each(|(name, batches)| compare(batches, &expected[name]));
}

#[test]
fn all_algorithms_agree_with_networkx_on_a_random_stream() {
    let seed = std::env::var("MILLPOND_SEED").unwrap_or_else(|_| UNIX_EPOCH.elapsed().unwrap().as_micros().to_string());
    println!("MILLPOND_SEED={seed}");
    let (batches, expected): (Batches, Vec<Slide>) = networkx(&["random", &seed]);
    compare(&batches, &expected);
}
