"""Starts imperfect servers on loopback. Each function returns the definition of a check for one."""

import contextlib
import socket
import ssl
import struct
import subprocess
import threading
import time
import warnings

OK = b"HTTP/1.1 200 OK\r\n"
BODY = b"Content-Length: 2\r\n\r\nok"
P256 = "-newkey ec -pkeyopt ec_paramgen_curve:P-256"


def listen(handle, context=None):
    listener = socket.create_server(("127.0.0.1", 0))

    def serve(connection):
        with contextlib.suppress(OSError, ValueError):
            connection.settimeout(30)
            with context.wrap_socket(connection, server_side=True) if context else connection as stream:
                handle(stream)

    def accept():
        while True:
            threading.Thread(target=serve, args=listener.accept()[:1], daemon=True).start()

    threading.Thread(target=accept, daemon=True).start()
    return f"127.0.0.1:{listener.getsockname()[1]}"


def wait_for_close(stream):
    while stream.recv(65536):
        pass


def reset(stream):
    # A reset that overtakes the client's connect fails it.
    stream.recv(1)
    stream.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))


def http(response=OK + BODY, path="/", tls=None, then=None, **fields):
    """`response` is bytes, or a function of the request."""

    def handle(stream):
        request = stream.recv(65536)
        stream.sendall(response(request) if callable(response) else response)
        if then:
            then(stream)

    return {"HTTP": f"{'https' if tls else 'http'}://{listen(handle, tls)}{path}", "TLSSkipVerify": True} | fields


def header(lines):
    return http(OK + lines + b"\r\n" + BODY)


def expecting(start, otherwise=b"404 Not Found", **fields):
    """Responds with 200 only to a request that begins with `start`."""
    return http(lambda it: (OK if it.startswith(start) else b"HTTP/1.1 " + otherwise + b"\r\n") + BODY, **fields)


def eager():
    """Responds without waiting for the request, as a script behind xinetd or netcat does."""

    def handle(stream):
        stream.sendall(OK + BODY)
        wait_for_close(stream)

    return {"HTTP": f"http://{listen(handle)}/"}


def keep_writing(stream):
    while True:
        stream.sendall(b"x" * 4096)
        time.sleep(0.01)


def tcp(handle):
    return {"TCP": listen(handle)}


def grpc(message=b"\x08\x01", headers=(), status="0", tls=None):
    def frame(kind, flags, stream_id, payload):
        return len(payload).to_bytes(3, "big") + struct.pack(">BBI", kind, flags, stream_id) + payload

    def block(*fields):
        return b"".join(f"\0{chr(len(name))}{name}{chr(len(value))}{value}".encode() for name, value in fields)

    def handle(stream):
        stream.sendall(frame(4, 0, 0, b""))
        with stream.makefile("rb") as reader:
            reader.read(24)
            while len(head := reader.read(9)) == 9:
                reader.read(int.from_bytes(head[:3], "big"))
                if head[3:5] == b"\x04\0":
                    stream.sendall(frame(4, 1, 0, b""))
                if head[3:5] == b"\0\x01":
                    stream.sendall(
                        frame(1, 4, 1, block((":status", "200"), ("content-type", "application/grpc"), *headers))
                        + frame(0, 0, 1, struct.pack(">BI", 0, len(message)) + message)
                        + frame(1, 5, 1, block(("grpc-status", status)))
                    )

    return {"GRPC": listen(handle, tls), "GRPCUseTLS": bool(tls), "TLSSkipVerify": True}


def tls_context(directory, key=P256, signing=None, version=None, ciphers="DEFAULT", curve=None, verify=None):
    """Creates a self-signed certificate. With the options in `signing`, it has no extensions."""
    command = f"openssl req -nodes -subj /CN=web -keyout key {key}"
    command += " -x509" if signing is None else f" >request && openssl x509 -req -in request -signkey key {signing}"
    subprocess.run(f"{command} -out certificate", shell=True, cwd=directory, check=True, capture_output=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.set_ciphers(f"{ciphers}:@SECLEVEL=0")
    context.load_cert_chain(f"{directory}/certificate", f"{directory}/key")
    context.verify_mode = verify or ssl.CERT_NONE
    if version:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            context.minimum_version = context.maximum_version = ssl.TLSVersion[version]
    if curve:
        context.set_ecdh_curve(curve)
    return context
