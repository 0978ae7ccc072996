"""Tests of the edit form and the What if and Sources pages."""

import re

from playwright.sync_api import expect

from tests.cluster.dashboard.browser import HOSTILE, HOSTILE_SHOWN
from tests.cluster.dashboard.people import login_link
from tests.cluster.manifests import config_map, container, deployment, service
from tests.support.git_server import git_server

QUICK = [container("trap exit TERM; sleep 1000000 & wait")]


def press(page, name):
    page.get_by_role("button", name=name, exact=True).click()


def retype(page, old, new):
    area = page.get_by_label("YAML")
    assert old in area.input_value()
    area.fill(area.input_value().replace(old, new))


def test_edit_form_keeps_text_across_conflicts_and_logins(shop, visit, people):
    shop.create(deployment("edited", replicas=0, containers=QUICK))
    tab = visit("member", "edit/shop/deployment/edited")
    page, area = tab.page, tab.page.get_by_label("YAML")
    assert not re.search("uid|resourceVersion|status|managedFields", area.input_value())
    retype(page, "replicas: 0", "replicaz: 2")
    press(page, "Review")
    expect(page.get_by_role("alert")).to_contain_text('unknown field "spec.replicaz"')
    retype(page, "replicaz", "replicas")
    press(page, "Review")
    expect(page.locator(".diff .added")).to_have_text("+   replicas: 2")
    expect(page.locator(".outcome")).to_contain_text("2 pods would start")
    assert shop.get("Deployment", "edited")["spec"]["replicas"] == 0

    retype(page, "replicas: 2", "replicas: 1")
    mine = area.input_value()
    page.context.clear_cookies()
    press(page, "Review")
    expect(page.get_by_role("dialog")).to_be_visible()
    page.goto("about:blank")
    page.goto(login_link(people["member"], visit.server(), "edit/shop/deployment/edited"))
    expect(area).to_have_value(mine)

    press(page, "Review")
    expect(page.get_by_role("button", name="Save")).to_be_visible()
    shop.patch("Deployment", "edited", {"metadata": {"annotations": {"note": HOSTILE}}})
    press(page, "Save")
    expect(page.get_by_role("group", name="Current")).to_contain_text("<img src=x")
    expect(page.get_by_role("group", name="Original")).to_contain_text("replicas: 0")
    expect(page.get_by_role("group", name="Yours")).to_contain_text("replicas: 1")
    expect(area).to_have_value(mine)
    assert page.locator("main img").count() == 0
    tab.check_accessibility()
    press(page, "Merge both changes")
    expect(page.locator(".diff .added")).to_have_text("+   replicas: 1")

    shop.patch("Deployment", "edited", {"spec": {"replicas": 2, "paused": True}})
    press(page, "Save")
    expect(page.get_by_text("Your edits conflict with their change")).to_be_visible()
    press(page, "Keep my version")
    expect(page.locator(".diff .removed")).to_have_text(["-   paused: true", "-   replicas: 2"])
    press(page, "Save")
    expect(page).to_have_url(re.compile("workloads/shop/deployment/edited"))
    saved = shop.get("Deployment", "edited")
    assert (saved["spec"]["replicas"], saved["metadata"]["annotations"]["note"]) == (1, HOSTILE)

    press(page, "Edit")
    retype(page, "replicas: 1", "replicas: 9")
    page.keyboard.press("Escape")
    press(page, "Edit")
    expect(area).to_have_value(re.compile("replicas: 9"))
    press(page, "Discard draft")
    expect(area).to_have_value(re.compile("replicas: 1"))
    press(page, "Close")

    tab.go("edit")
    area.fill("apiVersion: v1\nkind: Secret\nmetadata: {name: edited}\nstringData: {word: sesame}\n")
    press(page, "Review")
    assert "sesame" not in page.evaluate("JSON.stringify(sessionStorage)")
    press(page, "Create")
    expect(page.get_by_role("status")).to_contain_text("Secret edited was created.")
    assert shop.get("Secret", "edited")["data"] == {"word": "c2VzYW1l"}

    viewer = visit("viewer", "edit/shop/deployment/edited").page
    expect(viewer.get_by_label("YAML")).not_to_be_editable()
    expect(viewer.locator("main .notice")).to_contain_text("permission to update deployments")
    expect(viewer.get_by_role("button", name="Review")).to_have_count(0)
    shop.delete("Deployment", "edited")


def test_what_if_answers_according_to_permissions(shop, visit):
    pinned = deployment("supposed", replicas=1, containers=QUICK, nodeSelector={"kubernetes.io/hostname": "w1"})
    shop.create(pinned, service("supposed"))
    shop.backends_when("supposed", {pod["status"]["podIP"] for pod in shop.live_pods("supposed", 1)})
    tab = visit("admin", "whatif?drain=w1")
    page, outcome = tab.page, tab.page.locator(".outcome")
    expect(outcome).to_contain_text("Service shop/supposed would have no endpoints")
    expect(outcome).to_contain_text("Would fit if")
    expect(outcome.get_by_role("row").filter(has_text="shop/supposed-")).to_contain_text("cannot be scheduled")
    expect(page.locator(".page-command")).to_contain_text("orchestr8 whatif drain w1")
    tab.check_accessibility()
    page.get_by_label("Suppose that").select_option("apply")
    page.get_by_label("Manifest").fill('{"apiVersion": "v1", "kind": "<img src=x>\u202e", "metadata": {"name": "a"}}')
    press(page, "Show what would happen")
    expect(outcome).to_contain_text(r"<img src=x>\u202e a would be refused")

    page = visit("viewer", "whatif").page
    page.get_by_label("Suppose that").select_option("lose")
    for node in ("w1", "w2"):
        page.get_by_role("checkbox", name=node).check()
    press(page, "Show what would happen")
    expect(page.locator(".outcome")).to_contain_text("More than half of the nodes")

    page = visit("member", "whatif").page
    page.get_by_label("Workload").select_option("shop/supposed (deployment)")
    page.get_by_label("More replicas").fill("3")
    page.keyboard.press("Enter")
    expect(page.locator(".outcome")).to_contain_text("3 pods would start, counting only objects that you can read")
    expect(page.get_by_label("Suppose that").get_by_role("option")).to_have_text([re.compile("replicas|manifest")] * 2)
    assert len(shop.pods("supposed")) == 1
    shop.delete("Deployment", "supposed")
    shop.delete("Service", "supposed")


def test_added_source_shows_commit_drift_and_errors(cluster, shop, visit, tmp_path):
    with git_server(tmp_path, host="10.77.0.1", inside=cluster.inside) as repository:
        commit = repository.commit({"k8s/menu.yaml": config_map("sourced", soup="leek")}, HOSTILE)
        tab = visit("member", "sources")
        page, card = tab.page, tab.page.get_by_role("region", name="shop/menu")
        press(page, "Add source")
        page.get_by_label("Repository").fill("file:///etc")
        page.get_by_label("Name", exact=True).fill("menu")
        page.get_by_label("Path").fill("k8s")
        press(page, "Add")
        expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text("must be https://HOST/PATH")
        page.get_by_label("Repository").fill(repository.url)
        press(page, "Add")
        expect(page.get_by_role("dialog")).to_contain_text("/orchestr8/v1/wake/shop/menu?token=")
        press(page, "Close")
        expect(card).to_contain_text(f"{commit[:7]} {HOSTILE_SHOWN}")

        shop.patch("ConfigMap", "sourced", {"data": {"soup": "pea"}})
        press(card, "Sync now")
        expect(card).to_contain_text("ConfigMap sourced: data.soup set by")
        assert shop.get("ConfigMap", "sourced")["data"] == {"soup": "leek"}
        repository.commit({"k8s/menu.yaml": b"a: 1\n\tb: 2"})
        press(card, "Sync now")
        expect(card).to_contain_text("k8s/menu.yaml:2: a tab")
        tab.check_accessibility()

        viewer = visit("viewer", "problems").page
        viewer.get_by_role("link", name="shop/menu").click()
        expect(viewer.locator("main")).to_contain_text("k8s/menu.yaml:2: a tab")
        expect(viewer.get_by_role("button", name=re.compile("Sync now|Add source"))).to_have_count(0)
        admin = visit("admin", "sources").page
        press(admin, "Remove")
        press(admin.get_by_role("dialog"), "Remove")
        expect(admin.locator("main")).to_contain_text("No sources yet")
        assert shop.get("ConfigMap", "sourced")
