"""The agent is the only name server. BIND serves the office's zones without recursion, and unbound all other names."""

import os
import signal
import subprocess
from pathlib import Path

import dns.rcode
from clients import Clients
from topology import CLOUD_ZONE, LICTOR, SERVER, Topology, main, query, until

AARDVARK = "/usr/lib/podman/aardvark-dns"
APEX = "$TTL 30\n@ SOA ns.corp.test. root.corp.test. 1 3600 600 86400 30\n@ NS ns.corp.test.\n"
OFFICE_ZONES = {
    "corp.test": "ns A 10.0.9.53\nwiki A 10.0.9.1\nwww CNAME web.service.consul.\nmail CNAME writer.cloud.test.\n",
    "9.0.10.in-addr.arpa": "1 PTR wiki.corp.test.\n",
}
EXPECTED = {
    "web.service.consul": "192.0.2.80",
    "web": "192.0.2.80",
    "wiki.corp.test": "10.0.9.1",
    "wiki": "10.0.9.1",
    "www.corp.test": "192.0.2.80",
    "mail.corp.test": "198.51.100.2",
    "machine.cloud.test": "198.51.100.2",
    "10.0.9.1": "wiki.corp.test",
}


class OnlyResolver(Topology):
    def start_agent(self, *settings):
        web = 'service { name = "web" address = "192.0.2.80" }'
        self.dc1 = self.agent(LICTOR, 1, SERVER.format(1), "ports { dns = 53 }", web, *settings).start().ready()
        until(lambda: query(self.dc1.ip, "web.service.consul", "A").answer, "the service")

    def test_clients_resolve_all_names_and_the_recursor_sees_none_of_the_office(self):
        recursor, office = "127.0.0.200", "127.0.0.201"
        self.free_addresses = iter([office])
        zones = " ".join(f'"{zone}" = ["{office}"]' for zone in OFFICE_ZONES)
        self.start_agent(f'recursors = ["{recursor}"] dns_config {{ forward_zones {{ {zones} }} }}')
        cloud, log = self.write("cloud.test.zone", CLOUD_ZONE), Path(self.folder, "queries.log")
        self.start_unbound(f"""log-queries: yes logfile: "{log}"
            auth-zone: name: "cloud.test" zonefile: "{cloud}" for-downstream: no""", recursor)
        self.start_bind("".join(f'zone "{zone}" {{ type primary; file "{self.write(zone, APEX + records)}"; }};'
                                for zone, records in OFFICE_ZONES.items()),
                        "recursion no;")
        clients = Clients(self, search="service.consul corp.test")
        for client in clients.glibc, clients.musl, clients.go, clients.node, clients.java:
            with self.subTest(client.__name__):
                found = client(self.dc1.ip, list(EXPECTED))
                self.assertEqual({name: " ".join(it).rstrip(".") for name, it in found.items()}, EXPECTED)

        os.kill(int(Path(self.folder, office, "named.pid").read_text()), signal.SIGKILL)
        until(lambda: query(self.dc1.ip, "new.corp.test", "A").rcode() == dns.rcode.SERVFAIL, "the failure")
        until(lambda: "forwarded zone `corp.test`" in self.status(), "the problem")
        self.assertEqual(query(self.dc1.ip, "www.corp.test", "A").answer[-1][0].address, "192.0.2.80")
        self.assertEqual(query(self.dc1.ip, "host.cloud.test", "A").answer[-1][0].address, "198.51.100.1")
        self.assertIn("cloud.test", log.read_text().lower())
        self.assertNotRegex(log.read_text().lower(), "corp.test|in-addr")

    def test_podman_resolves_although_it_passes_other_spellings_back_to_the_agent(self):
        podman = "127.0.0.202"
        self.start_agent(f'dns_config {{ forward_zones {{ "dns.podman" = ["{podman}"] }} }}')
        containers = {f"db{number}": f"10.88.0.{number}" for number in range(1, 21)}
        network = self.write("podman/network", podman + "\n" + "".join(
            f"id-{name} {ip}  {name}\n" for name, ip in containers.items()))
        conf = self.write("resolv.conf", f"nameserver {self.dc1.ip}\n")
        script = 'mount --bind "$0" /etc/resolv.conf; exec "$@"'
        command = ["unshare", "--mount", "sh", "-ec", script, conf, AARDVARK, "--config", Path(network).parent]
        subprocess.run([*command, "--port", "53", "run"], check=True, stderr=subprocess.DEVNULL)
        self.addCleanup(os.kill, int(Path(network).with_name("aardvark.pid").read_text()), signal.SIGKILL)
        until(lambda: "is queried in lowercase" in self.dc1.log(), "the probes")
        for name, ip in containers.items():
            self.assertEqual(query(self.dc1.ip, f"{name}.dns.podman", "A").answer[0][0].address, ip)
        # The agent logs the form again if relayed answers have made it forget.
        self.assertEqual(self.dc1.log().count("is queried in lowercase"), 1)

    def status(self):
        command = [LICTOR, "status", "-http-addr", self.dc1.http]
        return subprocess.run(command, capture_output=True, text=True).stdout


main()
