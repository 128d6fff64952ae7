"""Servers that only tests in Python start."""

import http.server
import json
import os
import shutil
import socket
import subprocess
import threading
from contextlib import contextmanager
from urllib.parse import parse_qsl, unquote, urlparse
from uuid import uuid4

from conftest import until


class Registry:
    """Accepts every schema. As in Confluent's server, ids count per context, and `?subject=` finds the context.

    `linked` has the schemas of other contexts, by subject and id.
    """

    def __init__(self, url):
        self.url, self.all, self.linked, self.requests = url, [], {}, []

    def add(self, schema, schemaType="AVRO", subject="any", references=(), **_):
        """Returns the prefix of the records with this schema."""
        number, text = len(self.all) + 1, schema if isinstance(schema, str) else json.dumps(schema)
        entry = {"schema": text, "schemaType": schemaType, "subject": subject, "references": references}
        self.all.append(entry | {"id": number, "version": number, "guid": str(uuid4())})
        return b"\0" + number.to_bytes(4, "big")

    def find(self, path, query, body):
        if path[0] == "schemas":
            linked = self.linked.get((query.get("subject"), path[2]))
            return [linked] if linked else [one for one in self.all if path[2] in (str(one["id"]), one["guid"])]
        if not body:
            return [one for one in self.all if [one["subject"], "versions", str(one["version"])] == path[1:]]
        if path[2:]:
            self.add(**body | {"subject": path[1]})
        return [one for one in self.all if (one["subject"], one["schema"]) == (path[1], body["schema"])]


@contextmanager
def mock_registry():
    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            url, body = urlparse(self.path), json.loads(self.rfile.read(int(self.headers.get("content-length", 0))) or "null")
            with lock:
                registry.requests.append(self.path)
                found = registry.find([unquote(part) for part in url.path.split("/")[1:]], dict(parse_qsl(url.query)), body)
            self.send_response(200 if found else 404)
            self.end_headers()
            self.wfile.write(json.dumps(found[0] if found else {"error_code": 40403, "message": "no such schema"}).encode())

        do_POST = do_GET

        def log_message(self, *_):
            pass

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        registry, lock = Registry(f"http://127.0.0.1:{server.server_port}"), threading.Lock()
        threading.Thread(target=server.serve_forever, args=[0.02]).start()
        try:
            yield registry
        finally:
            server.shutdown()


@contextmanager
def pgbouncer(directory, connection, **settings):
    """Runs PgBouncer before the server of a connection string. Yields the connection string that leads through it."""
    program = shutil.which("pgbouncer", path=os.environ["PATH"] + ":/usr/sbin")
    assert program, "PgBouncer is missing: scripts/setup postgres"
    server, file, log = dict(part.split("=") for part in connection.split()), directory / "pool.ini", directory / "pool.log"
    # This socket never listens. It keeps other programs from taking the port.
    with socket.socket() as reserved, log.open("w") as output:
        reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reserved.bind(("127.0.0.1", 0))
        port = reserved.getsockname()[1]
        settings |= {"listen_addr": "127.0.0.1", "listen_port": port, "unix_socket_dir": "", "auth_type": "any"}
        # It refuses to run as root.
        settings |= {"user": "postgres"} if os.geteuid() == 0 else {}
        lines = ["[databases]", "* = host={host} port={port} user={user}".format(**server), "[pgbouncer]"]
        file.write_text("\n".join([*lines, *(f"{name} = {value}" for name, value in settings.items()), ""]))
        with subprocess.Popen([program, file], stdout=output, stderr=output) as pool:
            try:
                until("PgBouncer", lambda: pool.poll() is not None or "process up" in log.read_text())
                assert pool.poll() is None, log.read_text()
                yield " ".join(f"{name}={value}" for name, value in (server | {"port": port}).items())
            finally:
                pool.kill()
