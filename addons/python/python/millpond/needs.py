"""What `StreamingContext.check` returns."""

from typing import NamedTuple


class Need(NamedTuple):
    """A topic or a right, with the shell command that provides it. `is_met` is None if the broker does not tell."""

    what: str
    command: str
    is_met: bool | None


class Needs:
    """`all` needs of an application, and those that are `missing`. It prints as a shell script."""

    def __init__(self, needs: list[Need], script: str) -> None:
        self.all, self._script = needs, script
        self.missing = [need for need in needs if need.is_met is False]

    def __repr__(self) -> str:
        return self._script
