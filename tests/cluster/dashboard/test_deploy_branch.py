"""Following a branch from the Deploy page, and its releases on the Sources page."""

from __future__ import annotations

import pytest
from playwright.sync_api import expect

from tests.cluster.api import until
from tests.cluster.dashboard import app_form as form
from tests.cluster.dashboard.workload_pages import button
from tests.cluster.lab.registry import WEB
from tests.cluster.space import space
from tests.cluster.volumes.objects import gone
from tests.support.git_server import git_server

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
    environment: {{TOKEN: "${{TOKEN:-}}"}}
volumes:
  pages:
""".encode()


@pytest.mark.slow
def test_branch_is_followed_and_its_releases_have_logs(cluster, visit, tmp_path):
    with (
        space(cluster.api, "branch") as here,
        git_server(tmp_path, tls=True, host="10.77.0.1", inside=cluster.inside) as repository,
    ):
        broken = repository.commit({"web/README": b""}, "Add <b>nothing</b>")
        repository.login = "ann:sesame"
        tab = visit("admin", "deploy?namespace=branch")
        page = tab.page
        page.get_by_label("Git repository").check()
        form.add_row(tab, "variable", {"Name": "MODE", "Value": "red"})
        values = {"Repository": repository.url, "Branch": "main", "Directory": "web", "Branches": "feature/*"}
        values |= {"Stage": "site", "Build arguments": "COLOUR", "Build secrets": "id=token,secret=ci,key=n"}
        here.create({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "ci"}, "stringData": {"n": "hunter2"}})
        form.expect_field_error(tab, "buildArgs", "Line 1 must have the form NAME=value", values)
        values = {"Build arguments": "COLOUR=dark red", "CA certificate": repository.authority_pem.decode()}
        form.expect_field_error(tab, "spec.source.git.url", "denied access", values)
        assert not here.objects("Deployment") and len(here.objects("Secret")) == 1
        form.start(tab, {"User name": "ann", "Token or password": "sesame"})
        assert "web/Dockerfile does not exist" in form.expect_result(tab, "has failed")
        button(page, "Webhook").click()
        button(page.get_by_role("dialog"), "Create URL").click()
        webhook = page.get_by_role("dialog").locator("code").inner_text()
        assert webhook.startswith(f"{visit.server()}/orchestr8/v1/wake/branch/shop?token=")
        tab.check_accessibility()

        fixed = repository.commit({"web/Dockerfile": DOCKERFILE}, "Open the shop")
        repository.git("branch", "feature/<b>cart</b>")
        tab = visit("admin", "sources?namespace=branch")
        card = tab.page.get_by_role("region", name="branch/shop")
        assert cluster.lab.outside(["curl", "-sk", "--noproxy", "*", "-X", "POST", webhook]) == "{}"
        releases = card.get_by_role("list", name="Releases").get_by_role("listitem")
        expect(releases.first).to_contain_text(f"Succeeded{fixed[:7]}Open the shop", timeout=form.RELEASE_MS)
        expect(releases.last).to_contain_text(f"Failed{broken[:7]}Add <b>nothing</b>")
        preview = card.get_by_role("list", name="Previews").get_by_role("listitem")
        expect(preview).to_contain_text(
            f"Readyfeature/<b>cart</b>{fixed[:7]}in branch-feature-", timeout=form.RELEASE_MS
        )
        button(card, f"Log of {fixed[:7]}").click()
        expect(tab.page.get_by_role("dialog")).to_contain_text("deployment shop rolled out")
        tab.check_accessibility()
        (container,) = here.get("Deployment", "shop")["spec"]["template"]["spec"]["containers"]
        printed = ("exec", "deploy/shop", "-n", here.name, "--", "sh", "-c", "echo $MODE,$TOKEN")
        assert "red" not in str(container["env"]) and cluster.cli(*printed) == "red,\n"

        tab.go("deploy/branch/shop")
        expect(tab.page.get_by_label("Build arguments")).to_have_value("COLOUR=dark red")
        button(form.form_row(tab, "MODE"), "Remove").click()
        form.add_row(tab, "variable", {"Name": "TOKEN", "Value": "t"})
        expect(form.review(tab, {"Branches": ""})).to_contain_text("The previews are deleted")
        button(tab.page, "Deploy").click()
        form.expect_result(tab)
        assert cluster.cli(*printed) == ",t\n"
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
        tab = visit("admin", "deploy?namespace=pushed&source=git")
        values = {"Repository": repository.url, "Compose files": "production.yaml"}
        form.deploy(tab, values)
        form.edit(tab)
        form.add_row(tab, "variable", {"Name": "TOKEN", "Value": "t"})
        form.deploy(tab)
        in_pod = ("exec", "deploy/web", "-n", here.name, "--")
        assert cluster.cli(*in_pod, "sh", "-c", "echo intact > /data/rows; echo $TOKEN") == "t\n"

        cluster.cli("delete", "app/shop", "-n", here.name, timeout_seconds=180)
        here.delete("PersistentVolumeClaim", "pages")
        gone(here, "PersistentVolumeClaim", "pages")
        tab.go("deploy?namespace=pushed&source=git")
        button(form.start(tab, values), "Choose the data").click(timeout=form.RELEASE_MS)
        for label in ("Continue", "Deploy"):
            button(tab.page.get_by_role("dialog"), label).click()
        expect(form.activity(tab)).to_contain_text("has succeeded", timeout=form.RELEASE_MS)
        assert cluster.cli(*in_pod, "cat", "/data/rows") == "intact\n"
