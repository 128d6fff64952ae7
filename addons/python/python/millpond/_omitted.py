"""Follows Debezium's placeholders through a pipeline. They stand for large values that an update has not changed."""


class Route:
    """The way of the changes of one source."""

    def __init__(self) -> None:
        self.is_direct = True
        """Whether tables get them before any function or output does."""

    def check_output(self, _: object) -> bool:
        return True
