"""Drives Chromium over WebDriver, and defines the base class for tests with a browser and agents.

With UI_DIR=src/api/page/web, the agents serve that directory instead of the embedded UI, so no build is needed.
"""

import atexit
import contextlib
import difflib
import functools
import http.client
import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "moving"))
from machines import ACL, LICTOR, MASTER, PATIENCE, ROOT, SERVER, STABLE_LEADER, Site, address, until  # noqa: E402, F401

TAB, ENTER, CONTROL = "\ue004", "\ue007", "\ue009"
FLAGS = ["--headless=new", "--no-sandbox", "--disable-dev-shm-usage", "--no-proxy-server", "--window-size=1280,900",
         "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.*"]
PAGES = {"overview": "tolerated", "services": "v2", "services/web": "are in DNS", "nodes": "127.", "nodes/m1": "web-3",
         "kv/": "a/", "kv/a/b/edit": "the value", "cluster": "failure tolerance", "dig?name=web.service.consul": "NOERROR",
         "sessions": "No sessions", "acls/tokens": "Access", "settings": "Login"}

TEXT_WITHOUT_HISTORY = """[...document.querySelectorAll('[data-polled]')].reduce(
  (text, section) => text.replace(section.innerText.trim(), ''), document.title + ' ' + document.body.innerText)"""

# The title and every node of the document, one per line. Omits what the user expanded, and what changes without a write:
# ages, replication figures, the query rate and toasts. Unless the argument is true, also omits the history, which is
# polled and so lags behind the rest.
SNAPSHOT = """[document.title, ...(function lines(node, indent, omitted) {
  if (node instanceof Text) return [indent + JSON.stringify(node.data.replace(/<?\\d+ (min|m?s)\\b/, 'AGE'))];
  const attributes = [...node.attributes].filter(it => it.name !== 'open').map(it => `${it.name}="${it.value}"`);
  const children = (node.matches(omitted) ? [] : [...node.childNodes]).flatMap(it => lines(it, indent + '  ', omitted));
  return [indent + [node.localName, ...attributes.sort()].join(' '), ...children];
})(document.body, '', '[data-heading=Behind], [data-heading="Last contact"], [data-volatile], output'
  + (arguments[0] ? '' : ', [data-polled]'))]"""


class Browser:
    def __init__(self):
        driver = subprocess.Popen(["chromedriver", "--port=0"], stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)
        atexit.register(driver.kill)
        self.port = next(int(found[1]) for line in driver.stdout if (found := re.search(r"successfully on port (\d+)", line)))
        wanted = {"goog:chromeOptions": {"binary": shutil.which("chromium"), "args": FLAGS}, "goog:loggingPrefs": {"browser": "ALL"}}
        self.session = "/session"
        self.session += "/" + self.send("", capabilities={"alwaysMatch": wanted})["sessionId"]
        atexit.register(self.send, "", "DELETE")

    def send(self, path, method="POST", **body):
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=PATIENCE)) as connection:
            connection.request(method, self.session + path, json.dumps(body) if method == "POST" else None)
            answer = connection.getresponse()
            value = json.load(answer)["value"]
        if answer.status != 200:
            raise RuntimeError(value["message"])
        return value

    def run(self, expression, *args):
        script = f"const $ = selector => document.querySelector(selector); return {expression}"
        return self.send("/execute/sync", script=script, args=args)

    def devtools(self, command, **params):
        return self.send("/goog/cdp/execute", cmd=command, params=params)

    def text(self):
        # A script fails during a navigation.
        with contextlib.suppress(RuntimeError):
            # Line breaks depend on the layout, so all whitespace becomes one space.
            return " ".join(self.run("document.title + ' ' + document.body.innerText").split())
        return ""

    def sees(self, *texts):
        try:
            until(lambda: all(text in self.text() for text in texts), str(texts))
        except Exception as error:
            raise AssertionError(f"{error}\n{self.text()[:2000]}\n{self.log()}") from None

    def snapshot(self, window, has_history=True):
        self.send("/window", handle=window)
        # A new window reloads once, when it receives the token from the others.
        with contextlib.suppress(RuntimeError):
            return self.run(SNAPSHOT, has_history)
        return []

    def matches_fresh_load(self, *texts):
        """Compares the open page with the same address loaded in a second window.

        With `texts`, the first rendering that shows them must match: a later one could repair a wrong update.
        Without, the page only has to match eventually, which suits data that is still changing.
        """
        live, url = self.send("/window", "GET"), self.send("/url", "GET")
        self.sees(*texts)
        # The history is polled separately, and can show a text before the rest of the page does.
        until(lambda: all(text in " ".join(self.run(TEXT_WITHOUT_HISTORY).split()) for text in texts), str(texts))
        first = texts and self.snapshot(live, False)

        def shown():
            return first or self.snapshot(live)

        # A second tab would hide the first, which then stops following changes.
        fresh = self.send("/window/new", type="window")["handle"]
        self.send("/window", handle=fresh)
        self.send("/url", url=url)
        try:
            until(lambda: [] != shown() == self.snapshot(fresh, not first), "the open page to equal a fresh load")
        except Exception as error:
            diff = difflib.unified_diff(self.snapshot(fresh, not first), shown(), "fresh load", "open page", lineterm="")
            raise AssertionError("\n".join([f"{url}: {error}", *diff])) from None
        finally:
            self.send("/window", handle=fresh)
            self.send("/window", "DELETE")
            self.send("/window", handle=live)

    def element(self, label):
        """Returns the link, button or field with this name."""
        path = f"//*[self::a or self::button or self::summary][normalize-space()='{label}'] | //*[@aria-label='{label}']"
        return self.send("/element", using="xpath", value=path)

    def click(self, label):
        self.send("/element/{}/click".format(*self.element(label).values()))

    def double_click(self, label):
        click = [{"type": "pointerDown", "button": 0}, {"type": "pointerUp", "button": 0}]
        motions = [{"type": "pointerMove", "origin": self.element(label), "x": 0, "y": 0}, *click, *click]
        self.send("/actions", actions=[{"type": "pointer", "id": "mouse", "actions": motions}])

    def delay_requests(self):
        """Slows down the page's requests, and counts the unfinished ones in `pending`, except for blocking queries."""
        self.run("""void (window.pending = 0, window.fetch = (original => async (url, options) => {
          const weight = url.includes('index=') ? 0 : 1;
          pending += weight;
          await new Promise(wake => setTimeout(wake, 300));
          return original(url, options).finally(() => setTimeout(() => (pending -= weight), 100));
        })(fetch))""")

    def settle(self):
        """Waits for the requests that `delay_requests` has counted."""
        until(lambda: self.run("window.pending ?? 0") == 0, "the page's requests")

    def type(self, label, text):
        self.send("/element/{}/value".format(*self.element(label).values()), text=text)

    def press(self, key, motions=("keyDown", "keyUp")):
        self.send("/actions", actions=[{"type": "key", "id": "keys", "actions": [{"type": motion, "value": key} for motion in motions]}])

    def tabs(self):
        return self.send("/window/handles", "GET")

    def switch(self, tab=None):
        """Switches to a tab, or to a new one. Returns the previous tab."""
        left = self.send("/window", "GET")
        self.send("/window", handle=tab or self.send("/window/new", type="tab")["handle"])
        return left

    def reset(self):
        old = self.tabs()
        new = self.send("/window/new", type="tab")["handle"]
        for tab in old:
            self.send("/window", handle=tab)
            self.send("/window", "DELETE")
        self.send("/window", handle=new)

    def screen(self, width, height):
        self.devtools("Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=1, mobile=False)

    def log(self):
        return [entry["message"] for entry in self.send("/se/log", type="browser")]


the_browser = functools.cache(Browser)


class PageTest(Site):
    def setUp(self):
        super().setUp()
        self.browser = the_browser()
        self.browser.log()

    def tearDown(self):
        crashes = [line for line in self.browser.log() if "Uncaught" in line]
        self.browser.reset()
        self.assertEqual(crashes, [])

    def agent(self, binary, number, *settings):
        if os.environ.get("UI_DIR") and any("ui = true" in text for text in settings):
            settings = f'ui_dir = "{Path(ROOT, os.environ["UI_DIR"])}"', *settings
        return super().agent(binary, number, *settings)

    def example(self, *settings):
        """Starts a server with the page, the example services and a key."""
        return self.fill(self.server(LICTOR, 1, 'ui = true check_update_interval = "0s"', *settings))

    def fill(self, agent):
        for service in json.loads(Path(ROOT, "zones/example/web.json").read_text())["services"]:
            service["check"]["CheckID"] = service["check"].pop("id")
            agent.put("agent/service/register", service)
        agent.put("kv/a/b", "the value")
        self.base = f"http://{agent.http}/ui/"
        return agent

    def open(self, path, *texts):
        self.browser.send("/url", url=self.base + path)
        self.browser.sees(*texts)

    def log_in(self, agent, rules):
        policy = agent.put("acl/policy", {"Name": "limited", "Rules": rules})
        token = agent.put("acl/token", {"Description": "tester", "Policies": [{"ID": policy["ID"]}]})
        self.open("settings", "not logged in")
        self.browser.type("Token secret", token["SecretID"] + ENTER)
        self.browser.sees("You are logged in")

    def each_page(self, *texts):
        for path, text in PAGES.items():
            self.open("dc1/" + path, text, *texts)
            yield path
