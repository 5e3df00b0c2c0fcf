"""The UI does not report that something is absent if ACLs hide it, or if it was not recorded."""

from browser import ACL, LICTOR, PageTest, address, until

HIDDEN = {"overview": "changes", "nodes/m1": "changes", "services": "services", "services/web": "instances",
          "nodes": "nodes", "kv/": "entries", "sessions": "sessions"}


class Unknown(PageTest):
    def check_hidden_pages(self, headline):
        self.open("", headline, "Services – Status unknown Nodes – Status unknown", "Problems cannot be checked")
        for page, items in HIDDEN.items():
            self.open(f"dc1/{page}", f"No {items} are visible to you")
            self.assertNotRegex(self.browser.text(), " 0 |24 hours")

    def test_nothing_is_readable(self):
        agent = self.example(ACL)
        agent.put("session/create", {})
        self.check_hidden_pages("Log in to see the cluster status")
        self.log_in(agent, "")
        self.check_hidden_pages("Your token cannot read the cluster status")

    def test_client_agent_without_acls_does_not_call_a_hidden_cluster_healthy(self):
        self.example(ACL)
        client = self.agent(LICTOR, 2, f'ui = true retry_join = ["{address(1)}"]').start()
        until(lambda: b":8300" in client.ask("GET", "status/leader")[1], "the leader")
        self.base = f"http://{client.http}/ui/"
        self.open("", "Problems cannot be checked")
        self.assertNotIn("healthy", self.browser.text())

    def test_services_are_hidden(self):
        self.log_in(self.example(ACL), 'node "m1" { policy = "read" } agent "m1" { policy = "read" }')
        self.open("", "Visible to you: 0 services", "Services – Status unknown", "1 alive")
        self.open("dc1/nodes", "no visible instances")
        self.open("dc1/services/web", "No visible instances are in DNS")

    def test_logged_in_user_is_told_what_the_token_lacks(self):
        self.log_in(self.example(ACL), 'service "web" { policy = "read" }')
        self.open("dc1/acls/tokens", "Your token lacks acl:read")
        self.assertNotRegex(self.browser.text(), "Log in|Permission denied")

    def test_nodes_are_hidden(self):
        self.log_in(self.example(ACL), 'service "web" { policy = "read" }')
        self.open("dc1/services/web", "No events are visible to you", "Consumers")

    def test_unknown_dns_status_is_not_an_outage(self):
        self.log_in(self.example(ACL), 'node "m1" { policy = "read" } service "web" { policy = "read" }')
        self.open("dc1/services/web", "The DNS status is unknown", "No lookup was seen")
        self.assertNotIn("Affected consumers", self.browser.text())

    def test_empty_history_names_its_start(self):
        self.example()
        self.open("dc1/nodes/absent", "No changes since")
