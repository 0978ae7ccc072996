"""An application is created and changed through its form. Each result is checked from outside the browser."""

from __future__ import annotations

import re

import pytest
from playwright.sync_api import expect

from tests.cluster.api import Refused, until
from tests.cluster.dashboard import app_form as form
from tests.cluster.dashboard.people import MEMBER_BINDING
from tests.cluster.dashboard.workload_pages import button, fact, open_tab, row
from tests.cluster.ingress.asking import ask
from tests.cluster.ingress.conftest import ingress_enabled
from tests.cluster.lab.inside import entered
from tests.cluster.lab.registry import BUSYBOX, REGISTRY, WEB, WEB2
from tests.cluster.manifests import FOR_EVER
from tests.cluster.space import space
from tests.cluster.volumes.objects import secret

PASSWORD = "pa$$ $(word) \"'\\"
COMPOSE = f"""\
services:
  front:
    image: {BUSYBOX}
    command: sh -c "mkdir -p /site; echo $$WORD > /site/index.html; httpd -p 8080 -h /site; {FOR_EVER}"
    expose: [8080]
    environment: {{WORD: "${{WORD}}", TOKEN: "${{TOKEN:-}}"}}
"""


@pytest.fixture(scope="module")
def served(shared_cluster):
    with ingress_enabled(shared_cluster):
        yield


class Outside:
    def __init__(self, cluster, here):
        self.cluster, self.here = cluster, here

    def cli(self, *words):
        end = words.index("--") if "--" in words else len(words)
        return self.cluster.cli(*words[:end], "-n", self.here.name, *words[end:], timeout_seconds=180)

    def printed(self, name, text):
        return self.cli("exec", f"deploy/{name}", "--", "sh", "-c", f'printf %s "{text}"')

    def expect_site(self, host, answer):
        def request():
            ca = self.cluster.api.get(f"/orchestr8/v1/ingress-hosts/{self.here.name}/{host}")["ca"]
            with entered(self.cluster.lab.segment):
                status, body = ask(self.cluster.workers[0].ip, host, trust=ca)
            return body.strip() if status == 200 else status

        until(f"{host} answers {answer}", request, holds=lambda found: found == answer)


@pytest.fixture
def outside(cluster, served, request):
    with space(cluster.api, f"form-{request.node.name.split('_')[1]}") as here:
        here.create(MEMBER_BINDING)
        yield Outside(cluster, here)


def test_mistakes_are_shown_beside_their_fields_and_change_nothing(outside, visit):
    here = outside.here
    outside.cli("deploy", "--name=web", "--port=8080", "--image", WEB, "--host=taken.lab")
    tab = visit("member", f"deploy?namespace={here.name}")
    form.expect_field_error(tab, "name", f"web already exists in {here.name}", {"Image": WEB2})
    domain = form.add_row(tab, "domain", {"Host name": "a..b"})
    form.expect_field_error(tab, "spec.hosts", "such as shop.example.org", {"Name": "other", "Port": "8080"})
    domain.get_by_label("Host name").fill("https://taken.lab/")
    form.expect_field_error(tab, "spec.hosts", "already serves taken.lab")
    button(domain, "Remove").click()
    form.expect_field_error(tab, "spec.envFrom", "missing does not exist", {"Existing Secrets": "missing"})
    form.expect_field_error(
        tab, "envFile", "line 2: expected NAME=VALUE", {"Existing Secrets": "", ".env file": "A=1\n?"}
    )
    volume = form.add_row(tab, "volume", {"Path": "/data", "Size": "lots"})
    form.expect_field_error(tab, "spec.volumes[0].size", "such as 500Mi", {".env file": ""})
    tab.check_accessibility()
    assert "--" not in tab.page.locator("main form").inner_text()
    volume.get_by_label("Size").fill("2 GB")
    expect(form.review(tab)).to_contain_text("/data, 2Gi")
    tab.check_accessibility()
    button(tab.page, "Back to the form").click()

    tab.page.get_by_label("Compose file", exact=True).check()
    form.expect_field_error(
        tab, "composeFile", "no files to build", {"Content of the Compose file": "services: {a: {build: .}}"}
    )
    form.expect_field_error(tab, "name", "web already exists", {"Content of the Compose file": COMPOSE, "Name": "web"})
    assert [each["metadata"]["name"] for each in here.objects("Deployment")] == ["web"]
    project = {"application": {"name": "web", "image": ""}, "project": {"name": "web", "text": COMPOSE}}
    with pytest.raises(Refused, match="web is a single container"):
        outside.cluster.api.request("POST", f"/orchestr8/v1/deploy-plan/{here.name}/release", project)
    outside.expect_site("taken.lab", "web:1")


@pytest.mark.slow
def test_container_lives_its_whole_life_in_the_form(outside, visit):
    here = outside.here
    here.create(secret("shared", SHARED="s"))
    tab = visit("member", f"deploy?namespace={here.name}")
    page = tab.page
    form.add_row(tab, "domain", {"Host name": "Shop.lab"})
    form.add_row(tab, "variable", {"Name": "PASSWORD", "Value": PASSWORD})
    form.add_row(tab, "variable", {"Name": "PRICE", "Value": "$5 $$x $(HOME)", "Secret": False})
    form.add_row(tab, "volume", {"Path": "/data", "Size": "300MB"})
    form.add_row(tab, "worker", {"Name": "mailer", "Command": f"echo up; {FOR_EVER}"})
    form.add_row(tab, "cron job", {"Name": "nightly", "Schedule": "0 3 * * *", "Command": "echo done"})
    values = {
        "Image": f"{REGISTRY}/web:typo",
        "Name": "shop",
        "Port": "8080",
        "Health path": "/missing",
        "Memory": "256 MB",
    }
    form.start(tab, values | {".env file": "TOKEN=t # a note\r\nOBSOLETE=1", "Existing Secrets": "shared"})
    expect(form.activity(tab)).to_contain_text("Cannot get the image", timeout=form.RELEASE_MS)
    page.reload()
    button(form.activity(tab), "Correct it").click()
    expect(form.form_row(tab, "PASSWORD").get_by_label("Value")).to_have_attribute("placeholder", "unchanged")

    # The wrong health path is corrected while its release still waits for the pod.
    expect(form.start(tab, {"Image": WEB})).to_contain_text("404", timeout=form.RELEASE_MS)
    tab.check_accessibility()
    form.edit(tab)
    expect(form.review(tab, {"Health path": "/"})).to_contain_text("This change waits for release-shop-")
    expect(page.get_by_role("table", name="Settings")).not_to_contain_text("PASSWORD")
    button(page, "Deploy").click()
    assert "Point shop.lab at" in form.expect_result(tab)
    outside.expect_site("shop.lab", "web:1")
    everything = "$PASSWORD|$PRICE|$TOKEN|$OBSOLETE|$SHARED"
    assert (
        outside.printed("shop", everything)
        == outside.printed("mailer", everything)
        == f"{PASSWORD}|$5 $$x $(HOME)|t|1|s"
    )
    (container,) = here.get("Deployment", "shop")["spec"]["template"]["spec"]["containers"]
    assert container["resources"]["limits"]["memory"] == "256Mi" and here.get("CronJob", "nightly")
    assert "word" not in str(container) + outside.cli("get", "app/shop", "-o=yaml")
    open_tab(tab, "Variables")
    expect(page.locator("dt:has-text('PRICE') + dd").first).to_have_text("$5 $$x $(HOME)")

    outside.cli("exec", "deploy/shop", "--", "sh", "-c", "echo intact > /data/rows")
    button(page, "Edit variables").click()
    form.form_row(tab, "TOKEN").get_by_label("Value").fill("new")
    for name in ("OBSOLETE", "PRICE", "nightly"):
        button(form.form_row(tab, name), "Remove").click()
    form.add_row(tab, "domain", {"Host name": "store.lab"})
    plan = form.review(tab, {"Image": WEB2})
    for text in (
        "Deployment shop stops",
        "mailer gets the new image",
        "nightly stops, and is deleted",
        "store.lab is served",
    ):
        expect(plan).to_contain_text(text)
    outside.cli("set", "env", "app/shop", "THEIRS=1")
    until(
        "the edit is released",
        lambda: outside.cli("get", "app/shop"),
        holds=lambda text: "Healthy" in text,
        seconds=180,
    )
    button(plan, "Deploy").click()
    expect(page.get_by_role("alert")).to_contain_text("has changed since the review")
    form.deploy(tab)
    outside.expect_site("store.lab", "web:2")
    assert outside.printed("shop", f"{everything}|$THEIRS|$(cat /data/rows)") == f"{PASSWORD}||new||s|1|intact"
    assert not here.objects("CronJob")

    # A cancelled change does not happen, and the next one does not bring it back.
    form.edit(tab)
    running = form.start(tab, {"Release command": "sleep 999", "Image": WEB})
    expect(running).to_contain_text("unning the release command", timeout=form.RELEASE_MS)
    page.reload()
    button(running, "Cancel the release").click()
    form.expect_result(tab, "was cancelled")
    open_tab(tab, "Domains")
    expect(row(tab, "Domains", "store.lab")).to_contain_text("missing")
    expect(row(tab, "Domains", "store.lab")).to_contain_text("not trusted by browsers")
    tab.check_accessibility()
    for host, label, effect, left in (
        ("store.lab", "Make main", "store.lab", ["store.lab", "shop.lab"]),
        ("store.lab", "Remove", "store.lab is no longer served", ["shop.lab"]),
        ("shop.lab", "Remove", "shop.lab is no longer served", []),
    ):
        button(row(tab, "Domains", f"https://{host}"), label).click()
        expect(page.get_by_role("dialog")).to_contain_text(effect)
        button(page.get_by_role("dialog"), "Deploy").click()
        form.expect_result(tab)
        assert [rule["host"] for each in here.objects("Ingress") for rule in each["spec"]["rules"]] == left
        for each in left:
            outside.expect_site(each, "web:2")
    open_tab(tab, "Overview")
    expect(fact(tab, "Version")).to_contain_text("web:2")


@pytest.mark.slow
def test_pasted_project_keeps_its_file_and_gets_domains_and_secrets(outside, visit):
    here = outside.here
    tab = visit("member", f"deploy?namespace={here.name}&source=compose")
    page = tab.page
    form.add_row(tab, "variable", {"Name": "WORD", "Value": "apple"})
    form.deploy(tab, {"Name": "blog", "Content of the Compose file": COMPOSE})

    form.edit(tab)
    expect(page.get_by_label("Content of the Compose file")).to_have_value(COMPOSE)
    form.add_row(tab, "domain", {"Host name": "blog.lab"})
    form.add_row(tab, "variable", {"Name": "TOKEN", "Value": f"{PASSWORD}\nmore"})
    form.add_row(tab, "variable", {"Name": "UNUSED", "Value": "1"})
    tab.check_accessibility()
    expect(form.review(tab)).to_contain_text("No service gets UNUSED")
    button(page, "Deploy").click()
    form.expect_result(tab)
    outside.expect_site("blog.lab", "apple")
    assert outside.printed("front", "$TOKEN") == f"{PASSWORD}\nmore"

    other = visit("admin", f"deploy/{here.name}/blog")
    form.edit(tab)
    form.deploy(tab, {"Content of the Compose file": f"{COMPOSE}# mine\n"})
    form.expect_field_error(
        other, "composeFile", "was changed elsewhere", {"Content of the Compose file": f"{COMPOSE}# theirs\n"}
    )
    other.page.close()

    form.edit(tab)
    form.start(tab, {"Content of the Compose file": COMPOSE.replace("mkdir", "echo no such table; exit 3; mkdir")})
    expect(form.activity(tab)).to_contain_text("no such table", timeout=form.RELEASE_MS)
    form.expect_result(tab, "has failed")
    form.edit(tab)
    expect(page.get_by_label("Content of the Compose file")).to_have_value(f"{COMPOSE}# mine\n")
    form.form_row(tab, "WORD").get_by_label("Value").fill("pear")
    form.deploy(tab)
    outside.expect_site("blog.lab", "pear")
    assert outside.printed("front", "$TOKEN") == f"{PASSWORD}\nmore"

    open_tab(tab, "Domains")
    button(row(tab, "Domains", "blog.lab"), "Remove").click()
    button(page.get_by_role("dialog"), "Deploy").click()
    form.expect_result(tab)
    assert not here.objects("Ingress")
    assert "pasted-compose" in str(here.objects("Secret"))
    outside.cli("delete", "app/blog")
    assert "pasted-compose" not in str(here.objects("Secret"))


@pytest.mark.slow
def test_uploaded_project_changes_its_domains_without_its_files(outside, visit, tmp_path):
    here = outside.here
    (tmp_path / "compose.yaml").write_text(COMPOSE.replace("${WORD}", "plum"))
    outside.cli("deploy", str(tmp_path), "--name=wiki", "--host=wiki.lab")
    pods = [each["metadata"]["uid"] for each in here.objects("Pod")]
    tab = visit("member", f"deploy/{here.name}/wiki")
    variable = form.add_row(tab, "variable", {"Name": "TOKEN", "Value": "t"})
    form.expect_field_error(tab, "composeFile", "does not have the project's Compose file")
    button(variable, "Remove").click()
    form.form_row(tab, "wiki.lab").get_by_label("Role").select_option("redirect")
    form.add_row(tab, "domain", {"Host name": "docs.lab"})
    form.deploy(tab)
    outside.expect_site("docs.lab", "plum")
    outside.expect_site("wiki.lab", 308)
    open_tab(tab, "Domains")
    expect(row(tab, "Domains", "wiki.lab")).to_contain_text(re.compile("Redirects to docs.lab.*not trusted"))
    open_tab(tab, "Timeline")
    button(row(tab, "Timeline", "docs.lab is served"), "Rewind to before").click()
    expect(tab.page.get_by_role("dialog")).to_contain_text("docs.lab is no longer served")
    assert [each["metadata"]["uid"] for each in here.objects("Pod")] == pods


def test_advice_for_the_command_line_is_given_in_the_words_of_the_form(visit):
    texts = {
        "specify it with --service: one of a, b": 'Specify it with "Compose service": one of a, b',
        "a is unused. To use its data, add --volume": 'a is unused. To use its data, use "Volumes"',
        "web is paused: orchestr8 rollout resume deploy/web -n a": "web is paused",
        "B has no effect. To remove it: orchestr8 set env deploy/a.b -n a B-": "B has no effect.",
        "web failed. See `orchestr8 why deploy/web`. It keeps running.": "web failed. It keeps running.",
        "Its data remains. For the restore point: orchestr8 rollout history app/a": "Its data remains.",
        "cannot get the image a:1: reading manifest 1 in a: manifest unknown; b": (
            "Cannot get the image a:1: the registry has no such tag"
        ),
        "db exists: choose another namespace with -n": "db exists: choose another namespace",
        "orchestr8 why deploy/web -n a": "",
        "gunicorn: no such option --bind": "gunicorn: no such option --bind",
    }
    script = "async (texts) => texts.map((await import('/ui/components/deploy/words.js')).inFormWords)"
    assert visit("member").page.evaluate(script, list(texts)) == list(texts.values())


def test_secret_variables_of_a_failed_form_stay_with_their_author(outside, people):
    here, path = outside.here, f"/orchestr8/v1/app-forms/{outside.here.name}/shop"

    def submit(who, change, **more):
        shown = people[who].get(f"{path}?correct=true")
        body = {"shown": shown, "spec": shown["spec"] | change, **more}
        token = people[who].request("POST", f"{path}/review", body, timeout_seconds=60)["token"]
        people[who].request("POST", path, body | {"reviewed": token}, timeout_seconds=60)
        return until("the release has ended", read, holds=has_ended, seconds=180)["status"]["currentRelease"]["phase"]

    def read():
        return people["viewer"].get(f"/apis/ops.orchestr8.io/v1/namespaces/{here.name}/applications/shop")

    def has_ended(app):
        release = app["status"]["currentRelease"]
        return release.get("generation") == app["metadata"]["generation"] and release["phase"] in (
            "Failed",
            "Succeeded",
        )

    outside.cli("deploy", "--name=shop", "--port=8080", "--image", WEB)
    typo = {"source": {"image": f"{REGISTRY}/web:typo"}}
    assert submit("member", typo, secretVariables={"TOKEN": "sesame"}) == "Failed"
    assert "sesame" not in str(read()) and "TOKEN" not in str(read())
    names = {who: people[who].get(f"{path}?correct=true")["secretVariables"] for who in ("member", "admin")}
    assert names == {"member": ["TOKEN"], "admin": []}
    with pytest.raises(Refused, match="cannot"):
        people["viewer"].get(path)
    outside.cli("patch", "app/shop", "--type=merge", '--patch={"spec":{"env":{"MODE":"red"}}}')
    until(
        "the edit is released", lambda: str(here.get("Deployment", "shop")["spec"]), holds=lambda text: "MODE" in text
    )
    assert "TOKEN" not in str(here.get("Deployment", "shop")) and "typo" not in str(here.get("Deployment", "shop"))
