"""Rewrites the engine's messages, so that they name options and operators as Python spells them."""

import functools
import re

# Methods in Rust that are keyword arguments of the same name.
_FLAGS = "keep_records_in_log|read_uncommitted|start_at_latest"
_KEYWORDS = (
    "checkpoints|columns|consumers|cursor_topic|directory|follow_rewrites|followers|offsets_group|optional_columns|own_topic_replicas|"
    "partitioner|program_version|publication|root_certificate|skip_columns|slot|standbys|starting_offsets|statement_timeout|tasks|"
    "tokens|transaction_limit_bytes|transactional_id|upsert"
)
_START = r"(?<![\w./-])"
_CALL = rf"{_START}\.?"
_TEXT = r""""(?:[^"\\\n]|\\.)*"|(?<!\w)'(?:[^'\\\n]|\\.)*'(?!\w)"""
_NAME = r"`[^`\n]*`"
# The engine appends these to the name of a stream.
_IN_NAMES = [
    (r"\.try_map(?:_chunks|_partitions|_batch)?(?![\w/-])", ""),
    (r"\.for_each_rdd(?![\w/-])", ".for_each_batch"),
]
_TRANSLATIONS = [
    (r"(on_\w+)\(DataLoss::Skip\)", r'\1="skip"'),
    (r"(on_\w+)\(DataLoss::Stop\)", r'\1="stop"'),
    (r"\.state_backend\(StateBackend::Memory\)", 'state_backend="memory"'),
    (r"\.state_backend\(StateBackend::RocksDb\)", 'state_backend="rocksdb"'),
    (r"Read such records with split_malformed\(\), or replace", "Correct the producer, or replace"),
    (r"Correct the decoder, skip .*?\(`split_malformed`\)", "To drop such records, pass skip_malformed=True to the source"),
    (r"\.through\(KafkaTopic::on(\(.*?\))\)", r"through=KafkaTopic\1"),
    (r"\.(through|cluster)\(\.\.\)", r"\1="),
    (rf"{_CALL}only\(([^.()]+)\.\.([^.()]+)\)", r"only=range(\1, \2)"),
    (rf"{_CALL}({_FLAGS})\(\)", r"\1=True"),
    (rf"{_CALL}({_KEYWORDS})\(true\)", r"\1=True"),
    (rf"{_CALL}({_KEYWORDS})\(false\)", r"\1=False"),
    (rf"{_START}\.({_KEYWORDS})\((?:\.\.)?({_TEXT}|[^()]*)\)", r"\1=\2"),
    # With a name in the brackets, it is a table or a function of SQL.
    (rf"{_START}({_KEYWORDS})\((?![A-Za-z_])(?:\.\.)?([^()]*)\)", r"\1=\2"),
    (r"own_topic_setting\(\)", "own_topic_settings="),
    (r"\bCall (\w+=)", r"Set \1"),
    (r"\bcall (\w+=)", r"set \1"),
    (r"on the builder\b", "on the StreamingContext"),
    (r"i128 is not supported", "an int has more than 64 bits. Make it a Decimal"),
    (r"ObjectSink::text", "FileSink"),
    (r"make the column a local timestamp", 'make the column a "local_timestamp" in column_types'),
    (r"(?<=its )`column_type`|`column_type`(?= names)|(?<=see )`ColumnType`", "`column_types`"),
    (r"`millpond (skip|accept) ", r"`python -m millpond \1 "),
    (rf"{_START}for_each_rdd(?![\w/-])", "for_each_batch"),
    (rf"{_START}update_touched_by_key(?![\w/-])", "update_active_by_key"),
    (rf"{_START}stores .*? declared as ", "stores "),
    (rf"{_START}wants .*? declared as ", "wants "),
]


def _replaced(ours: str, found: re.Match[str]) -> str:
    return found["quoted"] or found.expand(ours)


def translated(message: str) -> str:
    """Leaves quoted names and texts as they are, because they are the user's."""
    for translations, quoted in (_IN_NAMES, _TEXT), (_TRANSLATIONS, f"{_TEXT}|{_NAME}"):
        for pattern, ours in translations:
            message = re.sub(f"{pattern}|(?P<quoted>{quoted})", functools.partial(_replaced, ours), message)
    return message
