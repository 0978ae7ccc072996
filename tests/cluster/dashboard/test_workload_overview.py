"""Tests of the URLs, ports, variables, volumes and usage on a workload's page."""

from __future__ import annotations

import re

from playwright.sync_api import expect

from tests.cluster.dashboard.browser import HOSTILE, HOSTILE_SHOWN
from tests.cluster.dashboard.workload_pages import fact, ingress, row, secret_variable
from tests.cluster.manifests import service, stateful_set, web_container
from tests.cluster.space import space
from tests.cluster.volumes.objects import claim, mount, secret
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
        expect(fact(tab, "Ports").locator("div")).to_have_text(["TCP 8080 through Service wiki:80", "TCP 9090"])
        expect(row(tab, "Volumes", "/pages")).to_contain_text(re.compile("Claim pages-wiki-0.*16MiNot backed up"))

        shown = tab.page.get_by_role("region", name="Variables")
        expect(shown.locator("dd")).to_contain_text([HOSTILE_SHOWN, "Show value", "from Secret wiki (key admin)"])
        expect(shown.get_by_text("literal")).to_be_hidden()
        assert not [each for each in requests if "secrets" in each]

        here.patch("Service", "wiki", {"spec": {"type": "NodePort"}})
        expect(fact(tab, "URL")).to_have_text(re.compile(r"^http://10\.[\d.]+:3\d{4}$"))
        tab.check_accessibility()
        for name in ("other", "wiki"):
            here.create(ingress(name, f"{name}.example", ingressClassName="elsewhere", tls=[{"secretName": "wiki"}]))
        expect(fact(tab, "URL")).to_contain_text(re.compile("^https://wiki.example not served yet"))
        expect(fact(tab, "URL").get_by_role("link").first).to_have_attribute("href", "https://wiki.example")
        here.patch("Ingress", "wiki", {"spec": {"ingressClassName": None}})
        expect(fact(tab, "URL")).to_contain_text("ingress is disabled", timeout=90_000)
        expect(tab.page.get_by_role("img", name=re.compile("^Memory: mean .*iB"))).to_be_visible(timeout=120_000)
        here.patch("StatefulSet", "wiki", {"spec": {"template": {"spec": {"containers": [web | {"env": []}]}}}})
        expect(shown).to_have_text("No variables are set.")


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
