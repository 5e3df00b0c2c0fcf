"""The versions of a key, their comparison and restoration, and the recently deleted keys of a folder."""

import base64
import random
from urllib.parse import quote

from browser import ACL, PageTest, until

ROWS = "[...document.querySelectorAll('.versions tbody tr:not(.detail)')]"

# Returns the rows for each pair of texts, and the longest time that one pair took, including the layout.
DIFF = """import($('script').src.replace('main.js', 'diff.js')).then(({ diffRows, diffView }) => {
  let slowest = 0;
  const results = arguments[0].map(texts => {
    const start = performance.now();
    const view = diffView(diffRows(...texts));
    $('main').replaceChildren(view);
    view.scrollHeight;
    slowest = Math.max(slowest, performance.now() - start);
    return [...view.children].map(row => row.textContent);
  });
  return [results, slowest];
})"""


def common_length(one, other):
    """Returns the length of the longest common subsequence."""
    lengths = [0] * (len(other) + 1)
    for item in one:
        previous = list(lengths)
        for at, other_item in enumerate(other):
            lengths[at + 1] = previous[at] + 1 if item == other_item else max(lengths[at], previous[at + 1])
    return lengths[-1]


class Versions(PageTest):
    def rows(self, *headings):
        cells = "arguments[0].map(name => row.querySelector(`[data-heading=${name}]`).innerText.trim())"
        return self.browser.run(f"{ROWS}.map(row => {cells})", headings)

    def click_in_row(self, number, selector):
        self.browser.run(f"{ROWS}[{number}].querySelector('{selector}').click()")

    def restore(self, number, *texts):
        self.click_in_row(number, "button")
        self.browser.sees("Restore this version of", *texts)
        self.browser.click("Yes, restore")

    def test_version_is_compared_and_restored_with_its_bytes_and_flags(self):
        agent, html = self.example(), "<img src=x onerror=alert(1)>"
        original = f"host = db\r\ntimeout = 45\r\n{html}\r\n".encode()
        agent.put(f"kv/app?flags={2 ** 64 - 1}", original)
        agent.put("kv/app", b"\xff\x00")
        agent.put("kv/app", b"host = db\r\ntimeout = 0\r\n")
        self.open("dc1/kv/app/edit", "Versions", "set current")
        self.assertEqual(self.rows("Size", "Action"),
                         [["24 bytes", ""], ["2 bytes", "Restore"], [f"55 bytes, flags {2 ** 64 - 1}", "Restore"]])
        for number in 1, 2:
            self.click_in_row(number, "summary")
        self.browser.sees("is not valid UTF-8", f"host = db␍ - timeout = 0␍ + timeout = 45␍ + {html}␍", "flags would")
        self.assertIsNone(self.browser.run("$('img')"))
        self.restore(2)
        self.browser.sees("Version restored", "Size 55 bytes", "This value equals the current value")
        [entry] = agent.get("kv/app")
        self.assertEqual((base64.b64decode(entry["Value"]), entry["Flags"]), (original, 2 ** 64 - 1))
        until(lambda: len(self.rows()) == 4, "the restoration in the history")
        self.restore(2)
        self.browser.sees("Size 2 bytes")
        self.assertEqual(agent.ask("GET", "kv/app?raw")[1], b"\xff\x00")

    def test_restoration_overwrites_no_concurrent_change(self):
        agent = self.example()
        agent.put("kv/a/b", "second")
        self.open("dc1/kv/a/b/edit", "Restore")
        self.click_in_row(1, "button")
        self.browser.sees("Yes, restore")
        agent.put("kv/a/b", "third")
        self.browser.sees("Value third")
        self.browser.delay_requests()
        for _ in range(2):
            self.browser.click("Yes, restore")
            self.browser.settle()
            self.browser.sees("Nothing was restored")
        self.assertEqual(agent.ask("GET", "kv/a/b?raw")[1], b"third")

    def test_large_value_that_the_list_omits_is_compared_and_restored(self):
        agent = self.example()
        values = [f"{'x' * 300_000} number {number} {'y' * 200_000}" for number in range(7)]
        for value in values:
            agent.put("kv/large", value)
        self.assertNotIn("Value", agent.get("kv-history/large")["Versions"][6])
        self.open("dc1/kv/large/edit")
        until(lambda: len(self.rows()) == 7, "the versions")
        self.click_in_row(6, "summary")
        until(lambda: self.browser.run("$('.diff ins mark')?.textContent") == "0", "the comparison")
        self.assertLess(self.browser.run("$('.diff').textContent.length"), 1000)
        self.click_in_row(6, "button")
        until(lambda: self.browser.run("$('dialog .diff')"), "the dialog")
        self.browser.click("Yes, restore")
        until(lambda: agent.ask("GET", "kv/large?raw")[1] == values[0].encode(), "the restoration")

    def test_key_of_a_deleted_folder_is_found_and_restored(self):
        agent, key = self.example(), "app/db/é ?#%2F<b>"
        agent.put("kv/" + quote(key), "5432")
        self.open("dc1/kv/", "app/")
        self.assertNotIn("Recently deleted", self.browser.text())
        agent.must("DELETE", "kv/app/?recurse")
        self.browser.sees("Recently deleted", key, "1 deleted key")
        self.open("dc1/kv/" + quote(key), "This key does not exist", "Versions")
        self.open("dc1/kv/app/", "No entries", "Recently deleted")
        self.browser.click(key.removeprefix("app/"))
        self.browser.sees("This key does not exist", "deleted current")
        self.restore(1, "The key is created again", "+ 5432")
        self.browser.sees("Value 5432", "set current")
        self.browser.click("Delete")
        self.browser.sees("you can restore it")
        self.open("dc1/kv/app/", "1 entry")
        self.assertNotIn("Recently deleted", self.browser.text())

    def test_deleted_keys_are_paged_and_not_polled(self):
        agent = self.example()
        for start in range(0, 150, 50):
            agent.put("txn", [{"KV": {"Verb": "set", "Key": f"old/{n:03}"}} for n in range(start, start + 50)])
        agent.must("DELETE", "kv/old/?recurse")
        self.open("dc1/kv/old/", "099", "100 keys found so far")
        self.browser.click("Show more")
        self.browser.sees("000", "149", "150 deleted keys")

        def requests(path):
            entries = "performance.getEntriesByType('resource')"
            return self.browser.run(f"{entries}.filter(it => it.name.includes('/v1/{path}/')).length")

        lists = requests("kv")
        until(lambda: requests("kv") > lists, "the blocking query to time out")
        self.browser.run("new Promise(wake => setTimeout(wake, 500))")
        self.assertEqual(requests("kv-history"), 2)

    def test_reader_sees_versions_without_values(self):
        agent = self.example(ACL)
        agent.put("kv/a/b", "second")
        self.log_in(agent, 'key_prefix "" { policy = "read" }')
        self.open("dc1/kv/a/b/edit", "9 bytes", "Old values require key:write")
        self.assertIsNone(self.browser.run("$('.versions :is(button, summary)')"))

    def test_forgotten_value_leaves_an_open_page(self):
        agent = self.example()
        agent.put("kv/a/b", "second")
        self.open("dc1/kv/a/b/edit", "Restore")
        self.click_in_row(1, "summary")
        self.browser.sees("+ the value")
        agent.run("kv", "history", "-forget", "a/b")
        self.browser.sees("older values removed", "set current")
        self.assertNotRegex(self.browser.text(), r"\+ the value|Restore")

    def test_forgotten_value_cannot_be_restored_before_the_list_is_reloaded(self):
        agent = self.example()
        agent.put("kv/a/b", "second")
        self.open("dc1/kv/a/b/edit", "Restore")
        agent.run("kv", "history", "-forget", "a/b")
        self.browser.click("Restore")
        self.browser.sees("This version cannot be restored", "older values removed")
        self.assertNotIn("the value", self.browser.text())

    def test_missing_versions_are_explained(self):
        agent = self.example('key_history { max_versions = 2 excluded_prefixes = ["vault/"] }')
        for value in "1", "2", "3", "4":
            agent.put("kv/a/b", value)
        agent.put("kv/vault/seal", "")
        agent.put("kv/lock?acquire=" + agent.put("session/create", {})["ID"], "")
        self.open("dc1/kv/a/b/edit", "The history has a gap", "key_history.max_versions")
        for key, reason in ("vault/seal", "key_history.excluded_prefixes"), ("lock", "used for locking"):
            self.open(f"dc1/kv/{key}/edit", reason)
            self.browser.click("Delete")
            self.browser.sees("This cannot be undone")

    def test_pages_work_with_the_history_turned_off(self):
        self.example("key_history { enabled = false }")
        self.open("dc1/kv/a/b/edit", "the value", "turned off")
        self.assertEqual(self.browser.run("$('aside').innerText"), "")
        self.open("dc1/kv/a/", "Delete folder")
        self.browser.click("Delete folder")
        self.browser.sees("This cannot be undone")
        self.assertNotRegex(self.browser.text(), "history|Recently")


class Diff(PageTest):
    def diff(self, pairs):
        self.example()
        self.open("settings", "ACLs are disabled")
        return self.browser.run(DIFF, pairs)

    def test_changes_are_minimal_and_turn_one_text_into_the_other(self):
        rng = random.Random(1)
        pairs = [[rng.choices("abc", k=rng.randrange(1, 25)) for _ in range(2)] for _ in range(300)]
        results, _ = self.diff([["\n".join(lines) for lines in pair] for pair in pairs])
        for (old, new), rows in zip(pairs, results, strict=True):
            remaining, rebuilt = list(old), []
            for row in rows:
                if row.startswith("+"):
                    rebuilt.append(row[2:])
                elif row.endswith("unchanged lines"):
                    rebuilt += [remaining.pop(0) for _ in range(int(row.split()[0]))]
                else:
                    self.assertEqual(remaining.pop(0), row[2:])
                    rebuilt += [] if row.startswith("-") else [row[2:]]
            self.assertEqual((remaining, rebuilt), ([], new))
            self.assertEqual(sum(row.startswith("-") for row in rows), len(old) - common_length(old, new))

    def test_invisible_changes_are_shown(self):
        results, _ = self.diff([["a\n", "a"], ["a\n", "a\r\n"], ["a", "\ufeffa"]])
        self.assertEqual(results, [["  a", "- "], ["- a", "+ a␍"], ["- a", "+ <BOM>a"]])

    def test_work_and_output_are_limited_for_the_largest_values(self):
        rng, size = random.Random(1), 512 * 1024
        noise = ["\n".join(rng.choices("ab", k=size // 2)) for _ in range(2)]
        numbers = [f"{number:07}" for number in range(size // 8)]
        edited = ["changed" if at % 200 == 0 else line for at, line in enumerate(numbers)]
        results, slowest_ms = self.diff([
            noise, ["\n" * size, ("\n" * 1023 + "x") * 512], ["a" * size, "b" * size], [None, "\n" * size],
            ["\n".join(numbers), "\n".join(edited)],
        ])
        self.assertIn("differ too much", results[0][0])
        self.assertEqual(results[-1][:2], ["- 0000000", "+ changed"])
        self.assertIn("more changes not shown", results[-1][-1])
        self.assertLess(max(len("".join(rows)) for rows in results), 10_000)
        self.assertLess(slowest_ms, 5000)
