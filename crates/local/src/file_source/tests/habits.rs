//! A source goes on reading files as the release did that has written its position.

use super::site::Site;
use super::*;
use millpond_connector::cluster::Task;
use millpond_connector::doubt::{Doubt, Doubts, Edition};

/// The position `.` of a source without files: its first bytes, and then zeros.
fn head(first: &[u8], zeros: usize) -> Option<Vec<PartitionPosition>> {
    Some(vec![PartitionPosition { partition: ".".into(), position: [first, &vec![0; zeros]].concat() }])
}

#[test]
fn each_version_of_the_position_keeps_its_lines_and_names_over_restarts() {
    for (positions, has_bytes, stored, records) in [
        (head(&[2], 36), false, &[4, 1][..], "c \u{feff}a\rb"),
        (head(&[3], 33), false, &[3], "a b"),
        (head(&[3], 33), true, &[3], "a b"),
        (head(&[4, 1], 33), false, &[4, 1], "c \u{feff}a\rb"),
        (head(&[4, 2], 33), true, &[4, 2], "\u{feff}a\rb"),
        (head(&[4, 3], 33), false, &[4, 3], "a\rb"),
        (None, false, &[3], "a b"),
        (None, true, &[4, 2], "\u{feff}a\rb"),
    ] {
        let mut site = Site::before_first_batch(move |root| {
            let source = FileSource::glob(format!("{}/*.txt", root.display()));
            if has_bytes { source.of_bytes() } else { source }
        });
        site.positions = positions;
        for _ in 0..2 {
            site.restart();
            site.tick();
        }
        site.append("_1.txt", "c\n");
        site.append("a.txt", "\u{feff}a\rb\n");
        assert_eq!((&*site.tick(), &site.newest.positions[0].position[..stored.len()]), (records, stored));
    }
}

#[test]
fn doubt_files_by_name() {
    for (number, is_allowed) in [(1, false), (2, false), (2, true)] {
        let allowed = Vec::from_iter(is_allowed.then(|| (Doubt::FILES_BY_NAME, "in".into())));
        let (doubts, place) = (Doubts::new(Edition { number, allowed }), TempDir::new().unwrap());
        let mut source = FileSource::directory(place.path());
        source.divide(&Task { application: "app".into(), number: 0, count: 2 }).unwrap();
        doubts.at("in").run(|| Ok(started(source, head(&[2], 36)))).unwrap();
        let raised = doubts.raised().remove(0);
        assert_eq!((raised.doubt, raised.is_allowed), (Doubt::FILES_BY_NAME, is_allowed));
    }
}
