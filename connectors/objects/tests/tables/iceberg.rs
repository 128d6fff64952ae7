//! What only Iceberg has: a catalog, and manifests.

use millpond::ErrorKind;
use millpond::prelude::*;
use millpond::sink::EncodedSink;
use millpond_chaos::{IcebergCatalog, Link, S3Server};
use serde_json::json;

use crate::columns::shown;
use crate::support::{Machine, Table, assert_says, order, sink};

#[test]
fn an_iceberg_table_with_an_unsupported_feature_is_refused_by_name() {
    for (create, name) in [
        ("create(properties={'format-version': '1'})", "format version 1"),
        ("create(properties={'write.data.path': 'file:///elsewhere'})", "`write.data.path` outside of its location"),
    ] {
        let table = Table::iceberg();
        table.python(create);
        assert_says(Machine::new().refusal(sink!(table)), name);
    }
}

#[test]
fn manifests_are_merged_and_deleted_rows_stay_deleted() {
    let (table, machine) = (Table::iceberg(), Machine::new());
    let mut started = machine.start(sink!(table, property("commit.manifest.min-count-to-merge", "3"))).unwrap();
    started.commit_each(0..4);
    let entries = "t = table(); [manifest] = t.current_snapshot().manifests(t.io)
print(sorted((e.sequence_number, int(e.status)) for e in manifest.fetch_manifest_entry(t.io)))
print(t.current_snapshot().summary['total-records'], len(list(t.scan('id = 2').plan_files())))";
    assert_eq!(table.python(entries), "[(2, 0), (3, 0), (4, 0), (5, 1)]\n4 1");
    table.python("table().delete('id = 2')");
    started.commit_each(4..8);
    assert_eq!(table.ids(), [0, 1, 3, 4, 5, 6, 7]);
}

#[test]
fn lost_requests_lost_answers_and_expired_tokens_double_nothing_on_s3() {
    let (table, machine, s3) = (Table::iceberg(), Machine::new(), S3Server::shared());
    let (Table::Iceberg { name, .. }, bucket) = (&table, s3.create_bucket().unwrap()) else { unreachable!() };
    table.python(&format!(
        "s = create().schema(); catalog().drop_table(NAME); catalog().create_table(NAME, s, 's3://{bucket}/t')"
    ));
    let link = Link::to(IcebergCatalog::shared().port()).unwrap();
    let url = format!("http://127.0.0.1:{}", link.port());
    let sink = IcebergSink::to(&url, name).oauth(&format!("{url}/v1/oauth/tokens"), "me", "secret", "catalog");
    let sink = s3.settings().into_iter().fold(sink, |sink, (key, value)| sink.storage_setting(key, value));
    let mut started = machine.start(sink.commit_interval(Duration::ZERO).into_parts()).unwrap();
    for (id, lose) in [(0, Link::lose_answer as fn(&Link, &[u8])), (2, Link::lose_message)] {
        lose(&link, b"add-snapshot");
        // The thread that ships can have tried, and failed, before the commit asks it.
        let outcome = started.commit(&[order(id)]).map_err(|error| error.kind());
        assert!(link.has_lost() && matches!(outcome, Ok(()) | Err(ErrorKind::Retry)), "{outcome:?}");
        started.commit_each(id + 1..id + 2);
    }
    link.answer(
        b"Bearer client-credentials-token",
        "HTTP/1.1 401 Expired\r\nconnection: close\r\ncontent-length: 0\r\n\r\n",
    );
    started.commit_each(4..5);
    assert!(link.has_lost());
    link.answer(
        b"GET /v1/namespaces/shop/tables/",
        "HTTP/1.1 404 No route\r\nconnection: close\r\ncontent-length: 0\r\n\r\n",
    );
    let outcome = started.commit(&[order(5)]).map_err(|error| error.kind());
    assert!(link.has_lost() && matches!(outcome, Ok(()) | Err(ErrorKind::Retry)), "{outcome:?}");
    started.commit(&[]).unwrap();
    let [endpoint, _, region, user, secret] = s3.settings().map(|(_, value)| value);
    let read = format!(
        "t = table(); t.io = type(t.io)({{'s3.endpoint': '{endpoint}', 's3.region': '{region}', 's3.access-key-id': '{user}', \
         's3.secret-access-key': '{secret}'}}); print(sorted(t.scan().to_arrow()['id'].to_pylist()))"
    );
    assert_eq!(table.python(&read), "[0, 1, 2, 3, 4, 5]");
    assert_eq!(s3.list(&bucket, "t/data/").unwrap().len(), 6, "a second attempt uses the files of the first");
}

#[test]
fn a_wrong_catalog_and_a_damaged_manifest_list_are_errors() {
    let url = IcebergCatalog::shared().url();
    for (url, name, says) in [
        (url.clone(), "orders", "with its namespace"),
        (url.replace("http", "https"), "shop.orders", "the catalog does not answer"),
        (format!("{url}/wrong"), "shop.orders", "the catalog refuses to send its settings"),
        ("no url".into(), "shop.orders", "is malformed"),
    ] {
        assert_says(Machine::new().refusal(IcebergSink::to(url, name).into_parts()), says);
    }
    let (table, machine) = (Table::iceberg(), Machine::new());
    machine.start(sink!(table)).unwrap().commit_each(0..1);
    table.python("path = table().current_snapshot().manifest_list[7:]; os.truncate(path, os.path.getsize(path) - 20)");
    assert_says(machine.refusal(sink!(table)), "millpond.avro is damaged");
}

#[test]
fn files_go_to_the_folders_that_the_table_names() {
    let (table, machine) = (Table::iceberg(), Machine::new());
    let mut started = machine.start(sink!(table)).unwrap();
    for (id, folder) in [(0, "data"), (1, "other/")] {
        table.python(&format!(
            "t = table(); paths = dict.fromkeys(['write.data.path', 'write.metadata.path'], t.location() + '/{folder}')
t.transaction().set_properties(paths).commit_transaction()"
        ));
        started.commit_each(id..id + 1);
    }
    let folders = "print(*sorted(task.file.file_path.split('/')[-2] for task in table().scan().plan_files()))";
    assert_eq!((table.python(folders), table.ids()), ("data other".into(), vec![0, 1]));
}

#[test]
fn a_renamed_column_keeps_getting_its_field_also_after_a_restart() {
    let (table, machine) = (Table::iceberg(), Machine::new());
    let start = || machine.start(sink!(table, columns(["lines"]), partition_by(["truncate(6, shop)"]))).unwrap();
    let mut started = start();
    table.python("table().update_schema().rename_column('shop', 'store').rename_column('lines.id', 'ID').commit()");
    started.commit(&[(order(0), vec![order(0)])]).unwrap();
    drop(started);
    start().commit(&[(order(1), vec![order(1)])]).unwrap();
    let row = |id| json!({"id": id, "store": order(id).shop, "lines": [{"ID": id, "shop": order(id).shop}]});
    assert_eq!(shown(&table, "read()"), json!([row(0), row(1)]));
}

#[test]
fn the_catalog_can_name_another_address_and_separator() {
    let [front, back] = [(); 2].map(|()| Link::to(IcebergCatalog::shared().port()).unwrap());
    let url = |link: &Link| format!("http://127.0.0.1:{}", link.port());
    let body = json!({"overrides": {"uri": url(&back), "namespace-separator": "%2E"}}).to_string();
    front.answer(
        b"/v1/config",
        format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len()),
    );
    back.answer(
        b"namespaces/eu%2Eshop/tables/orders",
        "HTTP/1.1 403 No\r\nconnection: close\r\ncontent-length: 7\r\n\r\narrived",
    );
    assert_says(Machine::new().refusal(IcebergSink::to(url(&front), "eu.shop.orders").into_parts()), "arrived");
}

#[test]
fn expired_snapshots_go_with_the_files_that_only_they_need() {
    let (table, machine) = (Table::iceberg(), Machine::new());
    table.python(
        "create(properties={'history.expire.max-snapshot-age-ms': '1', 'history.expire.min-snapshots-to-keep': '2', \
         'commit.manifest.min-count-to-merge': '3'})",
    );
    let mut started = machine.start(sink!(table)).unwrap();
    for id in 0..8 {
        started.commit_each(id..id + 1);
        table.wait_for(&format!("len(read()) > {id}"));
    }
    assert_eq!(table.ids(), Vec::from_iter(0..8));
    assert_eq!(
        table.python(
            "print([len(table().scan(snapshot_id=one.snapshot_id).to_arrow()) for one in table().snapshots()])"
        ),
        "[6, 7, 8]"
    );
    table.wait_for("not unused_manifests()");
}

#[test]
fn a_dropped_column_comes_back_only_if_the_start_accepts_the_change() {
    let (table, disk) = (Table::iceberg(), tempfile::TempDir::new().unwrap());
    let Table::Iceberg { catalog, name } = &table else { unreachable!() };
    let drop_column = || _ = table.python("table().update_schema().delete_column('shop').commit()");
    let columns = || table.python("print(*table().schema().column_names)");
    let run = |accepts: bool, meanwhile: &dyn Fn()| {
        let builder = StreamingContext::builder("shop").directory(disk.path()).batch_interval(milliseconds(50));
        let (pusher, source) = millpond::source::channel::<u64>();
        let context = if accepts { builder.accept_changed_program() } else { builder }.open(|graph| {
            let sink = IcebergSink::to(catalog, name).commit_interval(Duration::ZERO);
            graph.source("in", source).map(crate::support::order).sink("out", sink);
            Ok(())
        });
        let running = context?.start()?;
        meanwhile();
        pusher.push_blocking(1)?;
        running.stop_gracefully()
    };
    run(false, &|| ()).unwrap();
    drop_column();
    assert_says(run(false, &|| ()).unwrap_err(), "column `shop` was dropped");
    assert_eq!(columns(), "id");
    run(true, &|| ()).unwrap();
    assert_eq!(columns(), "id shop");
    assert_says(run(true, &drop_column).unwrap_err(), "column `shop` was dropped");
    assert_eq!(columns(), "id");
}

#[test]
fn snapshots_expire_after_five_days_by_default() {
    let table = Table::iceberg();
    table.python("create(); append_long_ago(7, 6, 0)");
    Machine::new().start(sink!(table)).unwrap().commit_each(3..4);
    assert_eq!(table.ids(), [0, 1, 2, 3]);
    assert_eq!(table.python("print(min(one.sequence_number for one in table().snapshots()))"), "2");
}
