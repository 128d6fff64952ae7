"""A Cargo registry in memory, for trying a release. Prints the URL of its index, and serves this machine until it is killed."""

import hashlib
import json
import uuid
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

# Cargo caches packages by URL and version, so each run needs a new URL.
PREFIX = f"/{uuid.uuid4().hex}"
files = {}


def index_entry(metadata, package):
    for dependency in metadata["deps"]:
        dependency["req"] = dependency.pop("version_req")
        if alias := dependency.pop("explicit_name_in_toml", None):
            dependency["package"], dependency["name"] = dependency["name"], alias
    entry = {field: metadata[field] for field in ("name", "vers", "deps", "features", "links", "rust_version")}
    return json.dumps({**entry, "cksum": hashlib.sha256(package).hexdigest(), "yanked": False}).encode() + b"\n"


def index_path(name):
    return f"/index/{name[:2]}/{name[2:4]}/{name}"


class Registry(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        content = files.get(self.path.removeprefix(PREFIX))
        self.answer(404 if content is None else 200, content or b"")

    def do_PUT(self):
        """Publishes a package. Like a public registry, refuses one that is incomplete or comes before its dependencies."""
        metadata, package = json.loads(self.read_part()), self.read_part()
        download = f"/crates/{metadata['name']}/{metadata['vers']}/download"
        needed = [dependency["name"] for dependency in metadata["deps"] if not dependency.get("registry")]
        errors = [f"{name} is not published yet" for name in needed if index_path(name) not in files]
        errors += [f"{field} is missing" for field in ("description", "license") if not metadata[field]]
        if download in files:
            errors.append("this version is published already")
        if errors:
            return self.answer(400, json.dumps({"errors": [{"detail": error} for error in errors]}).encode())
        files[download] = package
        index = index_path(metadata["name"])
        files[index] = files.get(index, b"") + index_entry(metadata, package)
        self.answer(200, b"{}")

    def read_part(self):
        return self.rfile.read(int.from_bytes(self.rfile.read(4), "little"))

    def answer(self, status, content):
        self.send_response(status)
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)

    def log_message(self, *_):
        pass


if __name__ == "__main__":
    server = ThreadingHTTPServer(("127.0.0.1", 0), Registry)
    url = f"http://127.0.0.1:{server.server_port}{PREFIX}"
    files["/index/config.json"] = json.dumps({"dl": f"{url}/crates", "api": url}).encode()
    print(f"sparse+{url}/index/", flush=True)
    server.serve_forever()
