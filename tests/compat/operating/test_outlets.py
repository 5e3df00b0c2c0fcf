"""What an agent hands to others: watches, syslog, statsd, and the bundle of `lictor debug`."""

import base64
import json
import os
import socket
import tarfile
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

from place import ACL, LICTOR, MASTER, SERVER, Place, address, manual, meanwhile, until

OWN_MOUNTS = ["unshare", *(["--map-root-user"] if os.geteuid() else []), "--mount"]


class Outlets(Place):
    def datagrams(self, family, place):
        """Listens, and returns a function that gives all that came so far."""
        listener, came = self.enterContext(socket.socket(family, socket.SOCK_DGRAM)), []
        listener.bind(place)

        def read():
            try:
                while True:
                    came.append(listener.recv(65536, socket.MSG_DONTWAIT).decode())
            except BlockingIOError:
                return "".join(came)
        return read

    def test_a_reload_runs_only_changed_watches(self):
        posted = []

        class Hook(BaseHTTPRequestHandler):
            def do_POST(self):
                assert int(self.headers["X-Consul-Index"]) and self.headers["Content-Type"] == "application/json"
                posted.append(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
                self.send_response_only(200)
                self.end_headers()

        hook = self.enterContext(HTTPServer((address(9), 9000), Hook))
        threading.Thread(target=hook.serve_forever, daemon=True).start()
        self.addCleanup(hook.shutdown)
        os.chmod(self.write("write-motd", f'#!/bin/sh\ntest "$CONSUL_INDEX" && cat >> {self.folder}/motd'), 0o755)
        files = manual("watches", "app/motd").replace("/usr/local/bin", self.folder).replace("127.0.0.1", address(9))
        server = self.with_files(files)
        until(lambda: posted == [[]] and self.read("motd") == "null\n", "the first runs")
        self.write("conf/a.hcl", files.replace('"web"', '"consul"'))
        server.run("reload")
        until(lambda: len(posted) == 2, "the changed watch")
        self.assertEqual(posted[1][0]["Service"]["ID"], "consul")
        server.put("kv/app/motd", "hi")
        until(lambda: "aGk=" in self.read("motd"), "the change")
        printed = json.loads(server.run("watch", "-type", "key", "-key", "app/motd"))
        self.assertEqual([json.loads(line) for line in self.read("motd").splitlines()], [None, printed])

    def test_watches_outlive_handlers_and_servers(self):
        server, client = self.cluster(1, """watches = [
            { type = "nodes" args = ["/no/such"] }, { type = "services" handler = "echo oops; exit 3" },
            { type = "connect_roots" args = ["true"] },
            { type = "checks" handler_type = "http" http_handler_config { path = "http://%s:1/hunter2" } },
            { type = "key" key = "/a b" timeout = "1s" handler = "grep -q null && sleep 999; touch %s/$PPID" },
        ]""" % (address(9), self.folder))
        lines = ["cannot run `/no/such`", "3: oops", "Unsupported watch type", "refused", "killed after its `timeout`"]
        until(lambda: all(line in client.log() for line in lines), "a line for each")
        self.assertNotIn("hunter2", client.log())
        server.kill()
        server.start().ready().put("kv/a%20b", "1")
        until(lambda: os.path.exists(f"{self.folder}/{client.process.pid}"), "the next run")

    def test_syslog_and_statsd_come_late(self):
        dog = manual("metrics", "dogstatsd_addr").replace("127.0.0.1", address(9))
        plain = self.datagrams(socket.AF_INET, (address(8), 8125))
        server = self.agent(LICTOR, 1, SERVER.format(1), dog, f'statsd_addr = "{address(8)}:8125" syslog_facility = "daemon"')
        os.mkdir(f"{self.folder}/dev")
        server.under = [*OWN_MOUNTS, "sh", "-c", f'mount --bind {self.folder}/dev /dev && exec "$0" "$@"']
        server.flags = ["-syslog"]
        server.start().ready()
        until(lambda: "failed to send metrics to statsd" in server.log(), "the line")
        dog = self.datagrams(socket.AF_INET, (address(9), 8125))
        syslog = self.datagrams(socket.AF_UNIX, f"{self.folder}/dev/log")
        until(lambda: "sending metrics to statsd has resumed" in syslog(), "both")
        self.assertIn(f"<29>consul[{server.process.pid}]: ", syslog())
        self.assertIn("consul.autopilot.healthy:1|g|#env:prod\n", dog())
        self.assertRegex(plain(), r"consul.raft.apply:\d+\|c\n")
        self.assertEqual(server.log().count("failed to write to syslog"), 1)

    def test_a_bundle_has_no_secret(self):
        key = base64.b64encode(os.urandom(32)).decode()
        server = self.server(LICTOR, 1, ACL, f"""encrypt = "{key}" node_meta {{ db_password = "hunter2" }}
            http_config {{ response_headers {{ Authorization = "hunter2" }} }}
            watches {{ type = "key" key = "a" token = "{MASTER}" handler = "cat; exit 1" }}
            service {{ name = "web" token = "{MASTER}" meta {{ api_key = "hunter2" }}
                check {{ http = "http://u:hunter2@{address(9)}:1/?token=hunter2" interval = "1s" status = "passing" }} }}""")

        def work():
            server.ask("GET", f"acl/info/{MASTER}")
            server.put(f"kv/a?token={MASTER}", "hunter2")
            server.must("DELETE", "kv/a")

        with meanwhile(work):
            self.sh(server, "lictor debug -duration 2s -output b/")
        with tarfile.open(f"{self.folder}/b.tar.gz") as bundle:
            files = {file.name[2:]: bundle.extractfile(file).read().decode() for file in bundle if file.isfile()}
        self.assertIn("/v1/kv/a", files["agent.log"])
        self.assertIn("DebugConfig", files["agent.json"])
        self.assertIn("consul.raft", files["metrics-002.json"])
        self.assertIn("synchronisation", files["tasks-001.json"])
        for name, text in files.items():
            for secret in MASTER, key, "hunter2", base64.b64encode(b"hunter2").decode():
                self.assertEqual([line for line in text.splitlines() if secret in line], [], name)
        full = "mount -t tmpfs -o size=4k none full; lictor debug -output full/b || ls -A full"
        said = self.sh(server, f"mkdir full; {' '.join(OWN_MOUNTS)} sh -ec '{full}'")
        self.assertRegex(said, r"cannot write the bundle.*No space left.*\n$")
