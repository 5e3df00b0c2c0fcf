"""Instances that a container engine or another tool registered."""

from browser import PageTest, until

DOCKER = {"external-source": "docker", "container-name": "shop-1"}


class Sources(PageTest):
    def test_lists_show_and_search_the_source(self):
        agent = self.example()
        agent.put("agent/service/register", {"Name": "shop", "ID": "m1:shop-1:80", "Meta": DOCKER})
        agent.put("agent/service/register", {"Name": "shop", "ID": "job", "Meta": {"external-source": "nomad"}})
        agent.put("agent/service/register", {"Name": "shop", "ID": "plain"})
        self.open("dc1/services", "shop docker nomad healthy", "web degraded")
        self.open("dc1/services?filter=nomad", "1 of 3 services")
        for page in "services/shop", "nodes/m1":
            self.open(f"dc1/{page}", "m1:shop-1:80 docker container shop-1 passing")
            self.browser.sees("job nomad passing", "plain passing")
            self.browser.type("Search", "docker")
            until(lambda: self.browser.run("document.querySelectorAll('.expander').length") == 1, "one instance")

        # The agent refuses to deregister a container's service, but allows maintenance.
        self.open("dc1/services/shop/instances/m1/m1:shop-1:80", "Start maintenance")
        self.assertNotIn("Deregister", self.browser.text())

        # Only the catalog API accepts a check of this type without an engine.
        check = {"CheckID": "container:cart", "Name": "Container state", "Type": "container", "ServiceID": "cart"}
        agent.put("catalog/register", {
            "Node": "x",
            "Address": "10.0.0.1",
            "Service": {"Service": "cart", "Meta": {**DOCKER, "container-name": "long" * 40}},
            "Check": {**check, "Status": "critical", "Output": "paused"},
        })
        self.browser.screen(390, 800)
        self.open("dc1/services/cart/instances/x/cart", "long critical paused", "critical Container state paused")
        self.assertLessEqual(self.browser.run("document.documentElement.scrollWidth"), 390)
