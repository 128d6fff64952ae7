"""Runs one operator on a few batches, with a crash after each."""

import millpond as mp
from millpond.testing import Pond


def source(app, name="in"):
    return app.source(name, mp.Channel())


def collect(stream, name="out"):
    stream.sink(name, mp.FileSink(name))


def outputs(operator, *batches, others=None):
    """Returns the sorted output of each batch. With `others`, the operator gets a second stream of these batches."""

    def build(app):
        collect(operator(source(app), *([source(app, "other")] if others else [])))

    with Pond(build) as pond:
        results = []
        for number, batch in enumerate(batches):
            if others:
                pond.feed("other", others[number])
            results.append(sorted(pond.feed("in", batch).tick().crash().new_output("out"), key=repr))
        return results
