//! The doubts of table sinks.

use millpond::objects::ColumnType;
use millpond::prelude::*;
use millpond::sink::{EncodedSink, ValueOnly};
use millpond::source::channel;
use millpond::{RaisedDoubt, Result};
use millpond_chaos::broker::unique_name;
use tempfile::TempDir;

use crate::harness::{Way, three_ways};
use crate::support::{Order, Table, assert_says, order};

/// Writes these orders with a new application. Calls `meanwhile` after its start.
fn write<S>(way: Way, sink: S, ids: &[u64], meanwhile: impl Fn()) -> Result<Vec<RaisedDoubt>>
where
    S: EncodedSink<Order, ValueOnly>,
{
    let (directory, (pusher, source)) = (TempDir::new().unwrap(), channel::<Vec<u64>>());
    let builder = StreamingContext::builder(&unique_name("shop")).directory(directory.path().join("pond"));
    let context = way.apply(builder).batch_interval(milliseconds(50)).open(|graph| {
        graph.source("in", source).flat_map(|ids| ids).map(order).sink("out", sink);
        Ok(())
    });
    let running = context?.start()?;
    meanwhile();
    pusher.push_blocking(ids.to_vec())?;
    running.stop_gracefully().map(|()| running.doubts())
}

#[test]
fn doubt_seconds_as_timestamp() {
    let run = |way| {
        let table = Table::delta();
        let sink = DeltaSink::to(table.files()).column_type("id", ColumnType::Timestamp);
        let raised = write(way, sink, &[1_700_000_000, 1_700_000_001, 1_700_000_000_000], || ())?;
        Ok((raised, table.python("print(sorted(row['id'].year for row in read().to_pylist()))")))
    };
    assert_eq!(three_ways(Doubt::SECONDS_AS_TIMESTAMP, "out:id", 2, run).0, "[1970, 1970, 2023]");
}

#[test]
fn doubt_dropped_column() {
    let table = Table::iceberg();
    let Table::Iceberg { catalog, name } = &table else { unreachable!() };
    let sink = || IcebergSink::to(catalog, name).commit_interval(Duration::ZERO);
    let drop_column = || _ = table.python("table().update_schema().delete_column('shop').commit()");
    let columns = || table.python("print(*table().schema().column_names)");
    assert_eq!(write(Way::With, sink(), &[1], || ()).unwrap(), []);
    let before_the_start = |way| {
        drop_column();
        Ok((write(way, sink(), &[2], || ())?, columns()))
    };
    assert_eq!(three_ways(Doubt::DROPPED_COLUMN, "out:shop", 1, before_the_start).0, "id shop");

    assert_eq!(write(Way::Without, sink(), &[3], drop_column).unwrap()[0].count, 2);
    assert_says(write(Way::With, sink(), &[4], drop_column).unwrap_err(), "doubt dropped_column at `out:shop`");
    assert_eq!(columns(), "id");
}

#[test]
fn doubt_endless_snapshots() {
    let run = |way| {
        let table = Table::iceberg();
        let Table::Iceberg { catalog, name } = &table else { unreachable!() };
        table.python("create(); append_long_ago(7, 6, 0)");
        let raised = write(way, IcebergSink::to(catalog, name), &[3], || ())?;
        assert_eq!(table.ids(), [0, 1, 2, 3]);
        Ok((raised, table.python("print(min(one.sequence_number for one in table().snapshots()))")))
    };
    let shown = |way| {
        run(way).map(|(raised, oldest): (Vec<RaisedDoubt>, String)| {
            (raised.iter().any(|one| one.doubt == Doubt::ENDLESS_SNAPSHOTS), oldest)
        })
    };
    let results: Result<Vec<_>> = [Way::Without, Way::With].into_iter().map(shown).collect();
    assert_eq!(results.unwrap(), [(true, "1".into()), (false, "2".into())]);
}
