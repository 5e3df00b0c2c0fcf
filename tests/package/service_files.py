"""Rolls out faulty service files with the recipe of the page `services`, and reboots after each one."""

import re
from pathlib import Path

from machines import wait_until

PAGE = Path(__file__).resolve().parents[2] / "src/manual/services.md"
GOOD = 'service { name = "shop" address = "10.0.0.77" }'
# Each faulty text has the part of the message that names its cause.
FAULTS = [
    ('service { name = "shop" address = }', "expected a value"),
    ("", "the file is empty"),
    ('service { name = "shop" check { args = ["true"] interval = "1s" } }', "scripts are disabled"),
]


def roll_out_faulty_files(site):
    """`site` is a secure one, so the unit's reload has no token."""
    client = site.client
    (command,) = re.findall(r"`(install .* systemctl reload lictor)`", PAGE.read_text())
    roll_out = f"cd /root; {command}"

    def commit(text):
        client.sh("mkdir -p /root/nodes/n1")
        client.write("/root/nodes/n1/shop.hcl", text)

    def wait_for_shop():
        wait_until("shop is in DNS", lambda: client.dig("shop.service.consul") == "10.0.0.77")

    def read_status():
        return site.admin(client, "lictor status -check", fails=None)

    commit(GOOD)
    assert "+ shop.service.consul" in site.admin(client, "lictor plan /root/nodes/n1 /etc/lictor.d")
    client.sh(roll_out)
    wait_for_shop()
    for text, cause in FAULTS:
        commit(text)
        assert cause in client.sh("lictor validate -strict /root/nodes/n1 2>&1", fails=True)
        client.sh(roll_out, fails=True)
        client.reboot()
        wait_for_shop()
        wait_until("the servers have the problem", lambda: "CRITICAL: file /etc/lictor.d/shop.hcl" in read_status())
        assert cause in read_status()
        commit(GOOD)
        client.sh(roll_out)
        wait_until("the problem has ended", lambda: "shop.hcl" not in read_status())
    client.sh("rm -r /root/nodes /etc/lictor.d/shop.hcl; systemctl reload lictor")
