"""Records what Debezium writes and which properties Java's clients have, for the tests. Usage: PATH_OF_TEST_SERVER"""

import json
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

HERE = Path(__file__).parent


def java(jars: str, program: str, *arguments: str | Path) -> bytes:
    return subprocess.check_output(["java", "-Dfile.encoding=UTF-8", "-cp", f"{jars}/*", HERE / program, *arguments], timeout=120)


def shortened(output: bytes) -> str:
    """Keeps the schemas only in the first record of each table, and the headers about the connector only in their default form."""
    lines, tables = [], set()
    for record in map(json.loads, output.splitlines()):
        table, key, value = record["topic"].split(".")[-1], json.loads(record["key"]), json.loads(record["value"] or "{}")
        headers = {
            form: {name: text for name, text in found.items() if form == "simple" or ".context." not in name}
            for form, found in record["headers"].items()
        }
        line = {"table": table, "key": key["payload"], "value": value.get("payload"), "headers": headers}
        if table not in tables:
            tables.add(table)
            line["schemas"] = {"key": key["schema"], "value": value["schema"]}
        lines.append(json.dumps(line, separators=(",", ":")) + "\n")
    return "".join(lines)


def main() -> None:
    with TemporaryDirectory() as jars:
        subprocess.run(
            ["mvn", "-q", "-B", "-f", HERE / "pom.xml", "dependency:copy-dependencies", f"-DoutputDirectory={jars}"], check=True
        )
        (HERE / "java-defaults.txt").write_bytes(java(jars, "Defaults.java"))
        with subprocess.Popen([sys.argv[1], "postgres"], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as server:
            assert server.stdout
            connection = dict(part.split("=") for part in json.loads(server.stdout.readline())["connection"].split())
            (HERE / "debezium.jsonl").write_text(shortened(java(jars, "Changes.java", connection["port"], HERE / "changes.sql")))


if __name__ == "__main__":
    main()
