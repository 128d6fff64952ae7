"""What the tests ask of other programs. `DELTA` is the directory of a table, or `CATALOG` and `NAME` name one."""

import glob, json, os, time
import deltalake, pyarrow


def catalog():
    from pyiceberg.catalog.rest import RestCatalog

    return RestCatalog("test", uri=CATALOG)


def table():
    return deltalake.DeltaTable(DELTA) if DELTA else catalog().load_table(NAME)


def read(condition="true"):
    """Readers skip files by the statistics of the columns in the condition."""
    if not DELTA:
        return table().scan(condition).to_arrow()
    query = deltalake.QueryBuilder().register("t", table()).execute(f"select * from t where {condition}")
    return pyarrow.table(query.read_all())


def duck(condition="true"):
    import duckdb, duckdb_extension_delta

    duckdb.load_extension(glob.glob(duckdb_extension_delta.__path__[0] + "/extensions/*/delta.duckdb_extension")[0])
    return duckdb.sql(f"from delta_scan('{DELTA}') where {condition}").to_arrow_table()


def show(rows):
    def plain(value):
        return value.timestamp() if hasattr(value, "timestamp") else str(value)

    print(json.dumps(sorted(rows.to_pylist(), key=lambda row: row["id"]), default=plain))


def orders(reader=read):
    exists = glob.glob(DELTA + "/_delta_log/*.json") if DELTA else catalog().table_exists(NAME)
    for row in reader().to_pylist() if exists else []:
        print(row["id"], row["shop"])


def actions(kind):
    lines = [json.loads(line) for path in sorted(glob.glob(DELTA + "/_delta_log/*.json")) for line in open(path)]
    return [line[kind] for line in lines if kind in line]


def data_files():
    return glob.glob(DELTA + "/**/millpond-*.parquet", recursive=True)


def age(paths, days):
    for path in paths:
        os.utime(path, (time.time() - days * 86400,) * 2)


def append_long_ago(*days):
    """The catalog takes old snapshots only in one commit with a new one."""
    with table().transaction() as change:
        for id in range(len(days)):
            change.append(pyarrow.Table.from_pylist([{"id": id, "shop": f"shop-{id % 2}"}], table().schema().as_arrow()))
        for update, ago in zip((update for update in change._updates if update.action == "add-snapshot"), days):
            update.snapshot.__dict__["timestamp_ms"] -= ago * 86_400_000


def unused_manifests():
    t = table()
    used = [path for one in t.snapshots() for path in [one.manifest_list, *(m.manifest_path for m in one.manifests(t.io))]]
    stored = glob.glob(t.location().removeprefix("file:") + "/**/*.avro", recursive=True)
    return set(map(os.path.basename, stored)) ^ set(map(os.path.basename, used))


def create(id_type=pyarrow.int64(), properties={}, more=[]):
    schema = pyarrow.schema([pyarrow.field("id", id_type, nullable=False), ("shop", pyarrow.string()), *more])
    if DELTA:
        return deltalake.DeltaTable.create(DELTA, schema, configuration=properties)
    catalog().create_namespace_if_not_exists("shop")
    return catalog().create_table(NAME, schema, properties=properties)


def append(id):
    rows = pyarrow.Table.from_pylist([{"id": id, "shop": f"shop-{id % 2}"}], pyarrow.schema(
        table().schema().to_arrow() if DELTA else table().schema().as_arrow()))
    deltalake.write_deltalake(DELTA, rows, mode="append") if DELTA else table().append(rows)


def compact_as_int96():
    """Does what Spark's OPTIMIZE does by default."""
    import pyarrow.parquet

    t, path = table(), DELTA + "/part-0.parquet"
    pyarrow.parquet.write_table(pyarrow.parquet.read_table(t.file_uris()), path, use_deprecated_int96_timestamps=True, store_schema=False)
    commit = [{"remove": {"path": os.path.basename(uri), "deletionTimestamp": 2**41, "dataChange": False}} for uri in t.file_uris()]
    commit += [{"add": {"path": "part-0.parquet", "partitionValues": {}, "size": os.path.getsize(path), "modificationTime": 0, "dataChange": False}}]
    with open(f"{DELTA}/_delta_log/{t.version() + 1:020}.json", "x") as file:
        file.writelines(json.dumps(action) + "\n" for action in commit)


def check_partitions():
    """Computes the partition values of files with one row, and searches for each. Prints their number."""
    from pyarrow import parquet
    from pyiceberg.expressions import EqualTo, IsNull
    from pyiceberg.partitioning import partition_record_value

    t, count = table(), 0
    for task in t.scan().plan_files():
        [row] = parquet.read_table(task.file.file_path[7:]).to_pylist()
        for at, field in enumerate(t.spec().fields):
            source = t.schema().find_field(field.source_id)
            value, found = row[source.name], task.file.partition[at]
            expected = field.transform.transform(source.field_type)(partition_record_value(field, value, t.schema()))
            assert found == expected, (field, value, found, expected)
            scan = t.scan(IsNull(source.name) if value is None else EqualTo(source.name, value))
            assert task.file.file_path in [other.file.file_path for other in scan.plan_files()], (field, value)
            count += 1
    print(count)
