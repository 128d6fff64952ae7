"""Types into the shell on a pseudo-terminal. Arguments: the program, a directory, and a query that does not end."""

import os
import pty
import select
import sys
import tempfile

program, directory, endless = sys.argv[1:]
LIMIT_SECONDS = 120


def session(home, steps):
    """Types the keys of each step, and waits for its texts in order."""
    process, terminal = pty.fork()
    if process == 0:
        os.execve(program, [program, directory], {**os.environ, "HOME": home, "TERM": "xterm"})
    for keys, *texts in [("", "sql> "), *steps]:
        os.write(terminal, keys.encode())
        seen = b""
        for text in map(str.encode, texts):
            while text not in seen:
                assert select.select([terminal], [], [], LIMIT_SECONDS)[0], f"{text} is missing in {seen}"
                seen += os.read(terminal, 4096)
            seen = seen.split(text, 1)[1]
    os.write(terminal, b"\\q\r")
    assert os.waitpid(process, 0)[1] == 0


with tempfile.TemporaryDirectory() as home:
    answer = ("| APPLE", "sql> ")
    session(home, [
        ("\\d\r", "| counts", "sql> "),
        ("select wrong;\r", "error:", "sql> "),
        (endless + ";\r", "-- as of"),
        ("\x03", "was cancelled", "sql> "),
        ("selec\t uppe\t(key_1), updat\t\r", "...> "),
        ('from "last-\t;\r', *answer),
    ])
    # The up arrow passes the last command, and finds the query of the first session.
    session(home, [("\x1b[A\x1b[A\r", *answer)])
