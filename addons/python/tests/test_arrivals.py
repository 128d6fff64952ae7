"""Files that real tools write, rotate and move, while the pipeline runs and after it was killed."""

import os
import signal
import subprocess

import pytest
from conftest import lines_in

PROGRAM = """
import sys
import millpond as mp
app = mp.StreamingContext("copy", directory="pond", batch_interval=0.05)
app.source("lines", mp.FileSource(sys.argv[1], existing_files=True)).sink("out", mp.FileSink("out"))
app.run(ready=lambda _: print("ready", flush=True))
"""
ROTATE = 'printf "$PWD/app.log {{\\nrotate 9\\n{}\\n}}\\n" > .conf; chmod 644 .conf; logrotate -f -s .state .conf'
# Each tool works in a directory of its own. `day` prints the new lines of the day, and `days` all so far.
TOOLS = {
    "redirect": "day > $DAY.log",
    "append": "day >> app.log",
    "half_lines": "(day | head -c -3; sleep 0.2; day | tail -c 3) >> app.log",
    "cp": "day > .new; touch -d yesterday .new; cp -p .new $DAY.log",
    "rsync": "days > .new; rsync -t .new app.log",
    "rsync_in_place": "days > .new; rsync --inplace .new app.log",
    "part": "day > .new; mv .new part.log; sleep 0.1; mv part.log $DAY.log",
    "done": "for old in *.log; do [ ! -e $old ] || mv $old $old.done.log; done; day > $DAY.log",
    "links": "day > $DAY.log; ln $DAY.log hard$DAY.log; ln -sf $DAY.log current.log; touch *",
    "odd_names": "day > \"$(printf 'caf\\351 [1]*\\n-')$DAY.log\"",
    "create": "day >> app.log; " + ROTATE.format("create"),
    "compress": "day >> app.log; " + ROTATE.format("create\\ncompress"),
    "delaycompress": "day >> app.log; " + ROTATE.format("create\\ncompress\\ndelaycompress"),
    "copytruncate": "day >> app.log; " + ROTATE.format("copytruncate\\ncompress"),
}
DAYS = 'day() { seq -f "$TOOL ${1:-$DAY} %g" 100; }; days() { for n in $(seq $DAY); do day $n; done; }; '


@pytest.mark.parametrize("pattern", ["in/*", "in/*/*.log"])
def test_each_line_arrives_once_whichever_tool_brings_it(start, tmp_path, pattern):
    expected = []

    def work(day):
        for tool, line in TOOLS.items():
            environment = {"PATH": os.environ["PATH"] + ":/usr/sbin", "TOOL": tool, "DAY": str(day)}
            subprocess.run(["bash", "-ec", DAYS + line], cwd=tmp_path / "in" / tool, env=environment, check=True)
            expected.extend(f"{tool} {day} {n + 1}" for n in range(100))

    def catch_up(program):
        expected.append(f"mark {len(expected)}")
        (tmp_path / f"in/append/mark{len(expected)}.log").write_text(expected[-1] + "\n")
        program.until("all lines", lambda: set(expected) <= set(lines_in(tmp_path / "out")))
        assert sorted(lines_in(tmp_path / "out")) == sorted(expected), program.said()

    for tool in TOOLS:
        (tmp_path / "in" / tool).mkdir(0o755, parents=True)
        (tmp_path / "in" / tool / "app.log").touch()
    program = start(PROGRAM, pattern)
    catch_up(program)
    for day in 1, 2:
        work(day)
        catch_up(program)
    program.end(signal.SIGKILL)
    work(3)
    work(4)
    program = start(PROGRAM, pattern)
    catch_up(program)
    program.end(signal.SIGKILL)
    subprocess.run("mv in old && cp -a old in", shell=True, cwd=tmp_path, check=True)
    catch_up(start(PROGRAM, pattern))
