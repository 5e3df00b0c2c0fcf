"""The DNS page dates its answer, and its form shows the query that the answer belongs to."""

from browser import ENTER, PageTest, until


class Dig(PageTest):
    def test_answer_has_a_time(self):
        self.example()
        self.open("dc1/dig?name=web.service.consul", "NOERROR")
        self.assertRegex(self.browser.text(), r"Answer NOERROR at \d+:\d\d:\d\d.{0,3} \(<1 min ago\)")
        self.browser.run("void (Date.now = (now => () => now() + 300_000)(Date.now))")
        self.browser.sees("(5 min ago)")

    def test_form_matches_the_answer_after_back(self):
        self.example()
        # A document with an `unload` handler is loaded again instead of being restored from the back/forward cache.
        for preparation in "null", "addEventListener('unload', () => {})":
            self.open("dc1/dig?name=web.service.consul&type=SRV", "NOERROR")
            self.browser.run(f"void [{preparation}, $('select').value = 'TXT', $('input').value = '']")
            self.browser.type("Name", "absent.service.consul" + ENTER)
            self.browser.sees("NXDOMAIN")
            self.browser.send("/back")
            self.browser.sees("NOERROR")
            until(lambda: self.browser.run("document.readyState") == "complete", "the document")
            self.assertEqual(self.browser.run("[$('input').value, $('select').value]"), ["web.service.consul", "SRV"])
