"""`import -follow` while its source and the copier itself fail."""

import shutil
import signal
from pathlib import Path

from machines import ACL, CONSUL, LICTOR, PATIENCE, Site, leader_of, meanwhile, until


def instance(number, status="passing"):
    return {"Node": f"ext{number}", "Address": f"10.0.0.{number}", "Service": {"Service": "web", "Port": 80},
            "Check": {"Name": "c", "ServiceID": "web", "Status": status, "Definition": {"TCP": "web:80", "Interval": "5s"}}}


class Follow(Site):
    def setUp(self):
        super().setUp()
        self.new = self.server(LICTOR, 9)

    def follow(self, old):
        return self.spawn(self.new, LICTOR, "import", "--from", old.http, "--follow")

    def expect(self, *numbers):
        until(lambda: self.new.dig("web.service.consul") == [f"10.0.0.{number}" for number in numbers], f"instances {numbers}")

    def test_nothing_is_removed_through_ten_elections_and_the_death_of_the_copier(self):
        servers = self.three_consuls("autopilot { cleanup_dead_servers = false }")
        old = servers[0]
        for number in (1, 2):
            old.put("catalog/register", instance(number))
        copier = self.follow(old)
        self.expect(1, 2)
        before = self.new.get("catalog/service/web")
        with meanwhile(lambda: self.new.dig("web.service.consul")) as answers:
            for _ in range(10):
                leader = leader_of(servers)
                leader.kill()
                leader.start()
                for server in servers:
                    server.ready()
            second = self.follow(old)
            until(lambda: "another `lictor import -follow` is running" in second.said(), "the second copier")
            self.assertIn("another", self.new.run("import", "--remove", code=1))
            # It could otherwise take over before the leader's next pass notices the free lock.
            second.send_signal(signal.SIGSTOP)
            copier.kill()
            until(lambda: "not updated since" in self.new.run("dig", "-explain", "web.service.consul"), "the age")
            self.assertRegex(self.new.log(), "no longer updates its copies.* age=")
            second.send_signal(signal.SIGCONT)
            until(lambda: "written" in second.said(), "the second copier's turn")
        self.assertEqual({str(answer) for answer in answers}, {"['10.0.0.1', '10.0.0.2']"})
        self.assertEqual(self.new.get("catalog/service/web"), before)
        until(lambda: "not updated" not in self.new.run("dig", "-explain", "web.service.consul"), "fresh copies")

    def test_copies_follow_their_source_until_they_are_removed(self):
        old = self.server(CONSUL, 1)
        for number in (1, 2, 3) * 20:
            old.put("catalog/register", instance(number))
        copier = self.follow(old)
        self.expect(1, 2, 3)
        self.new.run("compare", "--old", old.http)
        earlier = len(copier.said())
        old.put("catalog/register", instance(2, "critical"))
        self.expect(1, 3)
        until(lambda: " 1 written, 0 removed\n" in copier.said()[earlier:], "a round that writes only the change")
        old.put("catalog/deregister", {"Node": "ext3"})
        self.expect(1)
        # What the new cluster loses comes back, also after its restart.
        self.new.kill()
        self.new.start().ready().put("catalog/deregister", {"Node": "ext1"})
        self.new.put("catalog/register", instance(7))
        self.expect(1, 7)
        # A source that has lost its data takes nothing away, and the next copier knows that too.
        copier.terminate()
        self.assertEqual(copier.wait(PATIENCE), 0)
        old.kill()
        shutil.rmtree(old.data + "/raft")
        old.start().ready().put("catalog/register", instance(4))
        copier = self.follow(old)
        until(lambda: "fell below" in copier.said(), "the warning")
        self.expect(1, 4, 7)
        copier.terminate()
        copier.wait(PATIENCE)
        self.new.run("import", "--remove")
        self.assertEqual([node["Node"] for node in self.new.get("catalog/nodes")], ["ext7", "m9"])

    def test_service_that_the_token_may_not_read_stays(self):
        old = self.server(CONSUL, 1, ACL)
        old.put("catalog/register", instance(1))
        self.new.run("import", "--from", old.http)
        rules = 'node_prefix "" { policy = "read" } service_prefix "" { policy = "read" } service "web" { policy = "deny" }'
        old.put("acl/policy", {"Name": "most", "Rules": rules})
        token = Path(self.folder, "token")
        token.write_text(old.put("acl/token", {"Policies": [{"Name": "most"}]})["SecretID"])
        copier = self.spawn(self.new, LICTOR, "import", "--from", old.http, "--follow", "--token-file", token)
        until(lambda: "may not read every service" in copier.said() or copier.poll() is not None, "the warning")
        self.assertIn("may not read every service; nothing is removed", copier.said())
        self.assertEqual(self.new.dig("web.service.consul"), ["10.0.0.1"])
