"""Compares the connectors of both languages: Rust's by their sources, and Python's by their signatures."""

import inspect
import re
from collections import defaultdict

import millpond as mp
import pytest
from conftest import PACKAGE, ROOT
from millpond.errors import _without_steps

CRATES = [
    *(f"connectors/{name}" for name in ("kafka", "files", "objects", "postgres", "receivers", "schemas")),
    "crates/connector",
    "crates/millpond",
]
IN_OTHER_CLASSES = {
    "ChannelSource": [mp.Channel],
    "Csv": [mp.FileSource],
    "ObjectFiles": [mp.FileSource],
    "ObjectSink": [mp.FileSink, mp.ParquetSink],
    "QueueSource": [mp.Queue],
    "SchemaFormat": [mp.SchemaRegistry.format],
    "SchemaDecoder": [mp.KafkaSource],
    "ReceiverSource": [mp.SocketSource],
    "TableSink": [mp.DeltaSink, mp.IcebergSink],
}
# A name without a type applies to all types.
SPELLED = {
    "setting": "settings",
    "header": "headers",
    "ChannelSource.order_by": "order_by_key",
    "Cluster.checkpoints_in": "checkpoint_settings",
    "FileSource.csv": "format",
    "FileSource.csv_with": "format",
    "KafkaConnection.own_topic_setting": "own_topic_settings",
    "KafkaConnection.oidc": "settings",
    "KafkaConnection.msk_iam": "settings",
    "KafkaSink.more_topics": "topic",
    "KafkaSink.json": "format",
    "KafkaSink.keyed_json": "format",
    "KafkaSink.records": "key_format",
    "KafkaSink.values": "value_format",
    "column_type": "column_types",
    "TableSink.columns": "row_type",
    "schema": "row_type",
    "TableSink.property": "properties",
    "TableSink.storage_setting": "settings",
}
EXCEPTIONS = {
    "the type in source() chooses the decoder": "utf8 json raw PostgresSource.changes PostgresSource.all_changes",
    "a decoder of your own is a map after a source of bytes": "decode with_decoder",
    "stored values describe themselves, so no former type is needed to read them": "convert_from ChannelSource.skip_malformed",
    "it is an argument of mirror()": "KafkaSink.shared PostgresSink.shared TableSink.shared",
    "it returns a data set, which Python lacks": "KafkaSource.ranges",
    "it is for crates that build a connector on this type": "ReceiverSource.identity",
    "a Queue always replays; repartition and transform do the rest": "QueueSource.replayable QueueSource.partitions QueueSource.default",
    "the wheel leaves out the connectors for Hadoop, Flume and HDFS": "FlumeSource",
}


def rust_files(*directories):
    for file in (file for directory in directories for file in directory.rglob("*.rs")):
        if not re.search("tests|testing|simulation", str(file.relative_to(ROOT))):
            yield re.sub(r"(?m)^\s*//.*\n", "", file.read_text().partition("#[cfg(test)]\nmod tests {")[0])


def rust_options():
    """Returns the documented methods that consume a connector, by its type."""
    options = defaultdict(set)
    for text in rust_files(*(ROOT / crate / "src" for crate in CRATES)):
        # The methods of `extend` are no options.
        text = re.sub(r"(?ms)^#\[easy_ext.*?^\}", "", text)
        for name, body in re.findall(r"(?ms)^impl(?:<[^\n]*?>)? (?:\w+::)*(\w+)(?:<[^\n]*>)?(?: \{|\nwhere)\n(.*?)^\}", text):
            if re.search("(Source|Sink|Cluster|Connection|Topic|Registry)$", name) or name in IN_OTHER_CLASSES:
                options[name].update(re.findall(r"pub fn (\w+)(?:<.*>)?\(\s*(?:mut )?self\b", body))
    return options


def keywords(function):
    names = set(inspect.signature(function).parameters)
    shared = {"intake": mp.Intake, "options": mp.TableOptions}
    return {one for name in names for one in (shared[name].__annotations__ if name in shared else [name])}


def test_python_has_each_option_of_rust_or_a_reason():
    excepted = {name for names in EXCEPTIONS.values() for name in names.split()}
    options, missing, used = rust_options(), [], set()
    assert len(options) >= 20 and sum(map(len, options.values())) >= 150
    for name, methods in options.items():
        classes = IN_OTHER_CLASSES.get(name) or filter(None, [getattr(mp, name, None)])
        ours = {one for cls in classes for one in [*keywords(cls), *dir(cls)]}
        for method in methods - ours:
            entry = next((key for key in (f"{name}.{method}", name, method) if SPELLED.get(key) in ours or key in excepted), None)
            used.add(entry) if entry else missing.append(f"{name}.{method}")
    assert sorted(missing) == []
    assert used == {*SPELLED, *excepted}, "remove the entries that are no longer needed"


def test_the_native_module_sets_each_option_that_python_takes():
    native, exempt = "".join(rust_files(PACKAGE / "src")), {*SPELLED, *" ".join(EXCEPTIONS.values()).split()}
    native = re.sub("DeltaSink|IcebergSink", "TableSink", native).replace("SocketSource", "ReceiverSource")
    options = [(name, method) for name, methods in rust_options().items() for method in methods]
    unset = {
        f"{name}.{method}"
        for name, method in options
        if not {name, method} & exempt and not re.search(rf"{name}::{method}\b|\.{method}\(", native)
    }
    # Python's own decoder makes the keys and the whole records.
    assert unset - exempt <= {"KafkaSource.co_partitioned", "KafkaSource.records"}


def test_messages_name_options_as_python_spells_them():
    classes = [cls for cls in vars(mp).values() if inspect.isclass(cls) and issubclass(cls, mp.Source | mp.Sink | mp.Cluster)]
    options = set().union(*map(keywords, classes)) & set().union(*rust_options().values())
    # Messages mean the method of state, which Python has too, and not the schema of a PostgresSource.
    options.remove("schema")
    call, found = re.compile(rf"(?<![\w.])\.?({'|'.join(options)})\(|(DataLoss|ColumnType|FieldType|Source|Sink)::"), []
    for text in rust_files(*(ROOT / crate / "src" for crate in [*CRATES, "crates/engine"])):
        for literal in re.findall(r'(?s)"((?:[^"\\]|\\.)*)"', re.sub(r"(?s)'\\?\"'|#\[diagnostic.*?\)\]", "", text)):
            message = re.sub(r"\\\n\s*", "", literal).replace("{only:?}", "0..1").replace("{setting}", "on_data_loss")
            found += (
                [message]
                if " " in message and "\n" not in message and "in Python" not in message and call.search(message)
                else []
            )
    assert call.search("set .upsert(..)") and found == []


@pytest.mark.parametrize(
    "text",
    [
        "operator `for_each_rdd` and `my.try_mapping` and `column_type`",
        r'the key "a \" slot(7) on the builder in.try_map"',
        "the task's value 'call x=1'",
        "table tasks(id) in /data/for_each_rdd/slot(1)",
    ],
)
def test_names_and_texts_of_the_user_are_not_translated(text):
    assert _without_steps(f"{text}: `in.try_map`") == f"{text}: `in`"
