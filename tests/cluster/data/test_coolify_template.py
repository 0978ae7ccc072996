"""A template in Coolify's dialect, with real pods and proxies."""

from __future__ import annotations

import re

import pytest

from tests.cluster.ingress.asking import ask
from tests.support.cluster.ingress.ingress import wait_for_response
from tests.support.cluster.one_host import BUSYBOX, Shell, one_host

TEMPLATE = f"""\
# slogan: A notebook with an admin site.
# port: 8080
services:
  admin: &server
    image: {BUSYBOX}
    stop_grace_period: 1s
    command: /start 9000 $SERVICE_USER_DB
    environment: [SERVICE_URL_ADMIN_9000, "PAGE=$SERVICE_FQDN_ADMIN $DB"]
    volumes:
      - type: bind
        source: ./start.sh
        target: /start
        content: |
          #!/bin/sh
          mkdir -p /data
          [ -e /data/password ] || echo $SERVICE_PASSWORD_DB > /data/password
          echo "$PAGE $2 ${{SERVICE_PASSWORD_DB}}" > /data/index.html
          exec httpd -f -p $1 -h /data
  web:
    <<: *server
    command: /start 8080 $SERVICE_USER_DB
    environment: [SERVICE_URL_NOTES, "PAGE=$SERVICE_URL_NOTES ${{DB:-notes}}"]
    volumes: [./start.sh:/start, data:/data]
    healthcheck: {{test: [CMD, grep, -x, $SERVICE_PASSWORD_DB, /data/password], interval: 1s}}
"""


@pytest.mark.slow
def test_generated_values_reach_the_pods_and_survive(lab_of):
    with one_host(lab_of) as lab:
        shell = Shell(lab, "notes")
        (shell.directory / "compose.yaml").write_text(TEMPLATE)
        assert "SERVICE_FQDN_NOTES" in shell.run("orchestr8 deploy .").stderr

        def get(host):
            return ask(shell.host.ip, host, trust=shell(f"orchestr8 certificate ingress-ca {host} -n notes"))[1]

        printed = shell("orchestr8 deploy . --host notes.test")
        assert "https://admin.notes.test" in printed
        user, password = re.fullmatch(
            r"https://notes.test notes (\w{16}) (\w{32})\n", page := get("notes.test")
        ).groups()
        assert get("admin.notes.test") == f"admin.notes.test notes {user} {password}\n"
        assert password not in shell("orchestr8 get deploy,pods,cm,apps,operations -n notes -o yaml")

        shell("orchestr8 deploy . --name notes --host other.test")
        assert "https://notes.test," in shell("orchestr8 rollout undo app/notes -n notes 2>&1")
        shell("orchestr8 compose down; SERVICE_FQDN_NOTES=notes.test orchestr8 compose up")
        assert get("notes.test") == page
        shell("orchestr8 clone notes copy --host copy.test")
        trust = shell("orchestr8 certificate ingress-ca admin.copy.test -n copy")
        copied = wait_for_response(shell.host.ip, "admin.copy.test", trust=trust)  # a clone waits only for its pods
        assert copied == f"admin.copy.test notes {user} {password}\n"
