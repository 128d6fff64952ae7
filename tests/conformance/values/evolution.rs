//! A program with changed types continues from what a killed one has stored, or does not start.

use millpond::prelude::*;
use millpond::source::{Pusher, channel};

use super::places::{KEYS, LOGS, Migrations, STATES};
use super::process::Pond;
use super::tables::Table::{self, *};
use super::{Storable, assert_says, versions};
use crate::support::{Bench, LIMIT};

fn everywhere(table: Table) -> Pond {
    Pond::with(&[LOGS, STATES].concat(), table)
}

/// Checks that each place refuses the start, and that the former program still finds its values.
fn assert_refused(places: &[&str], old: Table, changes: &[(Table, Migrations, &[&str])]) {
    for place in places {
        let mut pond = Pond::with(&[place], old);
        for (new, migrations, says) in changes {
            assert_says(&format!("{:?}", pond.idle(*new, *migrations)), &[&["not started", place], *says].concat());
        }
        pond.assert_has(old, Migrations::None);
    }
}

#[test]
fn new_fields_with_defaults_and_new_variants_need_no_code() {
    for (old, new) in [(Account, WithDefault), (Status, WithVariant), (Fee, MoreFees), (Event, MoreEvents)] {
        everywhere(old).assert_has(new, Migrations::None);
    }
}

#[test]
fn converted_values_outlive_the_process_that_converted_them() {
    for (new, migrations) in [(WithDefault, Migrations::None), (InEuros, Migrations::Chain)] {
        let mut pond = everywhere(Account);
        pond.idle(new, migrations).unwrap();
        pond.assert_has(new, migrations);
    }
}

#[test]
fn keys_keep_their_state_after_a_new_last_variant() {
    for (old, new) in [(Status, WithVariant), (Fee, MoreFees), (Event, SkippedField)] {
        Pond::with(KEYS, old).assert_has(new, Migrations::None);
    }
}

#[test]
fn keys_that_would_get_other_bytes_are_refused() {
    let both: &[&str] = &["cents: u64", "cents: i64"];
    assert_refused(KEYS, Account, &[(WithDefault, Migrations::None, &["fees"]), (Signed, Migrations::None, both)]);
    assert_refused(KEYS, Event, &[(MoreEvents, Migrations::None, &["would not be found again"])]);
}

#[test]
fn other_changes_are_refused_with_both_types_and_a_way_out() {
    for (places, way_out) in [(LOGS, ".convert_from("), (STATES, ".schema(2")] {
        let signed = (Signed, Migrations::None, &["cents: u64", "cents: i64", way_out][..]);
        assert_refused(places, Account, &[signed, (WithoutDefault, Migrations::None, &["fees", way_out])]);
    }
}

#[test]
fn a_tagged_enum_does_not_lose_a_renamed_field() {
    assert_refused(&[LOGS, STATES].concat(), Event, &[(RenamedField, Migrations::None, &["cents"])]);
    everywhere(Event).assert_has(RenamedField, Migrations::Renaming);
}

#[test]
fn records_of_a_changed_tagged_enum_are_not_skipped_as_malformed() {
    fn start<T: Storable>(bench: &Bench) -> (Pusher<T>, Running) {
        let (pusher, source) = channel();
        let running = bench.start(|graph| {
            graph.source("events", source.skip_malformed()).map(drop).sink("out", bench.collection.sink());
            Ok(())
        });
        (pusher, running)
    }
    let bench = Bench::new();
    let (pusher, running) = start(&bench);
    // A start looks only at the first and the last block.
    for event in [versions::Event::Opened, versions::Event::Paid { cents: 999 }, versions::Event::Opened] {
        pusher.push_blocking(event).unwrap();
    }
    running.stop().unwrap();
    let (_pusher, running) = start::<versions::RenamedField>(&bench);
    bench.clock.advance(seconds(1));
    let error = running.await_committed(BatchTime::from_ms(1000), LIMIT).unwrap_err();
    assert_says(&format!("{error:#}"), &["`events`", "`cents`", ".convert_from("]);
}

#[test]
fn a_missing_migration_is_named() {
    assert_refused(
        &["timeout", "table", "reduced", "session"],
        Account,
        &[(InEuros, Migrations::OnlyFromSecond, &[".migrate_from(1"])],
    );
}

#[test]
fn the_first_version_reaches_each_later_one() {
    for (new, migrations) in
        [(Signed, Migrations::ToSecond), (InEuros, Migrations::Chain), (InEuros, Migrations::Direct)]
    {
        everywhere(Account).assert_has(new, migrations);
    }
}

#[test]
fn the_second_version_takes_only_the_last_step() {
    for migrations in [Migrations::Chain, Migrations::Direct, Migrations::OnlyFromSecond] {
        let mut pond = everywhere(Account);
        pond.idle(Signed, Migrations::ToSecond).unwrap();
        pond.assert_has(InEuros, migrations);
    }
}
