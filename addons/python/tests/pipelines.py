"""Runs one operator on a few batches, with a crash after each. Seeds tests of properties."""

import os
import random

import millpond as mp
from hypothesis import HealthCheck, seed, settings
from millpond.testing import Pond


def seeded(test):
    """Gives a test of Hypothesis the seed in MILLPOND_SEED or a random one, which a failure shows."""
    number = int(os.environ.get("MILLPOND_SEED", random.getrandbits(32)))
    examples = 15 * int(os.environ.get("MILLPOND_DEPTH", 1))
    test = seed(number)(
        settings(deadline=None, database=None, max_examples=examples, suppress_health_check=list(HealthCheck))(test)
    )

    def run():
        print(f"MILLPOND_SEED={number}")
        test()

    return run


def source(app, name="in"):
    return app.source(name, mp.Channel())


def collect(stream, name="out"):
    stream.sink(name, mp.FileSink(name))


def in_time(events, name="late"):
    """Gives the late records of an operator an output, and returns its results."""
    results, late = events.split_late()
    collect(late, name)
    return results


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
