"""`root_certificate` makes a connector trust a server whose certificate a private authority has signed."""

import contextlib
import http.client
import http.server
import json
import ssl
import subprocess
import threading

import millpond as mp
import pytest
from conftest import until
from test_lake import write
from test_mirrors import context, kept, wait
from test_sinks_agree import catalog, in_iceberg  # noqa: F401

# ruff: noqa: F811


class Handler(http.server.BaseHTTPRequestHandler):
    """Sends an event, or passes the request on to `server.behind`."""

    def do_GET(self):
        status, kind, answer = 200, "text/event-stream", b"id: 1\ndata: tea\n\n"
        if self.server.behind:
            with contextlib.closing(http.client.HTTPConnection(self.server.behind)) as behind:
                body, kind = self.rfile.read(int(self.headers.get("content-length", 0))), "application/json"
                behind.request(self.command, self.path, body, {"content-type": kind})
                reply = behind.getresponse()
                status, answer = reply.status, reply.read()
        self.send_response(status)
        for header in ("content-type", kind), ("content-length", len(answer)), ("connection", "close"):
            self.send_header(*header)
        self.end_headers()
        self.wfile.write(answer)

    do_POST = do_HEAD = do_GET

    def log_message(self, *_):
        pass


class Server(http.server.ThreadingHTTPServer):
    def finish_request(self, request, address):
        try:
            secured = self.tls.wrap_socket(request, server_side=True)
        except OSError:
            return self.handshakes.append(False)
        self.handshakes.append(True)
        with secured:
            return super().finish_request(secured, address)


@pytest.fixture
def secure(tmp_path):
    signed = "-CA ours.pem -CAkey ours.key -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
    for name, more in ("ours", ""), ("other", ""), ("server", signed):
        request = f"req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN={name} {more}"
        command = ["openssl", *request.split(), "-keyout", f"{name}.key", "-out", f"{name}.pem"]
        subprocess.run(command, cwd=tmp_path, check=True, capture_output=True)
    with Server(("127.0.0.1", 0), Handler) as server:
        server.tls, server.handshakes, server.behind = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), [], None
        server.tls.load_cert_chain(tmp_path / "server.pem", tmp_path / "server.key")
        server.url = f"https://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, args=[0.02]).start()
        yield server
        server.shutdown()


@pytest.mark.parametrize(("root", "wanted"), [("ours.pem", ["tea"]), ("other.pem", []), (None, [])])
def test_an_http_source_reads_only_with_the_right_root(root, wanted, secure, tmp_path):
    app = context(tmp_path)
    seen = kept(app.source("in", mp.HttpSource(secure.url, root_certificate=root and tmp_path / root), str))
    with app.start() as running:
        wait(running, "an event or a refusal", lambda: seen or False in secure.handshakes)
    assert seen[:1] == wanted


def test_an_http_source_names_a_missing_file(secure, tmp_path):
    app = context(tmp_path)
    kept(app.source("in", mp.HttpSource(secure.url, root_certificate=tmp_path / "missing.pem"), str))
    with pytest.raises(mp.Error, match=r"missing\.pem"), app.start() as running:
        running.await_termination(20)


def test_an_iceberg_sink_writes_with_the_right_root(secure, catalog, tmp_path):
    secure.behind = catalog.removeprefix("http://")
    write(tmp_path, mp.IcebergSink(secure.url, "shop.secure", {"id": int}, root_certificate=tmp_path / "ours.pem"), {"id": 7})
    assert in_iceberg(catalog, "secure") == [{"id": 7}]


WRITER = """
import sys, millpond as mp
app = mp.StreamingContext("lake", directory="pond")
app.source("in", mp.Channel()).sink("out", mp.IcebergSink(sys.argv[1], "shop.secure", {"id": int}, root_certificate=sys.argv[2] or None))
app.run()
"""


@pytest.mark.parametrize("root", ["other.pem", ""])
def test_an_iceberg_sink_sends_nothing_without_the_right_root(root, secure, start):
    start(WRITER, secure.url, root)
    assert not any(until("a handshake", lambda: secure.handshakes))


S3 = {"aws_region": "eu-west-1", "aws_access_key_id": "id", "aws_secret_access_key": "dummy"}
CLOUDS = {
    "s3": lambda url: ("s3://shop/in", S3 | {"aws_endpoint": url}),
    "kinesis": lambda url: ("orders", S3 | {"aws_endpoint": url}),
    "role": lambda url: ("s3://shop/in", S3 | {"aws_endpoint": url, "aws_role_arn": ROLE, "aws_endpoint_url_sts": url}),
    "google": lambda url: ("gs://shop/in", {"google_base_url": url, "google_skip_signature": "true"}),
    "azure": lambda url: ("az://shop/in", {"azure_endpoint": url, "account_name": "shop", "azure_skip_signature": "true"}),
}
ROLE = "arn:aws:iam::123456789012:role/reader"
READER = """
import json, sys, millpond as mp
app, (place, settings) = mp.StreamingContext("cloud", directory="pond"), json.loads(sys.argv[1])
source = mp.FileSource if "://" in place else mp.KinesisSource
app.source("in", source(place, settings=settings), str).sink("out", mp.FileSink("out"))
app.run()
"""


@pytest.mark.parametrize("cloud", CLOUDS)
@pytest.mark.parametrize("root", ["ours.pem", "other.pem"])
def test_a_cloud_gets_requests_only_with_the_right_root(cloud, root, secure, start, tmp_path):
    place, settings = CLOUDS[cloud](secure.url)
    start(READER, json.dumps([place, settings | {"root_certificate": str(tmp_path / root)}]))
    assert until("a handshake", lambda: secure.handshakes)[0] == (root == "ours.pem")


@pytest.mark.parametrize(("file", "error"), [("missing.pem", "cannot read .*missing.pem"), ("ours.key", "has no certificate")])
def test_a_cloud_refuses_a_file_without_roots(file, error, secure, tmp_path):
    app, settings = context(tmp_path), S3 | {"aws_endpoint": secure.url, "root_certificate": str(tmp_path / file)}
    kept(app.source("in", mp.FileSource("s3://shop/in", settings=settings), str))
    with pytest.raises(mp.Error, match=error), app.start() as running:
        running.await_termination(20)
