"""Following a branch from the Deploy page, and its releases on the Sources page."""

from __future__ import annotations

import pytest
from playwright.sync_api import expect

from tests.cluster.api import until
from tests.cluster.dashboard.workload_pages import button
from tests.cluster.lab.registry import WEB
from tests.cluster.space import space
from tests.cluster.volumes.objects import gone
from tests.support.git_server import git_server

RELEASE_MS = 240_000
DOCKERFILE = f"""\
FROM {WEB} AS site
ARG COLOUR
RUN --mount=type=secret,id=token test "$(tr a-z A-Z </run/secrets/token) $COLOUR" = "HUNTER2 dark red"
EXPOSE 8080
CMD trap exit TERM; httpd -f -p 8080 & wait
FROM site
RUN false
""".encode()
COMPOSE = f"""\
services:
  web:
    image: {WEB}
    volumes: [pages:/data]
volumes:
  pages:
""".encode()


@pytest.mark.slow
def test_branch_is_followed_and_its_releases_have_logs(cluster, visit, tmp_path):
    with (
        space(cluster.api, "branch") as here,
        git_server(tmp_path, host="10.77.0.1", inside=cluster.inside) as repository,
    ):
        broken = repository.commit({"web/README": b""}, "Add <b>nothing</b>")
        tab = visit("admin", "deploy?namespace=branch")
        page = tab.page
        page.get_by_role("tab", name="Git").click()
        values = {"Repository": repository.url, "Branch": "main", "Directory": "web", "Variables": "MODE=red"}
        values |= {"Build stage": "site", "Build arguments": "COLOUR=dark red", "Build secrets": "token=hunter2"}
        here.create({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "ci"}, "stringData": {"n": "hunter2"}})
        form = page.get_by_role("tabpanel")
        for label, text in (values | {"Previews": "feature/*"}).items():
            form.get_by_label(label, exact=True).fill(text)
        button(form, "Deploy").click()
        expect(form.get_by_role("alert")).to_contain_text("Line 1 must have the form id=NAME,secret=SECRET,key=KEY")
        form.locator("[name='build.secrets']").fill("id=token,secret=ci,key=n")
        button(form, "Deploy").click()
        panel = page.get_by_role("region", name="Deployment", exact=True)
        expect(panel).to_contain_text("/orchestr8/v1/wake/branch/shop?token=")
        expect(panel).to_contain_text("web/Dockerfile does not exist", timeout=RELEASE_MS)
        tab.check_accessibility()

        fixed = repository.commit({"web/Dockerfile": DOCKERFILE}, "Open the shop")
        repository.git("branch", "feature/<b>cart</b>")
        tab = visit("admin", "sources?namespace=branch")
        card = tab.page.get_by_role("region", name="branch/shop")
        button(card, "Release now").click()
        releases = card.get_by_role("list", name="Releases").get_by_role("listitem")
        expect(releases.first).to_contain_text(f"Succeeded{fixed[:7]}Open the shop", timeout=RELEASE_MS)
        expect(releases.last).to_contain_text(f"Failed{broken[:7]}Add <b>nothing</b>")
        preview = card.get_by_role("list", name="Previews").get_by_role("listitem")
        expect(preview).to_contain_text(f"Readyfeature/<b>cart</b>{fixed[:7]}in branch-feature-", timeout=RELEASE_MS)
        button(card, f"Log of {fixed[:7]}").click()
        expect(tab.page.get_by_role("dialog")).to_contain_text("deployment shop rolled out")
        tab.check_accessibility()
        (container,) = here.get("Deployment", "shop")["spec"]["template"]["spec"]["containers"]
        (variable,) = container["env"]
        assert here.get("Secret", variable["valueFrom"]["secretKeyRef"]["name"])["data"] == {"MODE": "cmVk"}  # red
    until(
        "the preview is deleted with its source",
        lambda: [each["metadata"]["name"] for each in cluster.api.items("/api/v1/namespaces")],
        holds=lambda names: not any(each.startswith("branch-") for each in names),
        seconds=180,
    )
    cluster.cli("image", "remove", container["image"], check=False)


@pytest.mark.slow
def test_compose_project_is_followed_and_gets_its_deleted_data_back(cluster, visit, tmp_path):
    with (
        space(cluster.api, "pushed") as here,
        git_server(tmp_path, host="10.77.0.1", inside=cluster.inside) as repository,
    ):
        repository.commit({"production.yaml": COMPOSE}, "Open the shop")
        page = visit("admin", "deploy?namespace=pushed&tab=git").page
        page.get_by_label("Repository").fill(repository.url)
        page.get_by_label("Compose file").fill("production.yaml")
        button(page, "Deploy").click()
        newest = page.get_by_role("list", name="Releases").get_by_role("listitem").first
        expect(newest).to_contain_text("Succeeded", timeout=RELEASE_MS)
        in_pod = ("exec", "deploy/web", "-n", here.name, "--")
        cluster.cli(*in_pod, "sh", "-c", "echo intact > /data/rows")

        cluster.cli("delete", "app/shop", "-n", here.name, timeout_seconds=180)
        here.delete("PersistentVolumeClaim", "pages")
        gone(here, "PersistentVolumeClaim", "pages")
        button(page, "Deploy").click()
        button(page, "Choose the data").click(timeout=RELEASE_MS)
        button(page.get_by_role("dialog"), "Continue").click()
        expect(newest).to_contain_text("Succeeded", timeout=RELEASE_MS)
        assert cluster.cli(*in_pod, "cat", "/data/rows") == "intact\n"
