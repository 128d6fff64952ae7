"""The word count that `foreign_victim` of the chaos suite kills."""

import json
import os
import sys

import millpond as mp

setup = json.loads(os.environ["MILLPOND_VICTIM"])
app = mp.StreamingContext(
    setup["application"],
    directory=setup["directory"],
    batch_interval=setup["batch_ms"] / 1000,
    checkpoint_interval=setup["batch_ms"] * setup["checkpoint_every"] / 1000,
    threads=setup["threads"],
    partitions=setup["partitions"],
    log_segment_bytes=setup["log_segment_bytes"],
    retained_checkpoints=2,
)
source: mp.Source
sink: mp.Sink
if setup["brokers"]:
    source, sink = (
        mp.KafkaSource(setup["brokers"], setup["input"]),
        mp.KafkaSink(setup["brokers"], setup["output"], batch_header="batch"),
    )
else:
    source, sink = mp.FileSource(setup["input"], existing_files=True), mp.FileSink(setup["output"])
app.source("lines", source).flat_map(str.split).running_count("counts", key_type=str).sink("out", sink)
app.run(ready=lambda _: print("ready", file=sys.stderr, flush=True))
