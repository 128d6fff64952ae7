"""The `millpond` command, which is also `python -m millpond`."""

import signal
import sys

from millpond import _millpond


def main() -> None:
    # Python's own handler would wait for the end of the command.
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    # With `-m`, a folder `millpond` or a file `signal.py` in the working directory would be imported.
    again = f"import sys; sys.path[:] = {sys.path!a}; from millpond.__main__ import main; main()"
    sys.exit(_millpond.command([sys.executable, "-c", again], ["millpond", *sys.argv[1:]]))


if __name__ == "__main__":
    main()
