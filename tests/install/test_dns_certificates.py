"""Test that the release answers DNS challenges under the master's systemd unit, with its own libraries."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.cluster.lab.inside import entered
from tests.install.conftest import ADDRESS, FILE
from tests.install.machine import Machine
from tests.support.ingress.acme import dns_servers as servers

pytestmark = pytest.mark.slow


def test_master_uses_both_providers_in_its_sandbox(machine: Machine, tmp_path: Path) -> None:
    def run_with_file(command: str, text: str) -> None:
        machine.write("/root/input", text)
        machine.run("orchestr8", *command.split(), "/root/input")

    with entered(machine.netns), servers.dns_servers(tmp_path) as cloudflare:
        machine.write("/etc/test-ca.crt", (tmp_path / "ca.crt").read_text())
        machine.run(FILE, "install")
        machine.run("systemctl", "set-environment", f"HTTPS_PROXY={servers.PROXY}", "SSL_CERT_FILE=/etc/test-ca.crt")
        machine.run("orchestr8", "master", "init", "--name", "m1", "--address", ADDRESS)
        run_with_file("apply -f", servers.acme_settings(tmp_path))
        command = f"certificate dns set --acme-directory {servers.DIRECTORY}"
        run_with_file(f"{command} home.test {servers.RFC2136_OPTIONS} --secret-file", servers.TSIG_SECRET)
        run_with_file(f"{command} cloud.test {servers.CLOUDFLARE_OPTIONS} --secret-file", servers.TOKEN)
        run_with_file("apply -f", servers.tls_ingress("both", "*.home.test", "*.cloud.test"))
        machine.wait_for("the certificate is issued", lambda: "both" in machine.text("orchestr8", "get", "secrets"))
        machine.wait_for("the record is removed", lambda: list(cloudflare.records) == ["foreign"])
    assert machine.shown("orchestr8-master", "NRestarts") == {"NRestarts": "0"}
