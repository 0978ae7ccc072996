"""Tests of a new user's first steps in the dashboard, on a cluster that starts as one master without nodes."""

from __future__ import annotations

import re

import pytest
from playwright.sync_api import expect

from tests.cluster.api import until
from tests.cluster.cluster import API_PORT, Cluster
from tests.cluster.conftest import FAILED
from tests.cluster.dashboard import app_form as form
from tests.cluster.dashboard.browser import Tab, chromium, new_profile
from tests.cluster.dashboard.people import login_link
from tests.cluster.dashboard.workload_pages import button, open_tab, row, submit
from tests.cluster.images import archives
from tests.cluster.lab import images, programs, registry
from tests.cluster.lab.inside import entered
from tests.cluster.lab.registry import BUSYBOX, REGISTRY, WEB
from tests.cluster.manifests import FOR_EVER
from tests.cluster.space import Space
from tests.support.cli.pages import parsed

ROLLOUT_MS = 180_000
FILE = "Content of the Compose file"
COMPOSE = f"""\
services:
  # The server fails unless this has finished.
  setup:
    image: {BUSYBOX}
    command: sh -c "sleep 3; echo $GREETING > /site/index.html"
    volumes: [site:/site]
  web:
    image: {REGISTRY}/stateful:1
    command: sh -c "cat /site/index.html && httpd -p 8080 -h /site || exit 1; {FOR_EVER}"
    ports: ["80:8080"]
    environment: {{OBSOLETE: "1"}}
    volumes: [site:/site]
    depends_on:
      setup: {{condition: service_completed_successfully}}
volumes:
  site:
"""


@pytest.fixture(scope="module")
def fresh(session_lab_of):
    with session_lab_of("m1", "w1", registry=True) as lab, Cluster(lab, ["m1"], ["w1"]) as cluster:
        registry.start(lab)
        cluster.start_masters()
        yield cluster


@pytest.fixture(scope="module")
def tab(fresh):
    """Yield the administrator's tab, after adding the worker with the command from the Add node page."""
    with chromium(entered(fresh.lab.segment), whole=False) as browser:
        tab = Tab(new_profile(browser), login_link(fresh.api, f"https://{fresh.lab['m1'].ip}:{API_PORT}", "images"))
        main = tab.page.locator("main")
        expect(main).to_contain_text("There are no images yet")
        tab.page.get_by_role("navigation").get_by_role("link", name="Nodes").click()
        main.get_by_role("button", name="Add node").click()
        expect(main).to_contain_text("No node has joined")
        fresh.join("w1", _create_join_command(tab).removesuffix(" --start"))  # lab hosts have no systemd
        fresh.start_worker("w1")
        expect(main).to_contain_text("The token has been used")
        expect(row(tab, "New nodes", "w1")).to_contain_text(re.compile("Ready$"), timeout=ROLLOUT_MS)
        yield tab
        assert not tab.errors


@pytest.fixture(autouse=True)
def screenshot_on_failure(tab, request):
    yield
    if request.node.stash.get(FAILED, False):
        tab.screenshot(f"failed-{request.node.name}")


def _create_join_command(tab):
    button(tab.page, "Create join command").click()
    line = tab.page.locator(".instructions code").inner_text()
    expect(row(tab, "Unused tokens", line.split()[3].split(".")[1])).to_be_visible()
    parsed(line)
    return line


def _expect_site(cluster, tab, host, text):
    """Follow the page's instructions: use its URL and address, and trust only the CA that it offers."""
    panel = form.activity(tab)
    expect(panel).to_contain_text(re.compile(f"has succeeded.*https://{host}"), timeout=ROLLOUT_MS)
    ca = cluster.lab.directory / "site-ca.crt"
    with panel.page.expect_download() as download:
        panel.get_by_role("link", name="the cluster's CA").click()
    download.value.save_as(ca)
    address = re.search(rf"Point {host} at (\S+)", panel.inner_text())[1]
    url = panel.get_by_role("link", name=f"https://{host}").get_attribute("href")
    curl = ["curl", "-s", "--noproxy", "*", "--cacert", str(ca), "--resolve", f"{host}:443:{address}", url]
    until(f"{url} responds", lambda: cluster.lab.outside(curl, check=False), holds=lambda body: body == f"{text}\n")
    button(panel, "Dismiss").click()
    return curl


def test_join_token_can_be_revoked(fresh, tab):
    tab.go("add-node")
    tab.page.get_by_label("Role").select_option("master")
    assert "--master --worker" in _create_join_command(tab)
    assert "master" in fresh.cli("token", "list")
    tab.check_accessibility()
    button(tab.page, "Revoke").click()
    button(tab.page.get_by_role("dialog"), "Revoke").click()
    expect(tab.page.locator("main")).to_contain_text("There are no unused tokens")
    assert "master" not in fresh.cli("token", "list")


def test_image_is_served_over_https_after_mistakes_are_corrected(fresh, tab):
    page, default = tab.page, Space(fresh.api, "default")
    tab.go("deploy")
    form.add_row(tab, "domain", {"Host name": "Shop.test"})
    form.add_row(tab, "volume", {"Path": "/data"})
    form.fill_in(tab, {".env file": '# note\r\n\r\nMODE="a=b c"', "Image": BUSYBOX, "Name": "web"})
    form.expect_field_error(tab, "spec.port", "the port on which the application listens")
    expect(page.get_by_label("Port", exact=True)).to_be_focused()
    page.keyboard.type("8080\n")
    plan = page.get_by_role("region", name="Review", exact=True)
    expect(plan).to_contain_text("This enables Ingress")
    for text in ("Objects", "Deployment web New"):
        plan.get_by_text(text, exact=True).click()
    expect(plan.locator(".yaml-key", has_text="mountPath")).to_be_visible()
    assert not default.objects("Deployment")
    tab.check_accessibility()

    button(plan, "Deploy").click()  # the image's shell exits at once
    expect(page.locator(".problem")).to_contain_text("keeps crashing", timeout=ROLLOUT_MS)
    tab.check_accessibility()
    form.edit(tab)
    form.start(tab, {"Image": WEB})
    _expect_site(fresh, tab, "shop.test", "web:1")
    assert fresh.cli("exec", "deploy/web", "--", "sh", "-c", "ls /data && echo $MODE") == "a=b c\n"

    open_tab(tab, "Domains")
    button(page, "Edit domains").click()
    form.form_row(tab, "shop.test").get_by_label("Host name").fill("store.test")
    expect(form.review(tab)).to_contain_text("shop.test is no longer served")
    button(plan, "Deploy").click()
    _expect_site(fresh, tab, "store.test", "web:1")
    assert [each["host"] for each in default.get("Ingress", "web")["spec"]["rules"]] == ["store.test"]
    tab.go("")
    expect(row(tab, "Applications", "web")).to_contain_text("https://store.test")

    tab.go("images")
    expect(row(tab, "Images", WEB)).to_contain_text("1 of 1 nodes", timeout=ROLLOUT_MS)


@pytest.mark.slow
def test_compose_file_starts_in_order_and_the_command_line_can_update_it(fresh, tab):
    blog = Space(fresh.api, "blog")
    programs.push(fresh.lab, images.build("stateful", "1", images.busybox_files(), volumes=["/state"]))
    tab.go("deploy?source=compose")
    form.add_row(tab, "domain", {"Host name": "blog.test"})
    form.add_row(tab, "variable", {"Name": "GREETING", "Value": "hello"})
    form.fill_in(tab, {"Name": "blog", "Namespace": "blog", FILE: COMPOSE.replace("stateful:1", "stateful:typo")})
    expect(tab.page.locator(".yaml-editor .yaml-comment")).to_be_visible()
    expect(form.start(tab)).to_contain_text("stateful:typo: the registry has no such tag", timeout=ROLLOUT_MS)
    assert not blog.objects("Job")

    button(tab.page, "Correct it").click()
    form.start(tab, {FILE: COMPOSE})
    curl = _expect_site(fresh, tab, "blog.test", "hello")
    assert [pod["status"]["containerStatuses"][0]["restartCount"] for pod in blog.objects("Pod")] == [0, 0]
    assert [each["metadata"]["name"][:9] for each in blog.objects("PersistentVolumeClaim")] == ["site", "web-state"]

    form.edit(tab)
    form.form_row(tab, "GREETING").get_by_label("Value").fill("again")
    form.deploy(tab)
    assert fresh.lab.outside(curl) == "again\n"

    file = fresh.lab.directory / "compose.yaml"
    file.write_text(COMPOSE.replace("OBSOLETE", "CURRENT").replace("$GREETING", "again").replace("80:", "8081:"))
    fresh.cli("compose", "-f", str(file), "-p", "blog", "up", timeout_seconds=180)
    (container,) = blog.get("Deployment", "web")["spec"]["template"]["spec"]["containers"]
    assert [each["name"] for each in container["env"]] == ["CURRENT"]


def test_loaded_image_is_listed_deployed_and_removed(fresh, tab):
    archive = fresh.lab.directory / "tool.tar"
    archives.oci(archive, images.web2(), "localhost/tool:latest")
    tab.go("images")
    fresh.cli("image", "load", str(archive), timeout_seconds=180)
    tool = row(tab, "Images", "localhost/tool:latest")
    expect(tool).to_contain_text(re.compile("Loaded.*1 of 1 nodes.*no pod"))
    tab.check_accessibility()
    tool.get_by_role("link", name="Deploy").click()
    form.deploy(tab)
    tab.go("images")
    button(tool, "Remove").click()
    expect(tab.page.get_by_role("dialog")).to_contain_text("Pods use this image")
    submit(tab, "Remove")
    assert not fresh.api.items("/apis/orchestr8.io/v1/loadedimages")
