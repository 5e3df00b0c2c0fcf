"""Actions and their confirmations, and links for unusual names."""

from browser import ENTER, LICTOR, PageTest, address, until

FAST_GOSSIP = 'gossip_lan { probe_interval = "200ms" probe_timeout = "100ms" suspicion_mult = 2 }'


class Actions(PageTest):
    def confirm(self, button, question, answer, is_done):
        """Cancels the action, which must change nothing, and then confirms it."""
        for choice in "Cancel", answer:
            self.assertFalse(is_done())
            self.browser.click(button)
            self.browser.sees(question)
            self.browser.click(choice)
        until(is_done, question)

    def test_maintenance_of_this_agent_starts_and_ends(self):
        agent = self.example()

        def checks():
            return agent.get("agent/checks")

        self.open("dc1/nodes/m1", "m1 alive")
        self.confirm("Start maintenance", "Start maintenance of node m1?", "Yes, start",
                     lambda: "_node_maintenance" in checks())
        self.browser.sees("m1 maintenance")
        self.open("", "Maintenance keeps")
        self.open("dc1/nodes/m1", "m1 maintenance")
        self.confirm("End maintenance", "End maintenance of node m1?", "Yes, end",
                     lambda: "_node_maintenance" not in checks())
        self.open("dc1/services/web/instances/m1/web-1", "Start maintenance")
        self.browser.click("Start maintenance")
        self.browser.sees("Start maintenance of web-1 on m1?")
        self.browser.type("Reason", "new disk" + ENTER)
        self.browser.sees("web-1 maintenance new disk excluded")
        self.confirm("End maintenance", "End maintenance of web-1 on m1?", "Yes, end",
                     lambda: "_service_maintenance:web-1" not in checks())

    def test_other_agent_gets_a_command_and_is_removed_after_it_fails(self):
        agent = self.example(FAST_GOSSIP)
        client = self.agent(LICTOR, 2, f'retry_join = ["{address(1)}"]').start().ready()
        client.run("maint", "-enable")
        self.open("dc1/nodes/m2", "m2 maintenance")
        self.browser.click("End maintenance")
        self.browser.sees("Run this command on node m2: lictor maint -disable")
        self.browser.click("Copy lictor maint -disable")
        self.browser.sees("Copied")
        self.browser.click("Close")
        client.run("maint", "-disable")
        self.browser.sees("m2 alive")
        client.kill()
        self.browser.sees("m2 failed")
        self.confirm("Start maintenance", "Start maintenance of node m2?", "Yes, start",
                     lambda: agent.get("catalog/maintenance"))
        self.browser.sees("End maintenance")
        self.confirm("Remove node", "Remove node m2?", "Yes, remove", lambda: not agent.get("catalog/node/m2"))
        self.browser.sees("1 node")

    def test_external_service_is_deregistered(self):
        agent = self.example()
        agent.put("catalog/register", {"Node": "x", "Address": "10.0.0.1", "Service": {"Service": "erp"}})
        self.open("dc1/services/erp/instances/x/erp", "Deregister")
        self.confirm("Deregister", "Deregister erp from x?", "Yes, deregister",
                     lambda: not agent.get("catalog/service/erp"))
        self.browser.sees("No instance of this service is registered")
        self.assertTrue(agent.get("catalog/node/x"))

    def test_external_instance_and_service_leave_dns_and_return(self):
        agent = self.example()
        agent.put("catalog/register", {"Node": "x", "Address": "10.0.0.1", "Service": {"Service": "erp"}})
        agent.get("health/service/erp")
        self.open("dc1/services/erp/instances/x/erp", "Consumers", "Observed for")
        for start, end in ("Start maintenance", "End maintenance"), ("Take out of DNS", "Return to DNS"):
            self.browser.sees(start)
            self.confirm(start, "No healthy instance of erp will remain. Consumers include", "Yes, start",
                         lambda: agent.dig("erp.service.consul") == [])
            self.browser.sees(end, "Affected consumers")
            self.confirm(end, "will return to DNS", "Yes, end", lambda: agent.dig("erp.service.consul"))

    def test_hold_is_released_after_naming_the_instance_that_will_resolve(self):
        agent = self.example()
        for number in 1, 2:
            agent.put("agent/service/register", {
                "Name": "pg", "ID": f"pg-{number}", "Address": f"192.0.2.{number}", "Priority": number,
                "Failback": False, "Check": {"TTL": "1h", "Status": "passing"}})
        agent.put("agent/check/fail/service:pg-1?note=dead", "")
        until(lambda: agent.dig("pg.service.consul") == ["192.0.2.2"], "the standby takes over")
        agent.put("agent/check/pass/service:pg-1", "")
        self.open("dc1/services/pg/instances/m1/pg-1", "pg warning", "pg-1 held")
        agent.put("catalog/maintenance?name=pg", "")
        self.browser.sees("End maintenance")
        self.browser.click("End maintenance")
        self.browser.sees("The whole service is in maintenance")
        self.browser.click("Close")
        agent.must("DELETE", "catalog/maintenance?name=pg")
        agent.put("catalog/maintenance?node=m1&service=pg-1&reason=deploy", "")
        self.open("dc1/services/pg/instances/m1/pg-1", "deploy", "End maintenance")
        self.browser.click("End maintenance")
        self.browser.sees("A hold remains")
        agent.must("DELETE", "catalog/maintenance?node=m1&service=pg-1")
        self.browser.click("Yes, end")
        self.browser.sees("Maintenance ended")
        self.assertEqual([it["Kind"] for it in agent.get("catalog/maintenance")], ["failover"])
        agent.put("agent/service/maintenance/pg-1?enable=true&reason=rebuild")
        self.open("dc1/nodes/m1", "pg-1 held rebuild")
        self.open("dc1/services/pg/instances/m1/pg-1", "pg warning", "pg-1 held rebuild")
        self.confirm("End maintenance", "A hold remains", "Yes, end",
                     lambda: len(agent.get("catalog/maintenance")) == 1)
        self.browser.sees("Release hold", "Start maintenance")
        self.assertNotIn("End maintenance", self.browser.text())
        self.open("dc1/nodes/m1", "pg-1 held")
        self.open("dc1/services/pg/instances/m1/pg-1", "Release hold", "Start maintenance")
        self.confirm("Release hold", "pg will resolve to pg-1 on m1 instead of pg-2 on m1", "Yes, release",
                     lambda: agent.dig("pg.service.consul") == ["192.0.2.1"])

    def test_session_is_released(self):
        agent = self.example()
        agent.put("kv/a/b?acquire=" + agent.put("session/create", {"Name": "backup"})["ID"], "")
        self.open("dc1/kv/a/b/edit", "Locked by backup on m1")
        self.open("dc1/sessions", "backup", "a/b")
        self.confirm("Release", "Release session backup on m1?", "Yes, release",
                     lambda: "Session" not in agent.get("kv/a/b")[0])
        self.browser.sees("No sessions")

    def test_double_click_opens_one_dialog(self):
        self.example()
        for path, button in ("nodes/m1", "Start maintenance"), ("kv/a/", "Delete folder"):
            self.open("dc1/" + path, button)
            self.browser.delay_requests()
            self.browser.double_click(button)
            self.browser.sees("Cancel")
            self.browser.settle()
            self.assertEqual(self.browser.run("document.querySelectorAll('dialog').length"), 1)

    def test_second_click_of_a_double_click_confirms_nothing(self):
        agent = self.example()
        self.open("dc1/kv/a/b/edit", "Download Edit")
        self.browser.delay_requests()
        self.browser.click("Delete")
        self.browser.run("$('dialog .primary').dispatchEvent(new MouseEvent('click', { detail: 2, cancelable: true }))")
        self.browser.settle()
        self.assertEqual(agent.get("kv/?keys"), ["a/b"])

    def test_refused_action_shows_the_error_in_its_dialog(self):
        agent = self.server(LICTOR, 1, 'ui = true http_config { block_endpoints = ["/v1/agent/maintenance"] }')
        self.base = f"http://{agent.http}/ui/"
        self.open("dc1/nodes/m1", "m1 alive")
        self.browser.click("Start maintenance")
        self.browser.sees("Yes, start")
        self.browser.click("Yes, start")
        until(lambda: self.browser.run("$('dialog [role=alert]')?.textContent.includes('block')"), "the error")


class Compatibility(PageTest):
    def test_links_work_for_any_name(self):
        agent = self.example()
        names = ["..", "~.", "/a.b/../50%2F?#é 名/"]
        for name in names:
            agent.put("catalog/register", {"Node": name, "Address": "10.0.0.1", "Service": {"Service": name}})
        for name in names:
            self.open("dc1/services", "5 services")
            self.browser.click(name)
            self.browser.sees(f"Services {name} ", "1 instance")
            self.browser.run("$('[data-heading=Node] a').click()")
            self.browser.sees(f"Nodes {name} external", "1 instance")
            self.browser.run("$('[data-heading=Service] a').click()")
            self.browser.sees(f"Services {name} ", "Deregister")
