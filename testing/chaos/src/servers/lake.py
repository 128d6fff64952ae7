"""Runs the Python code of each request, and answers with what it prints. Libraries are thus imported only once."""

import contextlib
import http.server
import io
import sys
import traceback


class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        code, output, status = self.rfile.read(int(self.headers["content-length"])), io.StringIO(), 200
        try:
            with contextlib.redirect_stdout(output):
                exec(code, {})
        except BaseException:
            traceback.print_exc(file=output)
            status = 500
        self.send_response(status)
        self.end_headers()
        self.wfile.write(output.getvalue().encode())


class Server(http.server.socketserver.UnixStreamServer):
    request_queue_size = 128

    def get_request(self):
        return super().get_request()[0], ("test", 0)


Server(sys.argv[1], Handler).serve_forever()
