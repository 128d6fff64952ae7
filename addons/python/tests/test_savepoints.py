"""A savepoint is complete only when the output before it has left the local disk."""

import signal
import subprocess

from conftest import BUILT, put

PROGRAM = """
import os, sys
import millpond as mp

app = mp.StreamingContext("copy", directory="copy.pond", batch_interval=0.1, checkpoint_interval=0.1)
lines = app.source("in", mp.FileSource("in")).running_count("counts").map(lambda count: count[0])
lines.sink("out", mp.FileSink(f"file://{os.getcwd()}/bucket", object_interval=int(sys.argv[1])))
app.run()
"""


def test_a_savepoint_waits_for_the_upload_and_is_refused_if_none_can_come(start, tmp_path):
    def millpond(*arguments):
        return subprocess.run([BUILT / "millpond", *arguments], cwd=tmp_path, capture_output=True, text=True)

    def uploaded():
        return "".join(path.read_text() for path in tmp_path.glob("bucket/batches-*"))

    (tmp_path / "copy_lines.py").write_text(PROGRAM)
    put(tmp_path / "in", "first", "rain\n")
    program = start(tmp_path / "copy_lines.py", "3600")
    program.until("a checkpoint", lambda: "rain" in millpond("state", "copy.pond", "counts").stdout)
    program.end(signal.SIGKILL)
    refused = millpond("savepoint", "copy.pond", "saved")
    assert refused.returncode == 1 and "`out`" in refused.stderr and "Start the application" in refused.stderr
    assert uploaded() == "" and list((tmp_path / "saved").iterdir()) == []

    put(tmp_path / "in", "second", "sun\n")
    program = start(tmp_path / "copy_lines.py", "5")
    program.until("a checkpoint", lambda: "sun" in millpond("state", "copy.pond", "counts").stdout)
    assert millpond("savepoint", "copy.pond", "saved").returncode == 0
    assert sorted(uploaded().split()) == ["rain", "sun"]
