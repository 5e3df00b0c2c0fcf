"""The UI says once which permission a token lacks, and cites no rule that grants it."""

from browser import ACL, PageTest

VIEWER = """operator = "read"
node_prefix "" { policy = "read" } service_prefix "" { policy = "read" }
agent_prefix "" { policy = "read" } session_prefix "" { policy = "read" }"""


class Permissions(PageTest):
    def start(self, rules, *settings):
        agent = self.example(ACL, *settings)
        agent.put("kv/a/lock?acquire=" + agent.put("session/create", {"Name": "backup"})["ID"], "")
        self.log_in(agent, rules)
        return agent

    def test_viewer_is_told_once_that_keys_are_hidden(self):
        self.start(VIEWER)
        pages = {
            "sessions": "Locks are not shown. Your token lacks key:read",
            "kv/a/": "Your token lacks key:read on a/",
            "kv/absent/": "No entries are visible to you",
            "kv/a/b": "This key is not visible to you",
            "kv/a/b/edit": "Your token lacks key:read on a/b",
        }
        for path, text in pages.items():
            self.open("dc1/" + path, text, "Your token lacks")
            self.assertEqual(self.browser.text().count("key:read"), 1, path)
            self.assertNotRegex(self.browser.text(), "Delete|Some results are hidden|Permission denied")

    def test_partly_visible_locks_and_folders_are_shown(self):
        self.start(VIEWER + 'key_prefix "a/" { policy = "read" }')
        self.open("dc1/sessions", "a/lock", "Locks are shown only for keys on which you have key:read")
        self.open("dc1/kv/a", "2 entries")

    def test_sessions_name_the_missing_permission_to_list_keys(self):
        self.start(VIEWER, "acl { enable_key_list_policy = true }")
        self.open("dc1/sessions", "backup", "The locks cannot be loaded. Your token lacks key:list")

    def test_refused_actions_name_the_permission(self):
        agent = self.start(VIEWER)
        agent.put("catalog/register", {"Node": "x", "Address": "10.0.0.1", "Service": {"Service": "erp"}})
        actions = [
            ("services/web/instances/m1/web-1", "Start maintenance", "Yes, start", "service:write on web"),
            ("services/erp/instances/x/erp", "Start maintenance", "Yes, start", "service:write on erp"),
            ("services/erp/instances/x/erp", "Deregister", "Yes, deregister", "service:write on erp"),
            ("sessions", "Release", "Yes, release", "session:write on m1"),
        ]
        for path, button, answer, permission in actions:
            self.open("dc1/" + path, button)
            self.browser.click(button)
            self.browser.sees(answer)
            self.browser.click(answer)
            self.browser.sees(f"Your token lacks {permission}: ", "of policy limited")

    def test_refused_deletion_of_a_folder_cites_the_denying_rule(self):
        agent = self.start("""key_prefix "" { policy = "write" }
            key "a/b" { policy = "read" } key_prefix "c/secret/" { policy = "deny" }""")
        for key in "c/open", "c/secret/d":
            agent.put("kv/" + key, "")
        self.open("dc1/kv/a/", "Delete folder")
        self.browser.click("Delete folder")
        self.browser.sees("Delete a/ and its 2 keys?")
        self.browser.click("Yes, delete")
        self.browser.sees("Your token lacks key:write on the prefix a/: ", 'key "a/b"')
        self.assertNotIn('"write"', self.browser.text())
        self.open("dc1/kv/c/", "Delete folder")
        self.browser.click("Delete folder")
        self.browser.sees("You cannot delete c/", "Your token lacks key:write on the prefix c/: ",
                          'key_prefix "c/secret/"')
        self.assertNotRegex(self.browser.text(), '"write"|Yes, delete')
