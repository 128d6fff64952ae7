"""`python -m millpond`: the commands `skip`, `seek`, `accept` and `orders`, which get an application going without a change of its code."""

import argparse
import json
import re
import sys
from datetime import datetime
from typing import Any

from millpond import _millpond
from millpond._types import epoch_ms
from millpond.errors import Error


def _target(text: str) -> dict[str, Any]:
    partition, is_offset, offset = text.rpartition("@")
    try:
        to = {"offset": int(offset)} if is_offset else {"time_ms": epoch_ms(datetime.fromisoformat(text.replace("Z", "+00:00")))}
    except (TypeError, ValueError):
        raise argparse.ArgumentTypeError("name an offset such as orders/3@1500, or a time such as 2026-03-01T12:00:00Z") from None
    return {"partition": partition if is_offset else None, "to": to}


def _arguments(words: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m millpond", description="Leaves orders for the next start of an application.")
    commands = parser.add_subparsers(dest="command", required=True)

    def add(name: str, help: str) -> argparse.ArgumentParser:
        command = commands.add_parser(name, help=help, description=help)
        command.add_argument("directory", help="the directory of the application, or HOST:PORT/APPLICATION for a cluster")
        command.add_argument("--task", type=int, help="the task of the cluster")
        command.add_argument("--setting", action="append", default=[], metavar="KEY=VALUE", help="a property of the Kafka client")
        command.set_defaults(command=name)
        return command

    skip = add("skip", "leave out the records that make a batch fail, or one record that you name")
    skip.add_argument("source", nargs="?", help="the name of the record's source")
    skip.add_argument("record", nargs="?", help="TOPIC/PARTITION@OFFSET, or the record's origin as an error shows it")
    skip.add_argument("--at-most", type=int, default=10, help="skip nothing if more records than this fail (default: 10)")
    skip.add_argument("--unanswered", action="store_true", help="also skip the records whose look-up keeps failing for a second")
    seek = add("seek", "continue a source elsewhere. State stays, so records that are read again count again")
    seek.add_argument("source", help="the name of the source")
    seek.add_argument("--to", type=_target, required=True, help="TOPIC/PARTITION@OFFSET for one partition, or a time for all")
    accept = add("accept", "go on although the replay differs from what was committed")
    accept.add_argument("--batch", type=int, required=True, help="the batch that the error names")
    add("orders", "list the orders, with their outcomes")
    # Options may stand between the other arguments, which argparse allows only in a parser without commands.
    chosen = commands.choices.get(words[0]) if words else None
    return chosen.parse_intermixed_args(words[1:]) if chosen else parser.parse_args(words)


def _order(given: argparse.Namespace) -> dict[str, Any] | None:
    match given.command:
        case "skip" if given.source is None:
            return {"skip_unanswered" if given.unanswered else "skip_failing": {"at_most": given.at_most}}
        case "skip" if given.record is None:
            sys.exit("Error: name the record after its source, or leave both out")
        case "skip":
            return {"skip": {"source": given.source, "record": given.record}}
        case "seek":
            return {"seek": {"source": given.source, **given.to}}
        case "accept":
            return {"accept": {"batch": given.batch}}
    return None


def _main() -> None:
    given = _arguments(sys.argv[1:])
    cluster, order = re.fullmatch(r"([^/]*:\d+)/(.*)", given.directory), _order(given)
    brokers, place = cluster.groups() if cluster else (None, given.directory)
    settings = dict(setting.partition("=")[::2] for setting in given.setting)
    try:
        for line in _millpond.order(place, brokers, settings, given.task, None if order is None else json.dumps(order)):
            print(line)
    except (Error, OverflowError) as error:
        sys.exit(f"Error: {error}")


if __name__ == "__main__":
    _main()
