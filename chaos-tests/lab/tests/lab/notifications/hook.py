"""A webhook server: logs the arrival and the answer of each request, one JSON object per line.

usage: hook.py HOST PORT DIRECTORY

DIRECTORY/mode says how it answers: "ok" (200), "down" (503), or "hold": the request is logged, and answered with 200 only once
the mode changes. The log is DIRECTORY/log.
"""
import json
import pathlib
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

host, port, directory = sys.argv[1], int(sys.argv[2]), pathlib.Path(sys.argv[3])
one_at_a_time = threading.Lock()


def note(**what):
    with one_at_a_time, open(directory / "log", "a") as log:
        log.write(json.dumps(what) + "\n")


def mode():
    return (directory / "mode").read_text().strip()


class Hook(BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"])).decode()
        key, source = self.headers["Idempotency-Key"], self.client_address[0]
        note(event="came", key=key, source=source, title=self.headers["Title"], body=body)
        while mode() == "hold":
            time.sleep(0.01)
        status = 503 if mode() == "down" else 200
        try:
            self.send_response(status)
            self.send_header("Content-Length", "0")
            self.end_headers()
            self.wfile.flush()
        except OSError:
            return
        note(event="answered", key=key, source=source, status=status)

    def log_message(self, *_):
        pass


ThreadingHTTPServer((host, port), Hook).serve_forever()
