"""The help of each subcommand of `millpond`."""

import re
import subprocess
from collections.abc import Iterator


def page(millpond: str) -> Iterator[str]:
    def help_of(*command: str) -> str:
        lines = subprocess.check_output([millpond, *command, "--help"], text=True).splitlines()
        return "\n".join(line.rstrip() for line in lines)

    for command in re.findall(r"^  (?!help )(\w[\w-]*) ", help_of().partition("Commands:")[2], re.MULTILINE):
        purpose, _, usage = help_of(command).partition("\n\nUsage:")
        usage = re.sub(r"(\n\nOptions:(?=\n  -h,))?\n+  -h, --help\s+Print help.*", "", usage)
        yield from (f"## {command}", purpose.removesuffix(".") + ".", f"```text\nUsage:{usage}\n```")
