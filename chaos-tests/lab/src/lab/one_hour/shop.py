"""The shop behind nginx. /NUMBER commits a row. While the file argv[1] exists, it leaks, and hangs after as many rows as that says."""

import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import psycopg2

DATABASE = "host=127.0.0.1 port=6432 user=shop password=secret dbname=postgres connect_timeout=5"
MACHINE = Path("/etc/machine").read_bytes()
LEAK = Path(sys.argv[1])
leaked: list[int] = []


class Shop(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        if LEAK.exists() and len(leaked) >= int(LEAK.read_text()):
            threading.Event().wait()
        try:
            if self.path != "/":
                commit(int(self.path[1:]))
        except psycopg2.Error:
            self.send_error(503)
            return
        self.send_response(200)
        self.end_headers()
        self.wfile.write(MACHINE)

    def log_message(self, *_: object) -> None:
        pass


def commit(number: int) -> None:
    session = psycopg2.connect(DATABASE)
    try:
        with session:
            session.cursor().execute("insert into entries values (%s)", [number])
    finally:
        session.close()
    if LEAK.exists():
        leaked.append(number)


ThreadingHTTPServer.request_queue_size = 128
ThreadingHTTPServer(("127.0.0.1", 8000), Shop).serve_forever()
