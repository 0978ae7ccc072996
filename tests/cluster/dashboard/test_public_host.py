"""The dashboard and a webhook under a host name, through the Ingress proxy and with a certificate from Pebble."""

from __future__ import annotations

import contextlib
import datetime as dt
import json
import re

import pytest
from playwright.sync_api import expect

from tests.cluster.api import until
from tests.cluster.dashboard.browser import Tab, new_profile
from tests.cluster.ingress.authority import pebble
from tests.cluster.ingress.conftest import PROXIES, SETTINGS
from tests.cluster.lab.inside import entered
from tests.cluster.lab.lab import REGISTRY_HOST
from tests.cluster.lab.registry import WEB
from tests.cluster.space import space
from tests.support.apiserver.samples import config_map
from tests.support.cluster.ingress.ingress import AUTHORITY
from tests.support.git_server import git_server


@pytest.fixture
def authority(cluster):
    """Yield Pebble, which the cluster trusts but does not use yet."""
    before = cluster.api.get(f"{SETTINGS}/cluster")["spec"]
    now, proxy = dt.datetime.now(dt.UTC), cluster.workers[0]
    with contextlib.ExitStack() as stack:
        with entered(cluster.lab.segment):
            started = stack.enter_context(
                pebble(cluster, cluster.lab[REGISTRY_HOST], AUTHORITY, now, names_are=proxy.ip)
            )
        change = {"spec": {"ingress": {"acme": {"caBundle": started.trust}}}}
        cluster.cli("patch", "clustersettings", "cluster", "--type=merge", "-p", json.dumps(change))
        yield started
    cluster.cli("dashboard", "--remove-host")
    cluster.cli("delete", "secret", "orchestr8-dashboard-tls", "-n", "kube-system", "--ignore-not-found")
    restore = [{"op": "replace", "path": "/spec", "value": before}]
    cluster.cli("patch", "clustersettings", "cluster", "--type=json", "-p", json.dumps(restore))
    if not before.get("ingress", {}).get("enabled"):
        until("the proxies are gone", lambda: cluster.api.items(PROXIES), holds=lambda pods: not pods, seconds=60)


def test_dashboard_and_webhook_are_served_with_a_public_certificate(cluster, browser, authority, tmp_path):
    proxy, client = cluster.workers[0], cluster.lab[REGISTRY_HOST]
    client.write("/etc/issuer.crt", authority.issuer)

    def status_of(path, *options):
        trust = ["--cacert", "/etc/issuer.crt", "--resolve", f"admin.lab:443:{proxy.ip}"]
        command = ["curl", "-s", "-o", "/dev/null", "-w", "%{http_code}", *trust, *options, f"https://admin.lab{path}"]
        return client.run(command, check=False).stdout

    cluster.cli("dashboard", "--host=admin.lab", check=False)
    assert not cluster.cli("get", "ingress", "-n", "kube-system", "-o", "name"), "nothing changes without ACME"
    options = ("--host=admin.lab", f"--acme-directory={authority.directory}")
    cluster.cli("dashboard", *options, "--webhook-only", timeout_seconds=320)
    assert (status_of("/ui/"), status_of("/api/v1/pods")) == ("404", "404")
    assert status_of("/orchestr8/v1/wake/../../../version", "--path-as-is") in ("403", "404")
    assert "admin.lab" not in cluster.cli("dashboard")

    with (
        space(cluster.api, "public") as here,
        git_server(tmp_path, host="10.77.0.1", inside=cluster.inside) as repository,
    ):
        repository.commit({"menu.yaml": config_map("menu", soup="leek")})
        added = cluster.cli("source", "add", repository.url, "--every=1h", "-n", here.name)
        (webhook,) = re.findall(r"https://admin\.lab(/\S+)", added)
        repository.commit({"menu.yaml": config_map("menu", soup="pea")})
        client.run(["truncate", "-s", "25MB", body := str(tmp_path / "body")])
        assert status_of(webhook, "--data-binary", f"@{body}", "-H", "Authorization: Basic eDp5") == "202"
        until("the push is applied", lambda: here.get("ConfigMap", "menu")["data"], holds={"soup": "pea"}.__eq__)

        cluster.cli("dashboard", "--host=admin.lab", timeout_seconds=320)
        until("every proxy has the new route", lambda: status_of("/"), holds="302".__eq__)
        cluster.cli("run", "web", f"--image={WEB}", "-n", here.name)
        create_token = ("create", "token", "default", "-n", here.name)
        own = cluster.kubectl(*create_token).strip()
        of_pod = cluster.kubectl(*create_token, "--bound-object-kind=Pod", "--bound-object-name=web").strip()
        assert (status_of("/api"), status_of("/api", "--oauth2-bearer", of_pod)) == ("401", "401")
        path = "/api/v1/namespaces/public/configmaps/menu"
        assert status_of(path, "-XDELETE", "--oauth2-bearer", own, "-H", "X-Forwarded-For: 127.0.0.9") == "403"
        recorded = until(
            "the request is audited",
            lambda: cluster.cli("audit", "--user", "system:serviceaccount:public:default", "-o", "json"),
            holds=lambda text: "menu" in text,
        )
        assert f'"{client.ip}"' in recorded and "127.0.0.9" not in recorded

        link = cluster.cli("dashboard", "pod/web", "-n", here.name).strip()
        assert link.startswith("https://admin.lab/ui/")
        flags = [
            "--no-sandbox",
            "--no-proxy-server",
            f"--host-resolver-rules=MAP admin.lab {proxy.ip}, MAP * ~NOTFOUND",
        ]
        public = browser.browser_type.launch(executable_path="/usr/bin/chromium-headless-shell", args=flags)
        try:
            tab = Tab(new_profile(public), link)
            tab.wait_drawn()
            cluster.cli("label", "pod/web", "-n", here.name, "shown=at-once")
            expect(tab.page.get_by_role("main")).to_contain_text("at-once")
            assert not tab.errors
        finally:
            public.close()
