"""An instance of the service `web`, which answers HTTP and gRPC requests with its name.

The arguments are the name, the address, and the manual's code that creates the gRPC `server`. The instance has no
graceful shutdown, which could hide a drain that is too short. After `POST /hang`, it prints the path of each GET
request and never answers it.
"""

import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import grpc

NAME, IP, RECIPE = sys.argv[1:]


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    # Send each response in one write, because no client can retry half a response.
    wbufsize = -1

    def do_GET(self):
        if self.server.is_hanging:
            print(f"hanging in {self.path}\n", end="", flush=True)
            threading.Event().wait()
        self.send_name()

    def do_POST(self):
        self.server.is_hanging = self.path == "/hang"
        self.send_name()

    def send_name(self):
        self.send_response_only(200)
        self.send_header("Content-Length", str(len(NAME)))
        self.end_headers()
        self.wfile.write(NAME.encode())


class Server(ThreadingHTTPServer):
    request_queue_size = 128
    is_hanging = False


scope = {"grpc": grpc, "executor": ThreadPoolExecutor(2)}
exec(RECIPE, scope)
server = scope["server"]
methods = {"Name": grpc.unary_unary_rpc_method_handler(lambda _request, _context: NAME.encode())}
server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("Web", methods)])
server.add_insecure_port(f"{IP}:50051")
server.start()
# HTTP starts last, so that its health check also covers gRPC.
Server((IP, 8080), Handler).serve_forever()
