"""`Entity`: a value and any number of collections for each key, in one operator with several inputs, timers and results."""

from __future__ import annotations

import typing
from collections.abc import Callable, Mapping
from datetime import datetime
from typing import TYPE_CHECKING, Any, Self, overload

from millpond import _millpond, _states, _types
from millpond._collecting import KINDS, first_checks
from millpond._functions import add_migration, checked, copies_of
from millpond._plan import Node, Plan
from millpond._types import Duration, epoch_ms, milliseconds
from millpond.collections import Collection
from millpond.streams import DStream

if TYPE_CHECKING:
    from millpond.tables import Lookup


class Entity:
    """The base of a class whose annotations say what `StreamingContext.entities` keeps for each key.

    The first is the value, which is stored as a whole after each call. A new key begins with a copy of its default, or with None.
    Each further one is a `Map`, a `SortedMap` or a `List`, and is stored under its name.
    """

    def __setattr__(self, name: str, value: object) -> None:
        if name not in vars(self) or isinstance(vars(self)[name], Collection):
            raise AttributeError(
                f"{type(self).__name__}.{name} cannot be assigned, because only the first field is a value. "
                "Put it into that, or change the collection in place"
            )
        vars(self)[name] = value


class Layout[E: Entity]:
    """The fields of a class of entities."""

    def __init__(self, cls: type[E]) -> None:
        if not (isinstance(cls, type) and issubclass(cls, Entity)):
            raise TypeError(f"entities needs a name and a subclass of millpond.Entity, but it got {cls!r}")
        names = [name for base in reversed(cls.__mro__) for name in _types.annotations(base)]
        hints = _types.hints(cls)
        kinds = {name: typing.get_origin(hints.get(name)) or hints.get(name) for name in names}
        if [kind in KINDS.values() for kind in kinds.values()] != [False] + [True] * (len(kinds) - 1):
            raise TypeError(
                f"the first field of {cls.__name__} must be its value, and each further one a millpond.Map, SortedMap or List. "
                f"It has {list(kinds)}. Put several values into one dataclass"
            )
        self.cls, self.value = cls, names[0]
        self.collections: dict[str, Any] = {name: kind for name, kind in kinds.items() if name != self.value}
        self.state_type = _states.declared_type(hints.get(self.value))
        self.first = copies_of(getattr(cls, self.value, None))

    def assemble(self, lent: _millpond.Lent, value: object, time_ms: int, is_first_check: Callable[[str], bool]) -> E:
        entity = object.__new__(self.cls)
        fields = vars(entity)
        fields[self.value] = value
        for part, (name, kind) in enumerate(self.collections.items(), 1):
            fields[name] = kind(lent, time_ms, lambda name=name: is_first_check(name), part)
        return entity

    def store(self, entity: E) -> object:
        """Stores the entries that were changed in place, and returns the value."""
        for name in self.collections:
            vars(entity)[name]._store()
        return vars(entity)[self.value]


class EntityCall[K]:
    """One call for the entity of a key."""

    def __init__(self, lent: _millpond.Lent, key: K, occasion: tuple[int, int | None, bool], types: list[Any]) -> None:
        self._ask, self._types = lent.ask, types
        self.key = key
        """The key of the entity."""
        self.time_ms = occasion[0]
        """The time of the batch, in milliseconds since 1970."""
        self.timer_ms = occasion[1]
        """The time of the timer that has caused this call, or None."""
        self.exists = occasion[2]
        """Whether the entity existed before this call. It does once a call leaves another value than the default, an entry or a timer."""

    def emit(self, result: object) -> None:
        """Adds a result to the stream of the first class in `results` that it is an instance of."""
        for place, cls in enumerate(self._types):
            if isinstance(result, cls):
                self._ask("emit", place, None, result)
                return
        raise TypeError(f"a {type(result).__name__} was emitted, so add that class to results(), which has {self._types}")

    def set_timer(self, at: datetime | int) -> None:
        """Asks for a call of the function of `on_timer` at this time, in milliseconds since 1970."""
        self._ask("set_timer", None, None, None, epoch_ms(at))

    def cancel_timer(self, at: datetime | int) -> None:
        """Takes back the timer at this time."""
        self._ask("cancel_timer", None, None, None, epoch_ms(at))

    def row[T, R](self, table: Lookup[T, R], key: T) -> R | None:
        """Returns a copy of a row of a table, as that is after the changes of this batch."""
        row: R | None = self._ask("row", table._number, key)
        return row

    def remove(self) -> None:
        """Removes the entity when this call ends: its value, all its entries and all its timers."""
        self._ask("remove")


class Entities[E: Entity]:
    """The description of an operator that `StreamingContext.entities` has begun. It ends with `results`."""

    def __init__(self, plan: Plan, name: str, cls: type[E]) -> None:
        self._plan, self._name, self._layout = plan, name, Layout(cls)
        self._inputs: list[Node] = []
        self._of_inputs: list[Callable[..., object]] = []
        self._functions: dict[str, Callable[..., object]] = {}
        self._arguments: dict[str, Any] = {}

    def on[K, V](self, stream: DStream[tuple[K, V]], function: Callable[[EntityCall[K], V, E], object]) -> Self:
        """Calls `function(call, value, entity)` for each pair of a stream. Within a batch, the inputs come in the order of these calls.

        In a `Cluster`, `shuffle` each input first.
        """
        if not isinstance(stream, DStream) or stream._plan is not self._plan:
            raise TypeError(f"on needs a stream of this application, and then a function, but it got {stream!r}")
        self._of_inputs.append(checked(function, "on"))
        self._inputs.append(stream._with_any_keys(f"{self._name}-keys-{len(self._inputs)}")._keyed("any"))
        return self

    def on_timer(self, function: Callable[[EntityCall[Any], E], object]) -> Self:
        """Calls `function(call, entity)` for each timer, after the records of its batch."""
        self._functions["on_timer"] = checked(function, "on_timer")
        return self

    def on_timeout(self, after: Duration, function: Callable[[EntityCall[Any], E], object]) -> Self:
        """Removes each entity that has had no call for a time. `function(call, entity)` sees it a last time."""
        self._functions["on_timeout"] = checked(function, "on_timeout")
        self._arguments["timeout"] = milliseconds(after, "after")
        return self

    def schema(self, version: int, migrate: Callable[[Any], Any], *, of: str | None = None) -> Self:
        """Sets the version of the value, like `DStream.schema`, or that of the values in the collection `of`."""
        if of not in (None, *self._layout.collections):
            raise ValueError(f"{self._name!r} has no collection {of!r}. It has {list(self._layout.collections)}")
        add_migration(self._arguments, version, migrate, "migrations" if of is None else f"migrations.{of}")
        return self

    def initial_state(self, values: Mapping[Any, Any]) -> Self:
        """Gives keys their values in the first batch of this operator. Later starts ignore it."""
        self._arguments["initial_state"] = list(values.items())
        return self

    def served(self) -> Self:
        """Lets `LiveState.get` read the values without waiting for a batch."""
        self._arguments["served"] = True
        return self

    def hidden(self) -> Self:
        """Keeps keys, values and entries out of the console and the command line."""
        self._arguments["hidden"] = True
        return self

    @overload
    def results(self) -> None: ...
    @overload
    def results[A](self, a: type[A], /) -> DStream[A]: ...
    @overload
    def results[A, B](self, a: type[A], b: type[B], /) -> tuple[DStream[A], DStream[B]]: ...
    @overload
    def results[A, B, C](self, a: type[A], b: type[B], c: type[C], /) -> tuple[DStream[A], DStream[B], DStream[C]]: ...
    @overload
    def results(self, a: type, b: type, c: type, d: type, /, *more: type) -> tuple[DStream[Any], ...]: ...
    def results(self, *types: Any) -> Any:
        """Adds the operator, and returns a stream for each class of results: a tuple of them, or the only one."""
        if not self._inputs:
            raise ValueError(f"{self._name!r} has no input. Call on() before results()")
        layout, classes = self._layout, [typing.get_origin(one) or one for one in types]
        if len(set(classes)) < len(classes):
            raise TypeError(f"results are told apart by their classes, and {self._name!r} has one twice: {classes}")
        arguments = self._arguments | {name: self._calling(function, classes) for name, function in self._functions.items()}
        arguments |= {"name": self._name, "lookups": len(self._plan.lookups), "layout": layout}
        arguments |= {"first": layout.first(), "state_type": layout.state_type}
        arguments["collections"] = [(name, kind.__name__) for name, kind in layout.collections.items()]
        arguments["functions"] = [self._calling(function, classes) for function in self._of_inputs]
        first, *more = *self._inputs, *self._plan.lookups
        node = self._plan.add(Node("entities", arguments, first, more=more, has_state=True))
        streams = tuple(DStream[Any](self._plan, node)._then("results_at", place=place) for place in range(len(types)))
        return streams[0] if len(streams) == 1 else streams or None

    def _calling(self, function: Callable[..., object], classes: list[Any]) -> Callable[[_millpond.Lent, list[Any]], object]:
        layout, is_first_check = self._layout, first_checks()

        def call(lent: _millpond.Lent, arguments: list[Any]) -> object:
            key, value, occasion, *record = arguments
            entity = layout.assemble(lent, value, occasion[0], lambda name: is_first_check((key, name)))
            if (made := function(EntityCall(lent, key, occasion, classes), *record, entity)) is not None:
                raise TypeError(f"a function of entities has returned a {type(made).__name__}. Pass results to call.emit()")
            return layout.store(entity)

        return call
