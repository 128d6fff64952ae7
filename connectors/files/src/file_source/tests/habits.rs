//! A source keeps the habits that its position has.

use super::site::Site;
use super::*;
use crate::formats::encoding::Encoding;

/// The position `.` of a source without files: its first bytes, and then zeros.
fn head(first: &[u8], zeros: usize) -> Option<Vec<PartitionPosition>> {
    Some(vec![PartitionPosition { partition: ".".into(), position: [first, &vec![0; zeros]].concat() }])
}

#[test]
fn each_version_of_the_position_keeps_its_lines_and_names_over_restarts() {
    for (positions, has_bytes, stored, records) in [
        (head(&[2], 36), false, &[4, 1][..], "c \u{feff}a\rb"),
        (head(&[3], 33), false, &[4, 0], "a b"),
        (head(&[3], 33), true, &[4, 0], "a b"),
        (head(&[4, 1], 33), false, &[4, 1], "c \u{feff}a\rb"),
        (head(&[4, 2], 33), true, &[4, 2], "\u{feff}a\rb"),
        (head(&[4, 3], 33), false, &[4, 3], "a\rb"),
        (None, false, &[5], "a\rb"),
        (None, true, &[5], "\u{feff}a\rb"),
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
fn only_a_source_with_habits_guesses_encodings_and_skips_partitions() {
    for (positions, records) in [(head(&[4, 3], 33), "thé ab"), (None, "thÃ© day")] {
        let mut site = Site::before_first_batch(|root| {
            FileSource::directory(root).encoding(Encoding::WINDOWS_1252).skip_malformed()
        });
        site.positions = positions;
        site.restart();
        site.append("a", "thé\n");
        site.append("b", b"a\0b\0\n\0");
        site.sh("mkdir day=1; echo day > day=1/a");
        assert_eq!(site.tick(), records);
        site.restart();
        assert_eq!(read(&mut site.source, &site.newest).records.join(" "), records);
        assert_eq!(site.settle(), "");
    }
}
