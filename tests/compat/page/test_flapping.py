"""The overview has one row for a service or a node, however many of its checks flap."""

from browser import PageTest, until

BADGES = """[...document.querySelectorAll('ol.problems li')].filter(it => it.querySelector('a').text === arguments[0])
  .map(row => [...row.querySelectorAll('.badge')].map(it => it.textContent).join(' '))"""


class Flapping(PageTest):
    def flap(self, agent, check, **fields):
        agent.put("agent/check/register", {"Name": check, "TTL": "1h", "Status": "passing", **fields})
        for verb in ["fail", "pass"] * 3:
            agent.put(f"agent/check/{verb}/{check}?note={verb}ed")

    def expect_row(self, name, badges):
        until(lambda: self.browser.run(BADGES, name) == [badges], f"one row for {name} with the badges {badges}")

    def test_service_has_one_row(self):
        agent = self.example()
        agent.put("agent/service/register", {"Name": "db"})
        for check in "a", "b", "c":
            self.flap(agent, check, ServiceID="db")
        self.open("", "check a on m1 flaps", "check b on m1 flaps")
        self.expect_row("db", "flapping")
        self.expect_row("web", "degraded")
        agent.put("agent/check/fail/a?note=refused")
        self.expect_row("db", "down flapping")
        self.browser.sees("(2) Overview", "db on m1: refused", "now critical check b", "and 1 more check")
        agent.put("agent/service/maintenance/db?enable=true")
        self.expect_row("db", "maintenance flapping")
        self.browser.matches_fresh_load("(2) Overview")

    def test_node_has_one_row(self):
        agent = self.example()
        self.flap(agent, "disk")
        agent.put("agent/check/fail/disk")
        self.open("", "check disk on m1 flaps")
        self.expect_row("m1", "node failed flapping")
