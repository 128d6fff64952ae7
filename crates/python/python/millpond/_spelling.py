"""Rewrites the engine's messages, so that they name options and operators as Python spells them."""

import re

# Methods in Rust that are keyword arguments of the same name.
_FLAGS = "keep_records_in_log|read_uncommitted|start_at_latest"
_KEYWORDS = (
    "checkpoints|columns|consumers|cursor_topic|directory|follow_rewrites|followers|offsets_group|optional_columns|own_topic_replicas|"
    "partitioner|program_version|publication|root_certificate|skip_columns|slot|standbys|starting_offsets|statement_timeout|tasks|"
    "tokens|transaction_limit_bytes|transactional_id|upsert"
)
_CALL = r"(?<![\w.])\.?"
_TRANSLATIONS = [
    (r"\.try_map\w*", ""),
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
    (rf"{_CALL}({_KEYWORDS})\((?:\.\.)?([^()]*)\)", r"\1=\2"),
    (r"own_topic_setting\(\)", "own_topic_settings="),
    (r"\bCall (\w+=)", r"Set \1"),
    (r"\bcall (\w+=)", r"set \1"),
    (r"on the builder\b", "on the StreamingContext"),
    (r"i128 is not supported", "an int has more than 64 bits. Make it a Decimal"),
    (r"ObjectSink::text", "FileSink"),
    (r"make the column a local timestamp", 'make the column a "local_timestamp" in column_types'),
    (r"`(column_type|ColumnType)`", "`column_types`"),
    (r"`millpond (skip|accept) ", r"`python -m millpond \1 "),
    (r"for_each_rdd", "for_each_batch"),
    (r"update_touched_by_key", "update_active_by_key"),
    (r"stores .*? declared as ", "stores "),
    (r"wants .*? declared as ", "wants "),
]


def translated(message: str) -> str:
    for pattern, ours in _TRANSLATIONS:
        message = re.sub(pattern, ours, message)
    return message
