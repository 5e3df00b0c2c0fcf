"""How the UI shows services and servers while they change and fail."""

import os
import statistics
import time
from pathlib import Path

from browser import ENTER, LICTOR, SERVER, TAB, PageTest, address, until

# WCAG 2, 1.4.3: the lowest ratio of any element's text to what is behind it.
CONTRAST = """Math.min(...[...document.querySelectorAll('body *')].filter(
  element => [...element.childNodes].some(node => node.data?.trim())).map(element => {
  const linear = part => part <= 10 ? part / 3294.6 : ((part / 255 + .055) / 1.055) ** 2.4;
  const light = colour => [.2126, .7152, .0722].reduce((sum, share, at) => sum + share * linear(colour.match(/\\d+/g)[at]), .05);
  const behind = (node, own = getComputedStyle(node).backgroundColor) => own.startsWith('rgba') ? behind(node.parentElement) : own;
  const ratio = light(getComputedStyle(element).color) / light(behind(element));
  return Math.max(ratio, 1 / ratio);
}))"""


class Health(PageTest):
    def test_service_names_the_instance_that_dns_leaves_out(self):
        agent = self.example('ui_config { dashboard_url_templates { service = "https://g.example/{{Service.Name}}/{{ Service.Meta.zone }}" } }')
        agent.put("agent/check/fail/web-3-alive?note=connection+refused")
        agent.put("agent/check/warn/web-2-alive?note=slow")
        self.open("dc1/services/web", "2 of 3 instances are in DNS.")
        self.browser.sees("web-3 critical connection refused excluded", "A 10.0.0.11 ; TTL 0 10.0.0.12 ; TTL 0 SRV")
        self.browser.click("web-3")
        self.assertRegex(self.browser.text(), r"DNS excluded: .*web-3-alive is critical since \d.*min\)")
        self.assertEqual(agent.dig("web.service.consul"), ["10.0.0.11", "10.0.0.12"])
        self.assertEqual(self.browser.run("arguments[0].href", self.browser.element("Dashboard")), "https://g.example/web/a")
        agent.put("agent/service/register", {"Name": "api.v1"})
        self.open("dc1/services/api.v1", "No instances are in DNS", "service v1, tag api")

    def test_service_names_the_selection_rules(self):
        agent = self.example('dns_config { fail_open { db = 0 } }')
        for id, priority in ("main", 1), ("spare", 2):
            check = {"CheckID": id, "TTL": "1h", "Status": "passing"}
            agent.put("agent/service/register", {"Name": "db", "ID": id, "Port": priority, "Priority": priority, "Check": check})
        self.open("dc1/services/db/instances/m1/spare", "standby: SRV only", "A and AAAA omit it: it has priority 2")
        agent.put("agent/check/fail/main")
        agent.put("agent/check/fail/spare")
        self.browser.sees("db degraded failing open", "fail_open applies, because 0 of 2 instances are healthy")

    def test_client_agent_explains_its_own_dns(self):
        self.example()
        client = self.agent(LICTOR, 2, f'ui = true retry_join = ["{address(1)}"] dns_config {{ only_passing = true }}').start().ready()
        self.base = f"http://{client.http}/ui/"
        self.open("dc1/services/web/instances/m1/web-2", "1 of 3 instances is in DNS.", "only_passing")
        self.assertEqual(client.dig("web.service.consul"), ["10.0.0.11"])
        self.open("dc1/dig", "Watch")
        self.browser.click("Watch for queries with no results")
        self.browser.sees("The last 50")
        client.dig("wbe.service.consul")
        self.browser.sees("wbe.service.consul. A", "NXDOMAIN")

    def test_change_shows_without_a_reload_and_keeps_the_readers_place(self):
        agent = self.example()
        for number in (1, 2, 3):
            agent.put(f"agent/check/pass/web-{number}-alive?note=fine-{number}")
        self.open("", "Everything is healthy")
        agent.put("agent/check/fail/web-2-alive?note=gone")
        self.browser.sees("(1) Overview", "1 service is degraded", "web-2 on m1: gone", "2 of 3 in DNS", "min since")
        self.open("dc1/services/web", "2 of 3 instances are in DNS")
        self.browser.click("web-3")
        self.browser.click("passing Simulated heartbeat of web-3")
        self.browser.run("getSelection().selectAllChildren(document.activeElement.nextElementSibling)")
        for change, seen in [("fail/web-3-alive?note=fine-3", "(2) web"), ("pass/web-3-alive?note=fine-3", "(1) web")]:
            agent.put("agent/check/" + change)
            print(f"a change shows after {until(lambda: seen in self.browser.text(), seen):.1f} s")
            place = "[String(getSelection()), document.activeElement.parentNode.dataset.key, document.activeElement.parentNode.open]"
            self.assertEqual(self.browser.run(place), ["fine-3", "web-3-alive", True])
        self.browser.matches_fresh_load("(1) web")

    def test_pages_open_without_a_leader_and_recover(self):
        settings = SERVER.format(3), f'ui = true retry_join = ["{address(1)}"]'
        first, *others = [self.agent(LICTOR, number, *settings).start() for number in (1, 2, 3)]
        self.fill(first.ready())
        self.open("dc1/cluster", "3 of 3 healthy, failure tolerance 1")
        for server in others:
            server.kill()
        self.browser.sees("No leader since")
        slowest = max(self.browser.run("performance.now()") for _ in self.each_page("No leader since"))
        print(f"without a leader, the slowest page opens in {slowest:.0f} ms")
        self.open("", "The cluster has no leader")
        first.kill()
        self.browser.sees("The agent is not responding", "The data shown is from", "web-3 on m1")
        for server in [first, *others]:
            server.start()
        self.browser.sees("3 of 3 healthy", "1 service is degraded")
        until(lambda: not self.browser.run("$('aside').textContent"), "the end of the notices")
        self.browser.matches_fresh_load()

    def test_pages_suit_a_phone_a_keyboard_and_both_colour_schemes(self):
        agent = self.example()
        agent.put("agent/check/fail/web-3-alive?note=" + "long" * 99)
        agent.put("agent/check/pass/web-1-alive?note=its-output")
        self.browser.screen(390, 800)
        for path in self.each_page():
            self.assertLessEqual(self.browser.run("document.documentElement.scrollWidth"), 390, path)
            for scheme in ["dark", "light"]:
                self.browser.devtools("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": scheme}])
                self.assertGreaterEqual(self.browser.run(CONTRAST), 4.5, (path, scheme))
        self.open("", "is degraded")
        for stop, seen in [("web", "are in DNS"), ("web-1", "heartbeat of web-1"), ("passing Simulated heartbeat of web-1", "its-output")]:
            until(lambda: self.browser.press(TAB) or self.browser.run("document.activeElement.textContent") == stop, stop)
            self.assertNotIn(seen, self.browser.text())
            self.browser.press(ENTER)
            self.browser.sees(seen)

    def test_ten_thousand_services_cost_a_fraction_of_their_rows(self):
        agent = self.example()
        for node in range(200):
            steps = [{"Service": {"Verb": "set", "Node": f"n{node}", "Service": {"ID": f"s{node}-{it}", "Service": f"s{node}-{it}"}}} for it in range(50)]
            agent.put("txn", [{"Node": {"Verb": "set", "Node": {"Node": f"n{node}", "Address": "10.0.0.1"}}}, *steps])
        self.browser.devtools("Performance.enable", timeDomain="threadTicks")
        self.open("dc1/services", "10,002 services")
        opening = self.processor_ms()
        self.assertEqual(self.browser.run("$('tbody').rows.length"), 100)
        self.browser.press("/")
        letters = [self.cost(lambda: self.browser.press(letter)) for letter in "S99-49"]
        self.browser.sees("1 of 10,002", "s99-49")
        self.assertEqual(self.browser.run("location.search"), "?filter=S99-49")
        self.open("dc1/services", "10,002 services")
        share = self.share_of_a_core_while_a_node_changes(agent)
        whole = self.cost(lambda: self.browser.click("Show 9,902 more"))
        print(f"processor time: rows {opening:.0f} ms, a letter up to {max(letters):.0f} ms, all rows {whole:.0f} ms; agent {share:.0%}")
        self.assertLess(opening, whole / 2)
        self.assertLess(statistics.median(letters), whole / 10)
        self.assertLess(share, 0.6, "without throttling, the list's blocking query takes a whole core")

    def processor_ms(self):
        self.browser.run("new Promise(done => requestAnimationFrame(() => setTimeout(done)))")
        return next(1000 * it["value"] for it in self.browser.devtools("Performance.getMetrics")["metrics"] if it["name"] == "TaskDuration")

    def cost(self, action):
        before = self.processor_ms()
        action()
        return self.processor_ms() - before

    def share_of_a_core_while_a_node_changes(self, agent):
        def used():
            return sum(map(int, Path(f"/proc/{agent.process.pid}/stat").read_text().split()[13:15])) / os.sysconf("SC_CLK_TCK")

        # The page pauses after an answer; a change within that time would be answered without a wait.
        time.sleep(2)
        before, begun = used(), time.monotonic()
        for number in range(100):
            agent.put("catalog/register", {"Node": "n0", "Address": f"10.0.1.{number}"})
            time.sleep(0.05)
        return (used() - before) / (time.monotonic() - begun)
