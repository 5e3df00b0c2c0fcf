"""The UI explains afterwards when a service was out of DNS, and why."""

import socket

from browser import ENTER, TAB, PageTest, until

END, HOME, RIGHT = "\ue010", "\ue011", "\ue014"


class Availability(PageTest):
    def start(self):
        """Starts a server with the service `db`, and waits until the history has its instance in DNS."""
        agent = self.example()
        check = {"CheckID": "db", "TTL": "1h", "Status": "passing"}
        agent.put("agent/service/register", {"Name": "db", "Port": 5432, "Check": check})
        self.open("dc1/services/db", "% available", "1 of 1 in DNS")
        return agent

    def test_timeline_shows_outages_maintenance_and_their_events(self):
        agent = self.start()
        agent.put("agent/check/fail/db?note=%3Cu%3Erefused")
        self.browser.sees("outage for", "db on m1 left DNS")
        self.assertIn("<u>refused", self.browser.run("$('.availability ol').textContent"))
        agent.put("agent/check/pass/db")
        agent.put("agent/service/maintenance/db?enable=true&reason=upgrade")
        self.browser.sees("maintenance for")
        self.assertNotIn("unknown for", self.browser.text())
        masks = "['critical', 'maintenance'].map(it => getComputedStyle($('.plot .' + it)).maskImage)"
        self.assertEqual(len(set(self.browser.run(masks)) - {"none"}), 2)
        self.check_keyboard()
        self.browser.screen(390, 800)
        self.assertLessEqual(self.browser.run("document.documentElement.scrollWidth"), 390)
        self.open("dc1/services?filter=db", "%")
        self.assertIn("outage for", self.browser.run("$('.plot').ariaLabel"))

    def test_small_timelines_share_the_recorded_period_and_name_it(self):
        agent = self.start()
        agent.put("agent/service/register", {"Name": "late"})
        self.open("dc1/services/late", "% available")
        self.open("dc1/services", "%")
        box = "(it => [it.x, it.x + it.width])($(`[data-key=${arguments[0]}] .plot .passing path`).getBBox())"
        oldest, late = (self.browser.run(box, name) for name in ("consul", "late"))
        self.assertLess(oldest[0], 500)
        self.assertLess(oldest[0], late[0])
        self.assertEqual([round(oldest[1]), round(late[1])], [1000, 1000])
        for width in 1280, 390:
            self.browser.screen(width, 800)
            self.assertRegex(self.browser.text(), r"Availability, last \d+ (s|min) ")

    def test_registration_with_a_pending_check_is_not_shown_as_an_outage(self):
        agent = self.example()
        with socket.create_server(("127.0.0.1", 0)) as silent:
            check = {"HTTP": f"http://127.0.0.1:{silent.getsockname()[1]}/", "Interval": "1h", "Timeout": "1h"}
            agent.put("agent/service/register", {"Name": "db", "Check": check})
            self.open("dc1/services/db", "0 of 1 in DNS")
            self.assertTrue(self.browser.run("$('.availability ol .badge').classList.contains('maintenance')"))

    def check_keyboard(self):
        self.browser.type("Week", ENTER)
        self.assertEqual(self.browser.run("location.search"), "?since=168h")
        self.browser.press(TAB)
        for key, number in (HOME, 1), (RIGHT, 2):
            self.browser.press(key)
            self.browser.sees(f"Event {number} of")
        self.browser.press(END)
        self.assertTrue(self.browser.run("$('.availability li').ariaCurrent"))

    def test_vanished_service_keeps_its_timeline_and_can_be_dismissed(self):
        agent = self.start()
        agent.put("agent/service/deregister/db")
        until(lambda: agent.dig("db.service.consul") == [] and "Dismiss" in self.browser.text(), "the alarm")
        self.open("dc1/services/db", "db down", "vanished", "outage for", "db on m1 left DNS")
        self.open("", "db has no instances")
        self.browser.click("Dismiss")
        self.browser.click("Yes, dismiss")
        self.browser.sees("Dismissed db")
        until(lambda: "db has no instances" not in self.browser.text(), "the end of the alarm")

    def test_bad_address_is_a_problem_and_a_starting_instance_is_not(self):
        agent = self.start()
        silent = self.enterContext(socket.create_server(("127.0.0.1", 0)))
        check = {"HTTP": f"http://127.0.0.1:{silent.getsockname()[1]}", "Interval": "1h", "Timeout": "30m"}
        agent.put("agent/service/register", {"Name": "db", "ID": "new", "Check": check})
        self.browser.sees("starting new on m1", "db starting", "new starting")
        agent.put("agent/service/register", {"Name": "db", "ID": "url", "Address": "http://10.0.0.1:80"})
        self.browser.sees("bad address url on m1", "db degraded")

    def test_starting_instance_shows_why_its_check_fails(self):
        agent = self.start()
        closed = self.enterContext(socket.socket())
        closed.bind(("127.0.0.1", 0))
        check = {"TCP": f"127.0.0.1:{closed.getsockname()[1]}", "Interval": "1h"}
        agent.put("agent/service/register", {"Name": "db", "ID": "new", "Check": check})
        self.browser.sees("starting new on m1", "refused")

    def test_pages_work_without_the_history(self):
        self.example()
        self.browser.devtools("Network.enable")
        self.browser.devtools("Network.setBlockedURLs", urls=["*/catalog/history*"])
        self.open("dc1/services/web", "No history is available", "are in DNS", "Current answer")
        self.open("dc1/services", "web degraded")

    def test_labels_do_not_overlap_and_ports_do_not_wrap(self):
        agent = self.example()
        self.open("dc1/nodes/m1", "m1 alive")
        for is_enabled, label in ("true", "in maintenance"), ("false", "back from maintenance"):
            agent.put(f"agent/service/maintenance/web-1?enable={is_enabled}")
            self.browser.sees(label)
        cells = "[...document.querySelectorAll('.timeline span:has(> .badge)')]"
        self.assertFalse(self.browser.run(cells + ".some(it => it.scrollWidth > it.clientWidth)"))
        agent.put("agent/check/fail/web-1-alive?note=" + "refused+" * 50)
        self.open("dc1/dig?name=web.service.consul", "NOERROR")
        self.assertLess(self.browser.run("$('.address').offsetHeight"), 30)
