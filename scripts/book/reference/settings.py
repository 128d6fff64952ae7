"""The settings of Rust with their doc comments. A setting is a public method that takes `self` and returns `Self`."""

import re
from collections.abc import Iterator
from pathlib import Path

# The folder of each crate, with the types that have settings.
TYPES = {
    "crates/engine": "Builder Watermarks Calls BatchBuilder",
    "crates/millpond": "Cluster",
    "connectors/kafka": "KafkaConnection KafkaSource KafkaSink",
    "connectors/schemas": "SchemaRegistry",
    "connectors/postgres": "PostgresSink PostgresSource",
    "connectors/files": "FileSource FileSink Csv",
    "connectors/objects": "ObjectSink ObjectFiles TableSink",
    "connectors/receivers": "HttpSource MqttSource FlumeSource KinesisSource",
    "crates/connector": "ChannelSource ReceiverSource PartitionedSource",
}
METHOD = re.compile(r"((?:^    ///.*\n)+)(?:^    #\[.*\n)*^    pub (?:const )?fn (\w+)([^{]*)\{", re.MULTILINE)
SETTING = re.compile(r"(?:<.*>)?\( ?(?:mut )?self,?(.*)\) -> Self(?: where .*)?")


def prose(comment: str) -> str:
    """Returns a doc comment without its examples, its sections and the targets of its links."""
    text = re.sub(r"(?m)^    /// ?", "", comment)
    text = re.sub(r"(?ms)^```.*?^```\n*", "", text).partition("\n# ")[0]
    return re.sub(r"\[([^\]]+)\]\([^)]*\)|\[(`[^\]]+`)\]", r"\1\2", text).strip()


def settings(source: str, wanted: str) -> Iterator[str]:
    """The methods of extension traits are for add-ons, and are left out."""
    for block in re.findall(rf"(?ms)(?<!\)\]\n)^impl(?:<[^{{]*>)? {wanted}\b.*?^}}", source):
        for comment, name, rest in METHOD.findall(block):
            if found := SETTING.fullmatch(" ".join(rest.split())):
                yield f"**`{name}({found[1].strip(' ,')})`**: {prose(comment)}"


def page(root: Path) -> Iterator[str]:
    for folder, names in TYPES.items():
        sources = [path.read_text() for path in sorted((root / folder / "src").rglob("*.rs"))]
        for name in names.split():
            if not (found := [setting for source in sources for setting in settings(source, name)]):
                raise LookupError(f"{folder} has no settings of {name}")
            yield from (f"## {name}", *sorted(found))
