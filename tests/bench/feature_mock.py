"""Serves JSON documents and event streams, as a container engine and the Kubernetes API do."""

import contextlib
import json
import threading
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from io import BufferedIOBase


class EventServer(ThreadingHTTPServer):
    """`find` returns the document for a path and its query, or None if that is a stream."""

    request_queue_size = 100

    def __init__(self, find: Callable[[str], object]) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.find, self.is_closed = find, threading.Event()
        self.streams: list[tuple[str, BufferedIOBase]] = []
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def publish(self, path_part: str, event: object) -> None:
        for path, stream in self.streams:
            if path_part in path:
                # The agent replaces its streams at times.
                with contextlib.suppress(OSError):
                    stream.write(json.dumps(event).encode() + b"\n")

    def server_close(self) -> None:
        self.is_closed.set()
        self.shutdown()
        super().server_close()


class Handler(BaseHTTPRequestHandler):
    server: EventServer

    def do_GET(self) -> None:
        document = self.server.find(self.path)
        self.send_response_only(200)
        self.end_headers()
        if document is None:
            self.server.streams.append((self.path, self.wfile))
            self.server.is_closed.wait()
        else:
            self.wfile.write(json.dumps(document).encode())
