"""Runs the page `moving` on a Consul cluster that uses auto_encrypt. Both programs get the same TLS settings."""

import os
import subprocess

import test_switch
from machines import LICTOR


class AutoEncrypt(test_switch.Switch):
    def setUp(self):
        super().setUp()
        for command in "tls ca create", "tls cert create -server -dc dc1":
            subprocess.run([os.path.abspath(LICTOR), *command.split()], cwd=self.folder, check=True)

    def tls_settings(self, binary, is_server):
        common = f'ca_file = "{self.folder}/consul-agent-ca.pem" verify_outgoing = true verify_server_hostname = true'
        if not is_server:
            return [common, "auto_encrypt { tls = true }"]
        name = f"{self.folder}/dc1-server-consul-0"
        files = f'cert_file = "{name}.pem" key_file = "{name}-key.pem"'
        return [common, files, "verify_incoming = true auto_encrypt { allow_tls = true }"]

    def finish_rollback(self, clients):
        self.step("systemctl restart consul", *clients)
