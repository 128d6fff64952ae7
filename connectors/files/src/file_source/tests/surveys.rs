//! Which batch each plan confirms for the watermark.

use super::site::{Site, ZERO_MS};
use super::*;

/// Returns a source that takes two short lines per batch.
fn surveying() -> Site {
    Site::before_first_batch(|root| {
        let mut source = FileSource::directory(root).batch_limit_bytes(4);
        source.survey_partitions();
        source
    })
}

/// Plans some batches, and returns the second of the batch that each confirms, or 0.
fn confirmed(site: &mut Site, batches: usize) -> Vec<u64> {
    let mut next = || {
        site.tick();
        site.newest.watermark_ms.unwrap().saturating_sub(ZERO_MS) / 1000
    };
    (0..batches).map(|_| next()).collect()
}

#[test]
fn a_plan_confirms_its_batch_when_all_listed_files_are_read() {
    let mut site = surveying();
    site.sh("seq 3 > a; seq 3 > b");
    assert_eq!(confirmed(&mut site, 1), [0]);
    site.restart();
    assert_eq!(confirmed(&mut site, 3), [0, 3, 4]);
}

#[test]
fn a_lasting_backlog_confirms_earlier_batches() {
    let mut site = surveying();
    site.sh("seq 4 > a");
    assert_eq!(confirmed(&mut site, 1), [0]);
    site.sh("seq 4 >> a");
    assert_eq!(confirmed(&mut site, 1), [1]);
    site.sh("seq 4 > b");
    assert_eq!(confirmed(&mut site, 4), [0, 2, 0, 6]);
}

#[test]
fn half_a_line_holds_for_the_quiet_time_and_a_file_from_the_future_does_not_hold() {
    let mut site = surveying();
    site.sh(&format!("echo a > a; touch -d @{} a", ZERO_MS / 1000 + 7200));
    assert_eq!(confirmed(&mut site, 1), [1]);
    let _writer = site.append("b", "1\n2");
    assert_eq!(confirmed(&mut site, 12), [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 12, 13]);
}
