"""Checks that a program that uses clap accepts the commands, arguments and flags of each release. Hidden aliases count.

usage: python3 command_line.py PROGRAM
"""

import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from lists import released


def ask(program: Path, words: list[str]) -> subprocess.CompletedProcess[str]:
    """The program parses the words before `-h`, and then does nothing but print its help."""
    return subprocess.run([program, *words, "-h"], stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=120)


def arguments_in(text: str) -> list[str]:
    """Returns the positional arguments and the required flags that a help names."""
    return re.findall(r" (?!\[OPTIONS\])([-<\[]\S+)", re.findall("Usage: .*", text)[0])


def offered(program: Path, command: list[str]) -> Iterator[str]:
    """Yields a line with the arguments of each command, and one for each flag."""
    text, start = ask(program, command).stdout, [program.name, *command]
    yield " ".join(start + arguments_in(text))
    for short, long, value, rest in re.findall(r"^ +(?:(-\w), )?(--[\w-]+)( <\S+>)?(.*)", text, re.MULTILINE):
        if long != "--help":
            notes = re.findall(r"\[(?:default|env): [^\s\]]+\]", rest)
            yield from (" ".join([*start, flag + value, *notes]) for flag in (short, long) if flag)
    for name in re.findall(r"^  (\S+)", text.partition("Commands:\n")[2].partition("\n\n")[0], re.MULTILINE):
        if name != "help":
            yield from offered(program, [*command, name])


def works(program: Path, line: str) -> bool:
    names = re.split(r" [-<\[]", line)[0].split()
    command, words = names[1:], line.split()[len(names) :]
    shown = ask(program, command)
    if shown.returncode != 0:
        return False
    if not words or not words[0].startswith("-"):
        now = arguments_in(shown.stdout)
        are_kept = len(now) >= len(words) and all(new in (old, f"[{old[1:-1]}]") for old, new in zip(words, now, strict=False))
        return are_kept and all(new.startswith("[") for new in now[len(words) :])
    answer = ask(program, [*command, words[0] + ("=1" if " <" in line else "")])
    is_known = answer.returncode == 0 or "invalid value '1'" in answer.stderr
    return is_known and all(note in shown.stdout for note in re.findall(r"\[\w+: \S+\]", line))


def broken(program: Path) -> list[str]:
    """Returns the released lines that no longer work."""
    return [line for line in released(program.name, offered(program, [])) if not works(program, line)]


if __name__ == "__main__" and (lines := broken(Path(sys.argv[1]))):
    sys.exit("\n".join(["These were released, and no longer work. Keep them, for example as hidden aliases:", *lines]))
