"""Runs the same checks of imperfect targets in Consul and in lictor, and prints the statuses."""

import functools
import json
import ssl
import sys
import urllib.request
from pathlib import Path

import targets
from targets import BODY, OK, P256, expecting, grpc, header, http, tcp

sys.path.append(str(Path(__file__).resolve().parents[2]))
from support import CONSUL, LICTOR, ROOT, SERVER, Site, address, until  # noqa: E402

P521 = "-newkey ec -pkeyopt ec_paramgen_curve:P-521"


def passing_http():
    return {
        "folded header": header(b"X-Policy: a;\r\n    b"),
        "space before a colon": header(b"Cache-Control : no-store"),
        "space in a header name": header(b"Powered By: x"),
        "empty header name": header(b": x"),
        "Latin-1 header": header(b"Server: caf\xe9"),
        "control character in a header": header(b"Server: a\x01b"),
        "300 headers": header(b"\r\n".join([b"Set-Cookie: a=b"] * 300)),
        "header of 200 kB": header(b"X-Debug: " + b"x" * 200_000),
        "repeated length": header(b"Content-Length: 2"),
        "line feeds only": http(b"HTTP/1.1 200 OK\nServer: x\n\nok"),
        "no reason": http(b"HTTP/1.1 200\r\n" + BODY),
        "two spaces before the status": http(b"HTTP/1.1  200 OK\r\n" + BODY),
        "HTTP/1.0 without a length": http(b"HTTP/1.0 200 OK\r\n\r\nok"),
        "HTTP/1.0 with chunks": http(b"HTTP/1.0 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n"),
        "HTTP/2.0 in a status line": http(b"HTTP/2.0 200 OK\r\n" + BODY),
        "short body": http(OK + b"Content-Length: 40\r\n\r\nok"),
        "long body": http(OK + BODY + b"\r\nmore"),
        "malformed chunk": http(OK + b"Transfer-Encoding: chunked\r\n\r\nxyz\r\n"),
        "invalid gzip": header(b"Content-Encoding: gzip"),
        "endless body": http(OK + b"\r\n", then=targets.keep_writing),
        "204 with a body": http(b"HTTP/1.1 204 No Content\r\n" + BODY),
        "interim responses": http(b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Early Hints\r\n\r\n" + OK + BODY),
        "response before the request": targets.eager(),
        "relative redirect": expecting(b"GET /a%20b ", b"302 Found\r\nLocation: a b"),
        "Latin-1 redirect": expecting(b"GET /%E9 ", b"302 Found\r\nLocation: /\xe9"),
        "redirect of a PUT": expecting(b"GET /a ", b"301 Moved\r\nLocation: /a", Method="PUT"),
        "space in the URL": expecting(b"GET /a%20b ", path="/a b"),
    }


def passing_others(tls):
    return {
        "version 1 certificate": http(tls=tls(signing="")),
        "version 1 certificate, TLS 1.2": http(tls=tls(signing="", version="TLSv1_2")),
        "expired certificate": http(tls=tls(signing="-days 0")),
        "SHA-1 certificate": http(tls=tls(f"{P256} -sha1")),
        "RSA-1024": http(tls=tls("-newkey rsa:1024")),
        "RSA-1024, TLS 1.2": http(tls=tls("-newkey rsa:1024", version="TLSv1_2")),
        "P-521 certificate": http(tls=tls(P521)),
        "Ed25519 certificate": http(tls=tls("-newkey ed25519")),
        "critical extension": http(tls=tls(f"{P256} -addext 1.2.3.4=critical,ASN1:NULL")),
        "optional client certificate": http(tls=tls(verify=ssl.CERT_OPTIONAL)),
        "TCP, silent": tcp(targets.wait_for_close),
        "TCP, closed at once": tcp(lambda _: None),
        "TCP, endless banner": tcp(targets.keep_writing),
        "gRPC, unknown field": grpc(b"\x12\x01a\x08\x01"),
        "gRPC, large headers": grpc(headers=[("x-debug", "x" * 100)] * 130),
        "gRPC, version 1 certificate, no ALPN": grpc(tls=tls(signing="")),
    }


def critical(tls):
    return {
        "no status line": http(b"ok\r\n"),
        "unfinished headers": http(OK),
        "reset": {"HTTP": f"http://{targets.listen(targets.reset)}/"},
        "no response": http(b"", then=targets.wait_for_close),
        "redirect loop": http(b"HTTP/1.1 302 Found\r\nLocation: /\r\n" + BODY),
        "redirect without a location": http(b"HTTP/1.1 302 Found\r\n" + BODY),
        "conflicting lengths": header(b"Content-Length: 3"),
        "verified, self-signed": http(tls=tls(), TLSSkipVerify=False),
        "verified, version 1": http(tls=tls(signing=""), TLSSkipVerify=False),
        "required client certificate": http(tls=tls(verify=ssl.CERT_REQUIRED)),
        "gRPC, not serving": grpc(b"\x08\x02"),
        "gRPC, unimplemented": grpc(status="12"),
    }


def passing_only_in_consul(tls):
    """The manual must list each name."""
    return {
        "empty `Content-Length`": http(OK + b"Content-Length:\r\n\r\n"),
        "TLS 1.1": http(tls=tls(version="TLSv1_1")),
        "CBC ciphers": http(tls=tls(version="TLSv1_2", ciphers="ECDHE-ECDSA-AES128-SHA")),
        "RSA key exchange": http(tls=tls("-newkey rsa:2048", version="TLSv1_2", ciphers="AES128-GCM-SHA256")),
        "P-521 key exchange": http(tls=tls(curve="secp521r1")),
        "P-521 certificate with TLS 1.2": http(tls=tls(P521, version="TLSv1_2")),
    }


def call(number, path, body=None):
    request = urllib.request.Request(f"http://{address(number)}:8500/v1/agent/{path}")
    if body:
        request.method, request.data = "PUT", json.dumps(body).encode()
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as response:
        return json.loads(response.read() or "null")


class Targets(Site):
    def test_statuses_equal_those_of_consul_or_are_documented(self):
        tls = functools.partial(targets.tls_context, self.folder)
        different = passing_only_in_consul(tls)
        groups = [
            (passing_http() | passing_others(tls), ["passing", "passing"]),
            (critical(tls), ["critical", "critical"]),
            (different, ["passing", "critical"]),
        ]
        rows = [(name, check, expected) for checks, expected in groups for name, check in checks.items()]
        for number, program in enumerate([CONSUL, LICTOR], 1):
            self.agent(program, number, SERVER.format(1)).start().ready()
            for name, check, _ in rows:
                common = {"Name": name, "Interval": "1s", "Timeout": "3s", "Status": "warning"}
                call(number, "check/register", check | common)
        results = {}

        def all_have_had_their_status():
            for at in 0, 1:
                checks = call(at + 1, "checks")
                for name, _, expected in rows:
                    if results.get((name, at), {}).get("Status") != expected[at]:
                        results[name, at] = checks[name]
            return all(results[name, at]["Status"] == expected[at] for name, _, expected in rows for at in (0, 1))

        try:
            until(all_have_had_their_status, "the expected statuses")
        finally:
            for name, _, expected in rows:
                statuses = [results[name, at]["Status"] for at in (0, 1)]
                note = "" if statuses == expected else [results[name, at]["Output"] for at in (0, 1)]
                print(f"{name:40} Consul: {statuses[0]:9} lictor: {statuses[1]:9}{note}")
        page = " ".join(Path(ROOT, "src/manual/differences.md").read_text().split())
        for name in different:
            self.assertIn(name, page)
            self.assertIn("use a `tcp` or script check", results[name, 1]["Output"])
