"""The UI during an incident in a site with 30 services on 8 nodes."""

import base64
import os
import time
from pathlib import Path

from browser import ROOT, PageTest, until
from shop import AFFECTED, Shop

# Each page's text during the incident, and after the recovery.
PAGES = {
    "overview": ("1 service is down and 1 node has failed", "Everything is healthy"),
    "services": ("payments down 0 of 2 in DNS", "healthy 30"),
    "services/api": ("2 of 3 instances are in DNS", "3 of 3 instances are in DNS"),
    "nodes": ("m7 failed", "alive 7"),
    "nodes/m7": ("Remove node", "m7 alive"),
}


class Incident(PageTest):
    def texts(self, selector):
        return self.browser.run("[...document.querySelectorAll(arguments[0])].map(it => it.textContent)", selector)

    def test_problems_are_ranked_and_pages_follow_the_failure_and_the_recovery(self):
        shop = Shop(self)
        # Windows, unlike tabs, all stay visible. They use several agents, as a browser has six connections to each.
        windows = {}
        for number, (page, (_, healthy)) in enumerate(PAGES.items()):
            self.base = f"http://{shop.clients[number % 3].http if number else shop.agent.http}/ui/dc1/"
            windows[page] = self.browser.send("/window/new", type="window")["handle"]
            self.browser.switch(windows[page])
            self.open(page, healthy)
        shop.fail()
        self.compare(windows, 0)
        self.browser.switch(windows["overview"])
        self.check_overview(shop)
        self.browser.switch(windows["services"])
        self.check_service_list()
        self.browser.switch(windows["nodes"])
        self.assertEqual(sorted(self.texts("tbody .chip")), ["leader", "server", "server", "server"])
        self.assertRegex(self.browser.text(), r"m7 failed for .* 0 of 14 in DNS \S+ \d+\.\d+\.\d+ .*m4 alive")
        shop.recover()
        self.compare(windows, 1)

    def compare(self, windows, phase):
        for page, window in windows.items():
            self.browser.switch(window)
            self.browser.sees(PAGES[page][phase])
            self.browser.matches_fresh_load()

    def check_overview(self, shop):
        self.assertEqual(self.texts(".problems .subject"), [
            "payments 0 of 2 in DNS ", "m7 affects 14 services", "search 3 of 3 in DNS ", "reports 0 of 1 in DNS ",
        ])
        self.assertEqual(sorted(self.texts(".problems .chip a")), sorted(AFFECTED))
        self.browser.sees("(3) Overview", "1 down 14 degraded 13 healthy", "1 failure tolerated", "queries/s",
                          "failed node m7")
        self.browser.screen(1280, 800)
        self.assertLess(self.browser.run("$('.problems').getBoundingClientRect().bottom"), 800)
        if os.environ.get("UPDATE_EXPECT"):
            # Gives the graph some traffic to show.
            end = time.monotonic() + 45
            while (remaining := end - time.monotonic()) > 0:
                shop.agent.dig("api.service.consul")
                time.sleep(remaining % 20 / 400)
            picture = base64.b64decode(self.browser.send("/screenshot", "GET"))
            Path(ROOT, "src/manual/page.png").write_bytes(picture)

    def check_service_list(self):
        def expect(*names):
            until(lambda: self.texts("td:first-child")[:len(names)] == list(names), f"the rows {names}")

        expect("payments", "alertmanager", "cart")
        self.browser.click("degraded 14")
        self.browser.type("Tag", "storage")
        self.browser.click("Name")
        self.browser.click("Name")
        expect("redis", "kafka", "elasticsearch")
        self.assertEqual(self.browser.run("location.search"), "?status=degraded&tag=storage&sort=-name")
        self.browser.matches_fresh_load("3 of 30 services")
        self.browser.type("Search", "nothing")
        self.browser.click("Clear filters")
        expect("web", "vault")
