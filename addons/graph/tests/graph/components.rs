//! The hard cases of connected components, and the limits of iterations.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;

use millpond::prelude::*;
use millpond_graph::{Component, Edge, EdgeStream, Link, Merge, PageRank, Pregel, component_of};

use crate::{Distances, Edges, Pond, collect, json, random_edge, weighted};

/// Runs the two batches of a slide, and returns the vertices of each component.
fn slide(pond: &mut Pond, edges: impl IntoIterator<Item = Edge<u32>>) -> Vec<Vec<u32>> {
    let components: Vec<Component<u32>> = pond.batch(edges).batch([]).results("components");
    components.iter().map(|component| component.vertices().to_vec()).collect()
}

#[test]
fn ml10_repeated_and_redundant_edges_outlive_older_ones() {
    let mut pond = Pond::of(&["components"]);
    pond.pond.crash_after_each_batch();
    let all = [[1, 2, 3], [7, 8, 9]];
    assert_eq!(slide(&mut pond, [Edge(1, 2), Edge(2, 3), Edge(7, 8), Edge(8, 9)]), all);
    assert_eq!(slide(&mut pond, [Edge(1, 3), Edge(8, 7)]), all);
    assert_eq!(slide(&mut pond, [Edge(1, 1)]), all);
    assert_eq!(slide(&mut pond, []), [[1, 3], [7, 8]]);
    assert_eq!(slide(&mut pond, []), [[1]]);
    assert!(slide(&mut pond, []).is_empty());
}

#[test]
fn ml10_the_state_has_fewer_edges_than_vertices_and_ends_empty() {
    let mut pond = Pond::of(&["components"]);
    let stored = |pond: &Pond| -> Vec<usize> {
        let rows = pond.pond.running().unwrap().state::<u64, Vec<(u64, Edge<u32>)>>("components.forest").unwrap();
        (0..5).filter_map(|row| rows.get(&row).unwrap()).map(|edges| edges.len()).collect()
    };
    for step in 1..=3 {
        let edges = (0..2500).flat_map(|n| [Edge(n, (n + step) % 2500), Edge(n, (n + step + 10) % 2500)]);
        assert_eq!(slide(&mut pond, edges), [Vec::from_iter(0..2500)]);
        assert_eq!(stored(&pond), [1024, 1024, 451]);
    }
    assert_eq!([(); 3].map(|()| slide(&mut pond, []).len()), [1, 1, 0]);
    assert!(stored(&pond).is_empty());
}

#[test]
fn ml11_renaming_a_giant_component_changes_two_rows_and_outputs_one_record() {
    let mut pond = Pond::new(|edges| collect("growing", json(edges.components("growing", 2000))));
    let links = pond.pond.running().unwrap().state::<u32, Link<u32>>("growing").unwrap();
    let vertices = Vec::from_iter(0..=1000);
    assert_eq!(pond.batch((1..1000).map(|n| Edge(n + 1, n))).results::<Merge<u32>>("growing").len(), 999);
    let before = links.get_many(&vertices).unwrap().into_inner();
    let merges: Vec<Merge<u32>> = pond.batch([Edge(0, 500), Edge(3, 900)]).results("growing");
    assert_eq!(merges, [Merge { absorbed: 0, root: 1, name: 0, size: 1001 }]);
    let after = links.get_many(&vertices).unwrap().into_inner();
    assert_eq!(after[..2], [Some(Link::Parent(1)), Some(Link::Root { name: 0, size: 1001 })]);
    assert_eq!(after[2..], before[2..]);
    assert_eq!([900, 1001].map(|vertex| component_of(&links, &vertex).unwrap()), [Some((0, 1001)), None]);
}

#[test]
fn a_vertex_above_the_limit_fails_its_batch_until_the_limit_is_raised() {
    let limit = Rc::new(Cell::new(4));
    let read = limit.clone();
    let mut pond = Pond::new(move |edges| collect("rings", json(edges.components("rings", read.get()).served())));
    pond.batch([Edge(1, 2), Edge(3, 4)]).pond.stop_gracefully().unwrap();
    pond.queue.push(vec![Edge(2, 3), Edge(4, 5)]);
    let error = pond.pond.try_tick().unwrap_err().to_string();
    assert!(
        error.contains("`rings` exceeds its limit of 4 vertices") && error.contains("components_by_window"),
        "{error}"
    );
    assert_eq!(pond.results::<Merge<u32>>("rings").len(), 2);
    limit.set(5);
    pond.pond.crash().tick();
    assert_eq!(Vec::from_iter(pond.results::<Merge<u32>>("rings").iter().map(|merge| merge.size)), [4, 5]);
}

#[test]
fn components_are_the_same_if_every_batch_reads_them_from_a_checkpoint() {
    let (mut kept, mut restarted) = (Pond::of(&["growing"]), Pond::of(&["growing"]));
    for batch in 0..6 {
        let edges = || (0..1500).map(|number| random_edge(batch * 1500 + number, 8000));
        let merges: Vec<Merge<u32>> = restarted.batch(edges()).results("growing");
        assert!(merges.len() > 100 && merges == kept.batch(edges()).results("growing"));
        restarted.pond.stop_gracefully().unwrap();
    }
}

#[test]
fn a_superstep_moves_messages_by_one_edge() {
    let path = BatchContext::new().parallelize([Edge(0, 1), Edge(1, 2), Edge(2, 4)].map(weighted), 2);
    let after = |supersteps| BTreeMap::from_iter(path.clone().pregel(Distances, supersteps).collect().unwrap());
    assert_eq!([after(0)[&1], after(2)[&2], after(2)[&4], after(3)[&4]], [u64::MAX, 4, u64::MAX, 5]);
}

#[test]
fn page_rank_stops_at_its_limit_of_iterations() {
    let rank = PageRank::new().damping(0.5).max_iterations(1);
    let mut pond =
        Pond::new(move |edges| collect("r", json(edges.page_rank_by_window("r", rank, seconds(1), seconds(1)))));
    assert_eq!(pond.batch([Edge(1, 2)]).results::<(u32, f64)>("r"), [(1, 0.75), (2, 1.25)]);
}

#[test]
fn edges_survive_the_slides_that_downtime_has_missed() {
    let rings = |edges: Edges<'_>| collect("rings", json(edges.components_by_window("rings", seconds(60), seconds(2))));
    let mut pond = Pond::with(rings, |builder| builder.missed_slides(millpond::MissedSlides::Newest));
    pond.batch([Edge(1, 2)]).pond.crash().clock().advance(seconds(11));
    pond.pond.start().unwrap();
    pond.pond.running().unwrap().await_committed(BatchTime::from_ms(12_000), minutes(3)).unwrap();
    assert_eq!(Vec::from_iter(pond.results::<Component<u32>>("rings").iter().map(Component::size)), [2; 6]);
}
