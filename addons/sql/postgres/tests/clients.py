"""Real clients against the running service."""

import json
import os
import re
import subprocess
import tempfile
import time
import unittest
from pathlib import Path

import psycopg

LIMIT_SECONDS = 120


def output(*command):
    return subprocess.check_output(command, text=True, timeout=LIMIT_SECONDS)


def recorded_queries(tool):
    """Returns the start-up queries of a tool, from the tests in the package of datafusion-postgres."""
    host = output("rustc", "--print", "host-tuple").strip()
    packages = json.loads(output("cargo", "metadata", "--format-version=1", "--filter-platform", host))["packages"]
    manifest = next(package["manifest_path"] for package in packages if package["name"] == "datafusion-postgres")
    source = (Path(manifest).parent / "tests" / f"{tool}.rs").read_text().split("\n];")[0]
    literals = re.findall(r'//[^\n]*|r#"(.*?)"#|("(?:[^"\\]|\\.)*")', source, re.DOTALL)
    return [raw or json.loads(plain, strict=False) for raw, plain in literals if raw or plain]


class Clients(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        directory = tempfile.TemporaryDirectory()
        cls.addClassCleanup(directory.cleanup)
        cls.place = Path(directory.name)
        service = subprocess.Popen([os.environ["SERVICE"], "0"], cwd=cls.place, stdout=subprocess.PIPE, text=True)
        cls.addClassCleanup(service.communicate)
        cls.addClassCleanup(service.kill)
        cls.url = f"postgresql://postgres@{service.stdout.readline().split()[-1]}/millpond"
        cls.feed("apple", 1)

    @classmethod
    def psql(cls, command):
        return output("psql", "--no-psqlrc", "--no-align", "--tuples-only", cls.url, "--command", command).strip()

    @classmethod
    def feed(cls, word, expected):
        """Adds a word, and waits until psql sees its new count."""
        (cls.place / "next").write_text(word + "\n")
        (cls.place / "next").rename(cls.place / "in" / f"{word}-{expected}")
        deadline = time.monotonic() + LIMIT_SECONDS
        query = f"select value from counts where key = '{word}'"
        while "counts" not in cls.psql("show tables") or cls.psql(query) != str(expected):
            assert time.monotonic() < deadline, f"the count of {word} never became {expected}"
            time.sleep(0.2)

    def test_psql_describes_the_tables(self):
        self.assertIn("public|counts|table", self.psql(r"\dt"))
        self.assertEqual([line.split("|")[0] for line in self.psql(r"\d counts").splitlines()], ["key", "value"])

    def test_a_prepared_statement_follows_the_pipeline(self):
        with psycopg.connect(self.url) as connection:
            for count, binary in [(1, False), (2, True)]:
                self.feed("pear", count)
                rows = connection.execute("select * from counts where key = %s", ["pear"], prepare=True, binary=binary)
                self.assertEqual(rows.fetchall(), [("pear", count)])
            connection.rollback()

    def test_a_long_decimal_arrives_as_text(self):
        query = "select cast(value as decimal(66, 28)) from counts where key = %s"
        with psycopg.connect(self.url) as connection:
            self.assertEqual(connection.execute(query, ["apple"], prepare=True).fetchall(), [("1",)])

    def test_the_start_up_queries_of_tools_are_answered(self):
        for tool in ["grafana", "dbeaver", "metabase"]:
            queries, answers = recorded_queries(tool), []
            with psycopg.connect(self.url, autocommit=True) as connection:
                for query in queries:
                    # Without and with the extended protocol, which JDBC uses.
                    for prepare in [False, True]:
                        with self.subTest(tool=tool, query=query, prepare=prepare):
                            rows = connection.execute(query, prepare=prepare)
                            answers += rows.fetchall() if rows.description else []
            print(f"{tool}: {len(queries)} queries, {len(answers)} rows")
            self.assertTrue(answers, tool)
            # DBeaver's recording asks for the tables of a schema by a fixed number.
            if tool != "dbeaver":
                self.assertIn("counts", str(answers), tool)

    def test_nothing_but_queries_is_accepted(self):
        with psycopg.connect(self.url, autocommit=True) as connection:
            for statement in [
                "copy counts to 'written'",
                "create external table secret (line text) stored as textfile location '/etc/passwd'",
                "select * into written from counts",
                "drop table counts",
                "set datafusion.runtime.temp_directory = 'written'",
                "select 1" + " + 1" * 100_000,
            ]:
                for prepare in [False, True]:
                    with self.subTest(statement[:80]), self.assertRaises(psycopg.ProgrammingError):
                        connection.execute(statement, prepare=prepare)
        self.assertFalse((self.place / "written").exists())
        self.assertEqual(self.psql("select value from counts where key = 'apple'"), "1")


unittest.main()
