"""Tests of the URLs, ports, variables, volumes and usage on a workload's page."""

from __future__ import annotations

import re

import pytest
from playwright.sync_api import expect

from tests.cluster.dashboard.browser import HOSTILE, HOSTILE_SHOWN
from tests.cluster.dashboard.workload_pages import button, expect_refused, fact, ingress, row, secret_variable
from tests.cluster.manifests import container, deployment, service, stateful_set, web_container
from tests.cluster.space import space
from tests.cluster.volumes.objects import claim, mount, secret
from tests.support.cli.pages import parsed
from tests.support.ingress.gateway.manifests import backend, gateway, route, rule

FIND_URLS = """async ([name, ...given]) =>
  (await import("/ui/components/workload_urls.js"))[name](...given).map(({ url }) => url)"""


def test_page_opens_with_urls_ports_variables_volumes_and_usage(cluster, visit):
    variables = [
        {"name": "GREETING", "value": HOSTILE},
        {"name": "DATABASE_URL", "value": "postgres://wiki:literal@db"},
        secret_variable("ADMIN", "wiki", "admin"),
    ]
    web = web_container(env=variables, ports=[{"containerPort": 9090}], volumeMounts=[mount("pages", "/pages")])
    wiki = stateful_set("wiki", replicas=1, containers=[web])
    wiki["spec"]["volumeClaimTemplates"] = [claim("pages")]
    with space(cluster.api, "overview") as here:
        here.create(secret("wiki", admin="hunter2"), wiki, service("wiki"), service("other"))
        here.live_pods("wiki", 1, seconds=90)
        tab, requests = visit("admin"), []
        tab.page.on("request", lambda request: requests.append(request.url))
        tab.go("workloads/overview/statefulset/wiki")
        expect(fact(tab, "URL")).to_have_text("none")
        ports = ["Port 8080 is reachable at wiki:80 inside the cluster.", "Port 9090 has no Service."]
        expect(fact(tab, "Ports").locator("div")).to_have_text(ports)
        expect(row(tab, "Volumes", "/pages")).to_contain_text(re.compile("Claim pages-wiki-0.*16MiNot backed up"))

        shown = tab.page.get_by_role("region", name="Variables")
        expect(shown.locator("dd")).to_contain_text([HOSTILE_SHOWN, "Show value", "from Secret wiki (key admin)"])
        expect(shown.get_by_text("literal")).to_be_hidden()
        assert not [each for each in requests if "secrets" in each]

        here.patch("Service", "wiki", {"spec": {"type": "NodePort"}})
        expect(fact(tab, "URL")).to_have_text(re.compile(r"^http://10\.[\d.]+:3\d{4}$"))
        expect(fact(tab, "Ports")).to_contain_text(re.compile(r"cluster, and on port 3\d{4} of every node\."))
        tab.check_accessibility()
        for name in ("other", "wiki"):
            here.create(ingress(name, f"{name}.example", ingressClassName="elsewhere", tls=[{"secretName": "wiki"}]))
        expect(fact(tab, "URL")).to_contain_text(re.compile("^https://wiki.example not served yet"))
        expect(fact(tab, "URL").get_by_role("link").first).to_have_attribute("href", "https://wiki.example")
        here.patch("Ingress", "wiki", {"spec": {"ingressClassName": None}})
        expect(fact(tab, "URL")).to_contain_text("ingress is disabled", timeout=90_000)
        expect(tab.page.get_by_role("img", name=re.compile("^Memory: mean .*iB"))).to_be_visible(timeout=120_000)
        assert [each for each in requests if "deletedOf=StatefulSet%2Fwiki" in each]
        button(tab.page, "Run command").click()
        expect(_run(tab, "hostname").get_by_role("region", name="Output")).to_have_text("wiki-0")
        tab.page.keyboard.press("Escape")
        here.patch("StatefulSet", "wiki", {"spec": {"template": {"spec": {"containers": [web | {"env": []}]}}}})
        expect(shown).to_have_text("No variables are set.")


def _run(tab, line):
    dialog = tab.page.get_by_role("dialog")
    dialog.get_by_label("Command", exact=True).fill(line)
    parsed(dialog.locator(".command code").inner_text())
    button(dialog, "Run").click()
    return dialog


@pytest.mark.slow
def test_member_edits_variables_and_the_host_name_and_runs_a_command(shop, visit):
    kept = [{"name": "TEXT", "value": "two\r\nlines"}, secret_variable("KEY", "tuned", "key")]
    main = container(env=[{"name": "MODE", "value": "old"}, {"name": "OBSOLETE", "value": "1"}, *kept])
    site = ingress("tuned", "old.example", ingressClassName="elsewhere", tls=[{"hosts": ["old.example"]}])
    other = ingress("tuned-other", "other.example", ingressClassName="elsewhere")
    objects = (secret("tuned", key="k"), deployment("tuned", replicas=1, containers=[main]), service("tuned"))
    shop.create(*objects, site, other)
    tab = visit("member", "workloads/shop/deployment/tuned")
    dialog = tab.page.get_by_role("dialog")
    expect(fact(tab, "State")).to_have_text("Ready")

    # While the rollout cannot proceed, only the old revision has a ready pod.
    shop.patch("Deployment", "tuned", {"spec": {"template": {"spec": {"nodeSelector": {"no": "such"}}}}})
    button(tab.page, "Run command").click()
    expect(_run(tab, "true").get_by_role("alert")).to_contain_text("no ready pod of its newest revision")
    button(dialog, "Close").click()

    button(tab.page, "Edit variables").click()
    dialog.get_by_role("group", name="MODE").get_by_label("Value").fill("new")
    button(dialog.get_by_role("group", name="OBSOLETE"), "Remove").click()
    button(dialog, "Add variable").click()
    added = dialog.get_by_role("group", name="New variable")
    added.get_by_label("Value").fill(HOSTILE)
    for name, error in (("MODE", "MODE is set twice"), ("A B", "not a valid name")):
        added.get_by_label("Name").fill(name)
        button(dialog, "Save").click()
        expect(dialog.get_by_role("alert")).to_contain_text(error)
    tab.check_accessibility()
    added.get_by_label("Name").fill("NOISE")
    button(dialog, "Save").click()
    expect(dialog).to_have_count(0)
    (saved,) = shop.get("Deployment", "tuned")["spec"]["template"]["spec"]["containers"]
    assert saved["env"] == [{"name": "MODE", "value": "new"}, *kept, {"name": "NOISE", "value": HOSTILE}]
    shop.patch("Deployment", "tuned", {"spec": {"template": {"spec": {"nodeSelector": None}}}})

    button(tab.page, "Edit host name").click()
    for host, error in (("https://new.example", "without a scheme"), ("other.example", "already in use")):
        dialog.get_by_label("Host name").fill(host)
        button(dialog, "Save").click()
        expect(dialog.get_by_role("alert")).to_contain_text(error)
    tab.check_accessibility()
    dialog.get_by_label("Host name").fill("New.example")
    button(dialog, "Save").click()
    expect(fact(tab, "URL").get_by_role("link")).to_have_text("https://new.example")

    expect(fact(tab, "State")).to_have_text("Ready")
    button(tab.page, "Run command").click()
    output = _run(tab, 'echo "$MODE"; echo "$NOISE" >&2; exit 3').get_by_role("region", name="Output")
    expect(dialog.get_by_role("status")).to_have_text("Exit code 3")
    for text in ("new", "<img src=x onerror=alert(1)>"):
        expect(output).to_contain_text(text)
    tab.check_accessibility()
    dialog.get_by_label("Run it with sh").uncheck()
    expect(_run(tab, "echo $MODE").get_by_role("status")).to_have_text("Exit code 0")
    expect(output).to_have_text("$MODE")

    viewer = visit("viewer", "workloads/shop/deployment/tuned")
    refused = {"Run command": "create pods/exec", "Edit variables": "patch deploy", "Edit host name": "patch ingresses"}
    for name, right in refused.items():
        expect_refused(viewer, button(viewer.page, name), right)
    for each in (*objects, site, other):
        shop.delete(each["kind"], each["metadata"]["name"])


def test_urls_follow_ports_certificates_and_gateways(cluster, visit):
    page = visit("viewer").page

    def urls(*call):
        return page.evaluate(FIND_URLS, list(call))

    secure = ingress("web", "a.shop.example", tls=[{"hosts": ["*.shop.example"]}])
    assert urls("ingressUrls", secure, ["web"], {"httpsPort": 8443}) == ["https://a.shop.example:8443"]
    plain = ingress("web", "shop.example", tls=[{"hosts": ["*.shop.example"]}])
    for path, expected in (("/api(/|$)(.*)", "/api"), ("@other.example", "")):
        plain["spec"]["rules"][0]["http"]["paths"][0]["path"] = path
        assert urls("ingressUrls", plain, ["web"], {}) == [f"http://shop.example{expected}"]

    pay = route(rule([backend("web")], "/pay"), rule([backend("other")], "/other"), name="shop/pay", parents=["main"])
    pay["spec"]["hostnames"] = ["shop.example"]
    assert urls("routeUrls", pay, ["web"], [gateway(name="shop/main")]) == ["http://shop.example/pay"]

    ports = ({"protocol": "TCP", "port": port} for port in (5432, 8080))
    assert urls("serviceUrls", service("web", *ports, externalIPs=["fd00::1"])) == ["http://[fd00::1]:8080"]
