"""The UI's URLs: Consul's paths, reverse proxies, and `ui_dir`."""

import contextlib
import http.client
import os
import re
import socket
import unittest
from pathlib import Path

from browser import ENTER, LICTOR, MASTER, ROOT, PageTest, address, until

OLD = {
    "1 service is degraded": ["", "dc1", "..", "../ui"],
    "1 of 2 services": ["dc1/services?filter=web&status=critical"],
    "are in DNS": ["dc1/services/web" + end for end in ["", "/instances", "/tags", "/topology", "/intentions", "/routing"]],
    "Address Node web-1 passing": ["dc1/services/web/instances/m1/web-1" + end for end in ["", "/health-checks"]],
    "Serf Health": ["dc1/nodes/m1" + end for end in ["", "/health-checks", "/service-instances", "/metadata", "/lock-sessions"]],
    "Delete folder": ["dc1/kv/a/", "dc1/kv/a", "#/dc1/kv/a/"],
    "the value": ["dc1/kv/a/b/edit", "dc1/kv/a/b"],
    "Cancel": ["dc1/kv/a/create"],
    "Anonymous Token": ["dc1/acls/tokens", "dc1/acls/tokens/00000000-0000-0000-0000-000000000002"],
    "key_prefix": ["dc1/acls/policies/00000000-0000-0000-0000-000000000001"],
    "You are logged in": ["setting", "settings"],
    "Last contact": ["dc1/overview/server-status"],
    "Service mesh is not supported": ["dc1/intentions", "dc1/peers", "dc1/routing-config/web"],
}

PROXY = """global
  maxconn 99
listen page
  mode http
  bind {}:8080
  http-request deny unless {{ path_beg /tools/consul/ }}
  http-request deny deny_status 404 if {{ url_param(dc) lost }}
  http-request replace-path /tools/consul(.*) \\1
  server agent {}
"""


def get(agent, path, method="GET", **headers):
    with contextlib.closing(http.client.HTTPConnection(agent.http)) as connection:
        connection.request(method, path, headers=headers)
        answer = connection.getresponse()
        answer.text = answer.read().decode(errors="replace")
        return answer


def listens(*place):
    with socket.socket() as client:
        return client.connect_ex(place) == 0


class Addresses(PageTest):
    def test_consuls_addresses_open_what_they_name(self):
        agent = self.example(f'acl {{ enabled = true default_policy = "allow" tokens {{ master = "{MASTER}" }} }}')
        self.open("settings", "not logged in")
        self.browser.type("Token secret", MASTER + ENTER)
        self.browser.sees("You are logged in")
        self.open("dc1/acls/roles/" + agent.put("acl/role", {"Name": "night-shift"})["ID"], "night-shift")
        for text, paths in OLD.items():
            for path in paths:
                self.open(path, text)
        self.open("dc2/services", "No path to datacenter")

    def use_all_pages(self):
        for path in self.each_page():
            addresses = self.browser.run("[...document.links].map(link => link.href)")
            self.assertEqual([it for it in addresses if not it.startswith(self.base)], [], path)
        self.open("dc1/kv/create", "Save")
        self.browser.type("Name", "new" + ENTER)
        self.browser.sees("0 bytes")

    def test_pages_work_behind_a_proxy_that_strips_a_prefix(self):
        agent = self.example()
        Path(self.folder, "proxy.cfg").write_text(PROXY.format(address(9), agent.http))
        self.spawn(agent, "/usr/sbin/haproxy", "-db", "-f", self.folder + "/proxy.cfg")
        until(lambda: listens(address(9), 8080), "the proxy")
        self.base = f"http://{address(9)}:8080/tools/consul/ui/"
        self.open("..", "1 service is degraded")
        self.open("lost/services", "a proxy responded instead")
        self.use_all_pages()

    def test_pages_work_at_the_content_path_with_the_operators_rules(self):
        agent = self.example('ui_config { content_path = "consul/ui" } http_config { block_endpoints = ["/v1/snapshot"] }')
        self.base = f"http://{agent.http}/consul/ui/"
        until(lambda: f"==> web UI: {self.base}\n" in agent.log(), "the link")
        self.use_all_pages()
        self.assertEqual([get(agent, path).status for path in ["/", "/ui/", "/consul/v1/snapshot"]], [200, 404, 403])

    @unittest.skipIf(os.environ.get("UI_DIR"), "only embedded files are cached")
    def test_document_needs_no_server_and_only_current_files_are_cached(self):
        own = 'http_config { response_headers { Referrer-Policy = "no-referrer" } }'
        agent = self.agent(LICTOR, 1, 'ui = true ui_content_path = "/v1/"', own).start()
        until(lambda: "==> ready" in agent.log() and "the web UI stays at /ui/" in agent.log(), "the agent")
        document = get(agent, "/ui/dc1/kv/a%2Fb/edit", Authorization="Bearer wrong")
        self.assertIn('<base href="./../../../">', document.text)
        self.assertEqual([document.getheader(name) for name in ["Cache-Control", "Referrer-Policy"]], ["no-cache", "no-referrer"])
        script = get(agent, "/ui/" + re.search(r'src="(.*?)"', document.text)[1], **{"Accept-Encoding": "gzip"})
        self.assertEqual([script.getheader(name) for name in ["Cache-Control", "Content-Encoding"]], ["max-age=31536000, immutable", "gzip"])
        self.assertEqual(get(agent, "/ui/assets/old/main.js").getheader("Cache-Control"), "no-cache")
        self.assertEqual(get(agent, "/ui/", "PUT").status, 405)
        off = get(self.server(LICTOR, 2), "/ui/")
        self.assertEqual((off.status, "-ui" in off.text), (404, True))

    def test_folder_is_served_without_what_is_hidden_or_outside(self):
        self.example(f'ui_dir = "{ROOT}/src/api/page/web"')
        self.open("", "1 service is degraded")
        Path(self.folder, "ui").mkdir()
        for name, text in [("outside", "secret"), ("ui/.hidden", "secret"), ("ui/index.html", "index"), ("ui/a b.js", "script"), ("ui/big", "x" * (2 ** 24 + 1))]:
            Path(self.folder, name).write_text(text)
        agent = self.server(LICTOR, 2, f'ui_config {{ dir = "{self.folder}/ui" }}')
        self.assertEqual(get(agent, "/ui/a%20b.js").text, "script")
        self.assertIn("file too large", get(agent, "/ui/big").text)
        for path in ["", "dc1/x", "../outside", "%2e%2e%2foutside", "assets/x/../outside", self.folder + "/outside", ".hidden", "%00"]:
            self.assertEqual(get(agent, "/ui/" + path).text, "index", path)
