"""Keys, tokens, and text that looks like HTML."""

from urllib.parse import quote

from browser import ACL, CONTROL, ENTER, MASTER, PageTest, until


class Keys(PageTest):
    def edit(self, text):
        self.open("dc1/kv/a/b/edit", "Download Edit")
        self.browser.click("Edit")
        self.browser.run("$('textarea').value += arguments[0]", text)

    def test_second_of_two_saves_changes_nothing(self):
        agent = self.example()
        agent.put(f"kv/a/b?flags={2 ** 64 - 1}", "\ufeffé\r\n".encode())
        self.edit("slower")
        first = self.browser.switch()
        self.edit("quicker\n")
        self.browser.click("Save")
        self.browser.sees("16 bytes")
        self.browser.switch(first)
        self.browser.click("Save")
        self.browser.sees("Nothing was saved", "quicker")
        self.assertIn("slower", self.browser.run("$('textarea').value"))
        self.assertEqual(agent.ask("GET", "kv/a/b?raw")[1].decode(), "\ufeffé\r\nquicker\r\n")
        self.assertEqual(agent.get("kv/a/b")[0]["Flags"], 2 ** 64 - 1)
        self.browser.click("Overwrite this value")
        self.browser.sees("13 bytes")

    def test_repeated_enter_overwrites_no_concurrent_change(self):
        agent = self.example()
        self.edit(" edited")
        self.browser.delay_requests()
        for label, value in ("Save", "second"), ("Save", "third"), ("Overwrite this value", "fourth"):
            agent.put("kv/a/b", value)
            self.browser.send("/element/{}/value".format(*self.browser.element(label).values()), text=ENTER)
            self.browser.sees("Nothing was saved", value)
            self.browser.settle()
            self.browser.press(ENTER)
            self.browser.settle()
            self.assertEqual(agent.ask("GET", "kv/a/b?raw")[1].decode(), value)
        agent.must("DELETE", "kv/a/b")
        self.browser.click("Save")
        self.browser.sees("another client deleted this key")
        self.browser.click("Create the key again")
        self.browser.sees("Size 16 bytes")

    def test_new_key_with_an_existing_name_is_refused(self):
        agent = self.example()
        self.open("dc1/kv/a/create", "Save")
        self.browser.delay_requests()
        for text in "b" + ENTER, ENTER:
            self.browser.type("Name", text)
            self.browser.settle()
            self.browser.sees("the key a/b already exists", "the value")
        self.assertEqual(agent.ask("GET", "kv/a/b?raw")[1], b"the value")
        self.browser.type("Name", "2" + ENTER)
        self.browser.sees("a/b2", "0 bytes")

    def test_broken_json_gets_a_remark_and_is_saved(self):
        self.example().put("kv/a/b", b"[1]")
        self.edit("")
        self.browser.type("Value", ",")
        self.browser.sees("no longer valid JSON")
        self.browser.click("Save")
        self.browser.sees("4 bytes")

    def test_folder_is_counted_and_deleted_without_its_namesakes(self):
        agent = self.example()
        for key in ["test", "test/a", "test/b/c", "test/b/d", "test2/a"]:
            agent.put("kv/" + key, b"\xff")
        self.open("dc1/kv/test/", "2 entries")
        for choice in ["Cancel", "Yes, delete"]:
            self.browser.click("Delete folder")
            self.browser.sees("Delete test/ and its 3 keys?")
            self.browser.click(choice)
        self.browser.sees("Keys New key", "test2/")
        self.assertNotIn("Delete", self.browser.text())
        self.assertEqual(agent.get("kv/?keys"), ["a/b", "test", "test2/a"])
        self.browser.click("test")
        self.browser.sees("not valid UTF-8", "Download")
        self.assertNotIn("Edit", self.browser.text())

    def test_key_of_any_name_is_created_found_and_deleted(self):
        agent = self.example()
        for name in ["../c", "é ?#%2F", "edit", "x//create"]:
            self.open("dc1/kv/a/create", "Save")
            self.browser.type("Name", name + ENTER)
            self.browser.sees("0 bytes")
            self.assertIn("a/" + name, agent.get("kv/?keys"))
            self.open("dc1/kv/?filter=" + quote(name), "1 of 2")
            self.browser.click("a/" + name)
            self.browser.sees("0 bytes")
            self.browser.click("Delete")
            self.browser.click("Yes, delete")
            self.browser.sees("New key")
            self.assertEqual(agent.get("kv/?keys"), ["a/b"])

    def test_html_stays_text(self):
        agent, html = self.example(), "<img src=x onerror=alert(1)>"
        agent.put("agent/service/register", {"Name": "tagged", "Tags": [html]})
        agent.put("agent/check/fail/web-3-alive?note=" + quote(html))
        agent.put("kv/" + quote(html), html)
        for path in ["overview", "services", "services/web", "nodes/m1", "kv/", f"kv/{quote(html)}/edit"]:
            self.open("dc1/" + path, html)
            self.assertIsNone(self.browser.run("$('img')"))
        self.assertEqual(self.browser.log(), [])
        with self.assertRaisesRegex(RuntimeError, "TrustedHTML"):
            self.browser.run("$('main').innerHTML = 'text'")

    def test_login_returns_to_the_page_that_led_to_it(self):
        self.example(ACL)
        for path, link, text in ("dc1/kv/a/b/edit", "aside", "the value"), ("dc1/services?filter=web", "nav", "1 of 2"):
            self.open(path, "Without a token")
            self.browser.run(f"$('{link} a[href*=settings]').click()")
            self.browser.sees("not logged in")
            self.browser.type("Token secret", MASTER + ENTER)
            self.browser.sees("Logged in", text)
            self.assertEqual(self.browser.send("/url", "GET"), self.base + path)
            self.browser.click("Logged in")
            self.browser.sees("You are logged in")
            self.browser.click("Log out")
            self.browser.sees("not logged in")

    def test_login_returns_to_no_address_outside_the_ui(self):
        agent = self.example(ACL)
        for target in "../v1/status/leader", f"//{agent.dns}/ui/", "javascript:alert(1)", "http://[":
            self.open("settings?next=" + quote(target), "not logged in")
            self.browser.type("Token secret", MASTER + ENTER)
            self.browser.sees("You are logged in")
            self.browser.click("Log out")
            self.browser.sees("not logged in")

    def test_login_and_logout_count_for_all_tabs(self):
        self.example(ACL)
        self.open("", "Log in to see the cluster status", "operator:read", "the default policy applies")
        self.open("dc1/services", "Without a token, some results may be hidden. Log in")
        self.open("settings", "not logged in")
        self.browser.type("Token secret", "wrong" + ENTER)
        self.browser.sees("not accepted")
        self.open("settings", "not logged in")
        self.browser.type("Token secret", f" {MASTER} {ENTER}")
        self.browser.sees("You are logged in", "global-management")
        self.assertNotIn(MASTER, self.browser.text() + self.browser.run("JSON.stringify([localStorage, document.cookie, location])"))
        [first] = self.browser.tabs()
        self.browser.press(CONTROL, ["keyDown"])
        motions = [{"type": "pointerMove", "origin": self.browser.element("Services"), "x": 0, "y": 0},
                   {"type": "pointerDown", "button": 0}, {"type": "pointerUp", "button": 0}]
        self.browser.send("/actions", actions=[{"type": "pointer", "id": "mouse", "actions": motions}])
        self.browser.press(CONTROL, ["keyUp"])
        until(lambda: len(self.browser.tabs()) == 2, "a second tab")
        self.browser.switch(*set(self.browser.tabs()) - {first})
        self.browser.sees("Logged in", "v2")
        second = self.browser.switch(first)
        self.browser.click("Log out")
        self.browser.sees("not logged in")
        self.browser.switch(second)
        self.browser.sees("Without a token")
        self.assertEqual(self.browser.run("sessionStorage.length"), 0)
