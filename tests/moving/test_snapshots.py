"""Snapshots between a real Consul and lictor, in both directions, and `compare`."""

import base64
import glob
import hashlib
import io
import json
import random
import tarfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import sample
from machines import ACL, CONSUL, LICTOR, Site, address, meanwhile, until

REQUESTS = [("GET", path, None) for path in [
    "kv/app/bytes", "kv/app/empty", "kv/plain", "kv/app/?recurse", "agent/self", "acl/tokens", "acl/token/self",
    "operator/raft/configuration", "query/near/explain", "snapshot?stale", "health/service/web", "agent/metrics"]]
REQUESTS += [
    ("PUT", "kv/app/new", "x"), ("PUT", "kv/new", "x"), ("DELETE", "kv/app/new", None), ("PUT", "event/fire/e", None),
    ("PUT", "acl/bootstrap", None), ("PUT", "session/create", {}),
    ("PUT", "catalog/register", {"Node": "Other", "SkipNodeUpdate": True, "Service": {"Service": "db"}}),
    ("PUT", "catalog/register", {"Node": "ext1", "SkipNodeUpdate": True, "Check": {"Name": "c"}})]


def with_records(snapshot, records, wrong_sum=b""):
    """The same snapshot with more bytes at the end of its state."""
    with tarfile.open(fileobj=io.BytesIO(snapshot)) as tar:
        state = tar.extractfile("state.bin").read() + records
        meta = json.dumps({**json.load(tar.extractfile("meta.json")), "Size": len(state)}).encode()
    files = {"meta.json": meta, "state.bin": state}
    files["SHA256SUMS"] = "".join(f"{hashlib.sha256(data + wrong_sum).hexdigest()}  {name}\n" for name, data in files.items()).encode()
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w:gz", compresslevel=1, format=tarfile.USTAR_FORMAT) as tar:
        for name, data in files.items():
            entry = tarfile.TarInfo(name)
            entry.size = len(data)
            tar.addfile(entry, io.BytesIO(data))
    return packed.getvalue()


def pair(kind, key, value):
    """A record `{Key, Value}`."""
    key, value = (b"\xda" + len(text).to_bytes(2, "big") + text for text in (key, value))
    return bytes([kind]) + b"\x82\xa3Key" + key + b"\xa5Value" + value


class Snapshots(Site):
    maxDiff = None

    def setUp(self):
        super().setUp()
        self.old = self.server(CONSUL, 1, ACL, "connect { enabled = true }")
        self.new = self.server(LICTOR, 2, ACL, 'log_level = "debug"')
        self.secrets = sample.fill(self.old)
        status, self.snapshot, _ = self.old.ask("GET", "snapshot")
        self.assertEqual(status, 200, self.snapshot)
        self.restored = self.new.run("snapshot", "restore", self.file(self.snapshot))

    def file(self, content):
        Path(self.folder, "a.snap").write_bytes(content)
        return self.folder + "/a.snap"

    def compare(self, *words, code=0, old=None):
        return self.new.run("compare", "--old", "http://" + (old or self.old).http, *words, code=code)

    def test_restored_cluster_answers_as_the_old_one(self):
        report = json.loads(self.compare("--old-dns", self.old.dns, "-format", "json"))
        self.assertGreaterEqual(report["Questions"], 59)
        self.assertEqual(report["Different"], 0)
        self.assertEqual(self.new.get("kv/?recurse"), self.old.get("kv/?recurse"))
        self.assertIn("configuration entries (1): lictor has no service mesh", self.restored)

    def test_each_token_may_do_the_same(self):
        self.assertEqual((len(self.secrets), len(REQUESTS)), (7, 20))
        for secret in self.secrets:
            old, new = ([(request, agent.ask(*request, token=secret)[0]) for request in REQUESTS] for agent in (self.old, self.new))
            self.assertEqual(old, new, secret)

    def test_watcher_with_consuls_index_is_woken_and_sees_the_next_change(self):
        # A watcher that slept would outlast the test's patience.
        status, _, index = self.new.ask("GET", f"kv/plain?wait=10m&index={self.old.ask('GET', 'kv/?recurse')[2]}")
        self.assertEqual(status, 200)
        with ThreadPoolExecutor() as pool:
            waiting = pool.submit(self.new.ask, "GET", f"kv/plain?raw&wait=10m&index={index}")
            self.new.put("kv/plain", "next")
            self.assertEqual(waiting.result()[1], b"next")

    def go_back(self):
        back = self.server(CONSUL, 3, ACL)
        self.new.run("snapshot", "save", self.folder + "/back.snap")
        back.run("snapshot", "restore", self.folder + "/back.snap")
        return back

    def test_consul_restores_what_lictor_saved(self):
        self.new.put("catalog/deregister", {"Node": self.old.name})
        back = self.go_back()
        self.assertEqual(sample.answers(back), sample.answers(self.old))
        self.compare(old=back)
        self.assertEqual(back.ask("PUT", "acl/bootstrap", token="")[0], 403)
        back.stop()
        self.assertEqual(sample.answers(back.start().ready()), sample.answers(self.old))

    def test_consul_restores_the_default_of_named_ports(self):
        locality = {"Region": "eu", "Zone": "eu-a"}
        ports = [{"Name": "admin", "Port": 81}, {"Name": "sql", "Port": 5432, "Default": True}]
        service = {"Service": "multi", "Ports": ports, "Priority": 0, "Locality": locality}
        for status in ["passing", "critical"]:
            self.new.put("catalog/register", {"Node": "multi", "Address": "10.0.0.7", "Locality": locality,
                                              "Service": service, "Check": {"Name": "c", "Status": status}})
        before = self.new.get("health/service/multi")
        self.assertEqual(self.go_back().get("catalog/service/multi")[0]["ServicePort"], 5432)
        self.new.run("snapshot", "restore", self.folder + "/back.snap")
        self.assertEqual(self.new.get("health/service/multi"), before)

    def test_consul_survives_what_only_lictor_takes(self):
        odd = [("POST", "query", {"Name": f"t{number}", "Service": {"Service": text},
                                  "Template": {"Type": "name_prefix_match", "Regexp": regexp}})
               for number, (regexp, text) in enumerate([("(?<n>a)", "web"), ("a{1001}", "web"), ("", "${1 + 1}")])]
        odd += [("PUT", "catalog/register", {"Node": "odd", "Address": "no host", "Service": {"Service": "odd", "Port": 1, **more}})
                for more in [{"ID": "a", "Meta": {"consul-a.b": "c"}}, {"ID": "b", "Kind": "new", "Proxy": {"Config": 7}},
                             {"ID": "c", "Kind": "connect-proxy"}, {"ID": "d", "Kind": "terminating-gateway", "Tags": [""]}]]
        odd += [("PUT", "catalog/register", {"Node": "ODD", "SkipNodeUpdate": True, "Check": {"Name": "c", "Status": "so-so"}}),
                ("PUT", "kv/%ff", "x"), ("PUT", "acl/token", {"TemplatedPolicies": [{"TemplateName": "builtin/dns"}]})]
        self.assertGreater([self.new.ask(*request)[0] for request in odd].count(200), 6)
        before = [self.new.get(path) for path in ["query", "catalog/node/odd"]]
        self.assertTrue(self.go_back().put("kv/alive", "yes"))
        self.new.run("snapshot", "restore", self.folder + "/back.snap")
        self.assertEqual([self.new.get(path) for path in ["query", "catalog/node/odd"]], before)

    def test_unknown_records_are_counted_and_no_secret_is_shown(self):
        more = b"\x4d\x92\x01\x80" + pair(31, b"server-management-token", b"all-powerful") + pair(2, b"last", b"1")
        said = self.new.run("snapshot", "inspect", self.file(with_records(self.snapshot, more)))
        self.assertRegex(said, r"records of type 77 +1 ")
        self.assertIn("records of the mesh's CA", said)
        said += self.new.run("snapshot", "inspect", "-format", "json", self.folder + "/a.snap")
        said += self.new.run("snapshot", "restore", self.folder + "/a.snap")
        self.assertEqual(self.new.get("kv/last?raw"), 1)
        said += self.new.run("snapshot", "restore", self.file(with_records(self.snapshot, more[:50])), code=1)
        for secret in {*self.secrets, "PRIVATE KEY", "server-management-token", "all-power"} - {"anonymous"}:
            self.assertNotIn(secret, said + self.new.log())

    def test_bad_input_changes_nothing_and_says_what_to_do(self):
        self.new.put("kv/live", "1")
        before = sample.answers(self.new)
        for number in range(200):
            cut = self.snapshot[:(len(self.snapshot) - 1) * number // 199]
            self.assertEqual(self.new.ask("PUT", "snapshot?force", cut)[0], 500, len(cut))
        for content, advice in [(self.snapshot[:999], "copy the file again"),
                                (with_records(self.snapshot, b"", wrong_sum=b"x"), "hash check failed"),
                                (with_records(self.snapshot, b"\x02\xc1"), "MessagePack"),
                                (with_records(self.snapshot, b"\x41\x80"), "Consul Enterprise"),
                                (self.snapshot, 'the key "live" was written here')]:
            self.assertIn(advice, self.new.run("snapshot", "restore", self.file(content), code=1))
        self.old.put("acl/policy", {"Name": "reader", "Rules": 'acl = "read"'})
        reader = self.file(self.old.put("acl/token", {"Policies": [{"Name": "reader"}]})["SecretID"].encode())
        self.assertIn('acl = "write"', self.new.run("import", "--from", self.old.http, "--token-file", reader, code=1))
        self.assertIn("may not read", self.compare("-old-token-file", reader, code=1))
        self.assertIn("is not a lictor agent", self.new.run("import", "-from", self.new.http, "-http-addr", self.old.http, code=1))
        self.assertIn("the same cluster", self.new.run("import", "-from", self.new.http, code=1))
        self.assertEqual(sample.answers(self.new), before)
        abroad = self.server(LICTOR, 3, 'datacenter = "dc2"')
        self.assertIn('from the datacenter "dc1"', abroad.run("import", "-from", self.old.http, code=1))
        self.assertEqual(abroad.ask("GET", "kv/plain")[0], 404)
        self.new.run("import", "-from", self.old.http, "-force")
        self.assertEqual(self.new.ask("GET", "kv/live")[0], 404)

    def test_folder_of_a_dead_server_is_restored(self):
        self.old.put("kv/newest", "1")
        self.old.ask("GET", "snapshot")
        self.old.kill()
        self.assertIn("up to index", self.new.run("snapshot", "restore", self.old.data))
        self.assertEqual(self.new.get("kv/newest?raw"), 1)
        state = Path(glob.glob(self.old.data + "/raft/snapshots/*/state.bin")[0])
        state.write_bytes(state.read_bytes().replace(b"vvv", b"vvw", 1))
        self.assertIn("CRC", self.new.run("snapshot", "inspect", str(state.parent), code=1))

    def test_dns_answers_while_54_megabytes_are_restored(self):
        values = random.Random(1)
        keys = b"".join(pair(2, b"big/%d" % number, base64.b64encode(values.randbytes(800))) for number in range(50_000))
        large = self.file(with_records(self.snapshot, keys))
        with meanwhile(lambda: self.new.dig("web.service.consul")) as answers:
            self.new.run("snapshot", "restore", large)
        self.assertEqual({str(answer) for answer in answers}, {"['10.0.0.1', '10.0.0.2']"})
        self.assertEqual(len(self.new.get("kv/big/?keys")), 50_000)

    def test_compare_refuses_one_cluster_on_both_sides(self):
        join = f'retry_join = ["{self.old.ip}"]'
        both = f'client_addr = "{address(3)} {address(4)}"'
        client = self.agent(CONSUL, 3, ACL, join, both).start().ready()
        refusal = "both HTTP addresses lead to the same cluster"
        self.assertIn(refusal, self.compare("-http-addr", client.http, code=1))
        self.assertIn(refusal, self.compare("-http-addr", f"{address(4)}:8500", old=client, code=1))
        # This token may not read the Raft configuration.
        token = self.file(self.old.put("acl/token", {"Policies": [{"Name": "names"}]})["SecretID"].encode())
        self.assertIn(refusal, self.compare("-http-addr", client.http, "-token-file", token, "-service", "db", code=1))
        self.compare("-old-token-file", token, "-service", "db")
        until(lambda: client.dig("consul.service.consul"), "DNS at the client agent")
        for dns in (self.old.dns, client.dns):
            self.assertRegex(self.compare("-dns-addr", dns, code=1), "the DNS addresses .* lead to the same cluster")

    def test_compare_names_what_is_missing_and_a_dead_side(self):
        accessor = json.loads(self.new.ask("GET", "acl/token/self", token=self.secrets[2])[1])["AccessorID"]
        self.new.put("catalog/deregister", {"Node": "ext2", "ServiceID": "web2"})
        self.new.must("DELETE", "kv/plain")
        self.new.must("DELETE", "acl/token/" + accessor)
        said = self.compare(code=2)
        for line in ["web.service.consul SRV: old 2, new 1; missing: web2 on ext2", "key plain: old 1, new 0", f"token {accessor}: "]:
            self.assertIn(line, said)
        self.compare("--service", "DB")
        self.new.put("acl/token/00000000-0000-0000-0000-000000000002", {})
        until(lambda: not self.new.dig("ext1.node.consul"), "DNS without rights")
        said = self.compare(code=2)
        self.assertIn("DNS of the new cluster has no record for any name", said)
        self.assertNotIn(".consul", said)
        self.old.kill()
        self.assertIn("old cluster: cannot reach", self.compare(code=1))
