"""A page that stays open while its data changes equals a fresh load of the same address."""

import random

from browser import ACL, ENTER, LICTOR, PAGES, PageTest, address

POLICY, ROLE, TOKEN = "acl/policy/{policy}", "acl/role/{role}", "acl/token/{token}"
REGISTER = "catalog/register"


def external(node, service, status, **fields):
    """Registration of a node without an agent, with one instance and one check."""
    check = {"CheckID": "probe", "ServiceID": service, "Status": status, "Output": f"it is {status}"}
    return {"Node": node, "Address": "10.0.1.1", "Service": {"Service": service, **fields}, "Check": check}


# Address → its changes, each as (method, path, body, text that the page shows afterwards).
HEALTH = {
    "services/web": [
        ("PUT", "agent/check/fail/web-1-alive?note=refused", None, "refused"),
        ("PUT", "agent/check/pass/web-3-alive", None, "web-3 passing"),
        ("PUT", REGISTER, external("x1", "web", "warning", Tags=["new"]), "4 instances"),
        ("PUT", "catalog/deregister", {"Node": "x1"}, "of 3 instances"),
    ],
    "nodes/m1": [
        ("PUT", "agent/check/pass/web-1-alive?note=back", None, "web-1 passing"),
        ("PUT", "agent/maintenance?enable=true&reason=moving", None, "moving"),
        ("PUT", "agent/maintenance?enable=false", None, "web-1 passing"),
    ],
    "services": [
        ("PUT", REGISTER, external("x2", "zoo", "critical", Tags=["a"]), "zoo down"),
        ("PUT", REGISTER, external("x2", "zoo", "passing", Tags=["b"]), "zoo healthy"),
    ],
    "services?status=critical": [
        ("PUT", REGISTER, external("x2", "zoo", "critical"), "zoo down"),
        ("PUT", REGISTER, external("x2", "zoo", "passing"), "0 of 3 services"),
    ],
    "nodes": [
        ("PUT", REGISTER, external("x3", "zoo", "critical"), "x3 external 0 of 1 in DNS"),
        ("PUT", "catalog/deregister", {"Node": "x3"}, "2 nodes"),
    ],
    "overview": [
        ("PUT", REGISTER, external("x2", "zoo", "critical"), "1 service is down"),
        ("PUT", "agent/check/pass/web-2-alive", None, "(1) Overview"),
        ("PUT", "catalog/deregister", {"Node": "x2"}, "Everything is healthy"),
    ],
}
KEYS = {
    "kv/": [("PUT", "kv/0", "", "2 entries"), ("DELETE", "kv/0", None, "1 entry")],
    "kv/?filter=a/": [("PUT", "kv/a/c", "", "a/c")],
    "kv/a/b/edit": [
        ("PUT", "kv/a/b?flags=7", "another value", "13 bytes"),
        ("PUT", "kv/a/b", b"\xff", "not valid UTF-8"),
        ("DELETE", "kv/a/b", None, "key does not exist"),
    ],
}
SESSIONS = {
    "sessions": [
        ("PUT", "kv/leader?acquire={session}", "", "leader"),
        ("PUT", "session/create", {"Name": "second"}, "2 sessions"),
        ("PUT", "session/destroy/{session}", None, "1 session"),
    ],
}
ACCESS = {
    "acls/policies": [("PUT", POLICY, {"Name": "a-policy", "Description": "second"}, "second")],
    "acls/policies/{policy}": [("PUT", POLICY, {"Name": "renamed", "Rules": 'operator = "read"'}, "operator")],
    "acls/roles": [("PUT", ROLE, {"Name": "a-role", "Description": "second"}, "second")],
    "acls/roles/{role}": [("PUT", ROLE, {"Name": "a-role", "Policies": [{"Name": "renamed"}]}, "renamed")],
    "acls/tokens": [("PUT", TOKEN, {"Description": "second"}, "second")],
    "acls/tokens/{token}": [("PUT", TOKEN, {"Description": "third", "Roles": [{"Name": "a-role"}]}, "third")],
    "settings": [("PUT", "acl/token/{own}", {"Description": "mine", "Roles": [{"Name": "a-role"}]}, "mine")],
}

# Renders each tree over the previous one and into an empty element, and returns the first pair that differs. The
# focused or selected node changes each time, because `show` moves the other nodes around it.
RENDER_TREES = """import($('script').src.replace('main.js', 'dom.js')).then(({ h, show }) => {
  const attributes = tree => ({ ...tree.attributes, ...(tree.event && { [tree.event]: () => tree.result }) });
  const build = tree => typeof tree === 'string' ? tree : h(tree.tag, attributes(tree), tree.children.map(build));
  const describe = node => node.data ?? [node.localName, [...node.attributes].map(it => [it.name, it.value]).sort(),
    node.onclick?.(), node.oninput?.(), [...node.childNodes].map(describe)];
  const live = document.body.appendChild(h('div', {}));
  for (const [step, trees] of arguments[0].entries()) {
    const fresh = h('div', {}, trees.map(build));
    show(live, trees.map(build));
    const pair = [live, fresh].map(it => JSON.stringify(describe(it)));
    if (pair[0] !== pair[1]) return pair;
    const elements = live.querySelectorAll('*'), used = elements[step % elements.length];
    if (used) step % 2 ? used.focus() : getSelection().selectAllChildren(used);
  }
})"""


def random_trees(rng, depth):
    """Up to four nodes from so small an alphabet that consecutive trees have much in common."""
    def element():
        attributes = {name: rng.choice([None, "1", "2"]) for name in ["data-key", "class"]}
        return {"tag": rng.choice(["p", "button"]), "attributes": attributes, "children": random_trees(rng, depth - 1),
                "event": rng.choice([None, "onclick", "oninput"]), "result": rng.random()}

    return [element() if depth and rng.random() < 0.7 else rng.choice(["", "a", "b"]) for _ in range(rng.randrange(5))]


def with_new_handlers(trees):
    return [tree if isinstance(tree, str) else {**tree, "result": -1, "children": with_new_handlers(tree["children"])}
            for tree in trees]


class Live(PageTest):
    def follow(self, agent, pages, **ids):
        for page, changes in pages.items():
            self.open("dc1/" + page.format(**ids))
            self.browser.matches_fresh_load()
            for method, path, body, text in changes:
                self.assertNotIn(text, self.browser.text(), "the text must prove that the page was updated")
                agent.must(method, path.format(**ids), body)
                self.browser.matches_fresh_load(text)

    def test_every_page_is_covered(self):
        # The answer on the DNS page is not updated, and the cluster page has a test of its own.
        self.assertEqual(set(PAGES) - {*HEALTH, *KEYS, *SESSIONS, *ACCESS}, {"dig?name=web.service.consul", "cluster"})

    def test_services_nodes_and_overview(self):
        agent = self.example()
        self.follow(agent, HEALTH)
        for verb in ["fail", "pass"] * 3:
            agent.put(f"agent/check/{verb}/web-1-alive")
        self.browser.sees("flapping web check web-1-alive")
        self.browser.matches_fresh_load()

    def test_keys(self):
        self.follow(self.example(), KEYS)

    def test_sessions(self):
        agent = self.example()
        self.follow(agent, SESSIONS, session=agent.put("session/create", {"Name": "first"})["ID"])

    def test_access_control(self):
        agent = self.example(ACL)
        own = agent.put("acl/token", {"Description": "first", "Policies": [{"Name": "global-management"}]})
        self.open("settings", "not logged in")
        self.browser.type("Token secret", own["SecretID"] + ENTER)
        self.browser.sees("You are logged in")
        ids = {kind: agent.put("acl/" + kind, {"Name": "z"})["ID"] for kind in ["policy", "role"]}
        token = agent.put("acl/token", {"Description": "first"})
        self.follow(agent, ACCESS, token=token["AccessorID"], own=own["AccessorID"], **ids)

    def test_cluster(self):
        self.example()
        self.open("dc1/cluster", "1 of 1 healthy")
        second = self.agent(LICTOR, 2, f'server = true retry_join = ["{address(1)}"]').start().ready()
        self.browser.sees("2 of 2 healthy")
        self.browser.matches_fresh_load()
        second.run("leave")
        self.browser.matches_fresh_load("1 of 1 healthy")

    def test_failed_queries_are_listed_newest_first(self):
        """This table starts empty after a load, so it is compared with the queries instead."""
        agent = self.example()
        self.open("dc1/dig", "Watch")
        self.browser.click("Watch for queries with no results")
        self.browser.sees("The last 50")
        for name in ["one", "two"]:
            agent.dig(f"{name}.service.consul")
            self.browser.sees(f"{name}.service.consul. A")
        cells = "[...$('tbody').rows].map(row => row.cells[0].textContent)"
        self.assertEqual(self.browser.run(cells), ["two.service.consul. A", "one.service.consul. A"])

    def test_any_tree_rendered_over_another_equals_its_first_rendering(self):
        self.example()
        self.open("settings", "ACLs are disabled")
        rng = random.Random(1)
        originals = [random_trees(rng, 3) for _ in range(300)]
        steps = [step for it in originals for step in (it, with_new_handlers(it), rng.sample(it, len(it)))]
        self.assertIsNone(self.browser.run(RENDER_TREES, steps))
