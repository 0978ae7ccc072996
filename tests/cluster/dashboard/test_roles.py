"""Tests that each role sees its own menu, and that errors and searches use the dashboard's own words."""

from __future__ import annotations

import re

import pytest
from playwright.sync_api import expect

from tests.cluster.dashboard.people import MEMBER_BINDING, login_link, new_user
from tests.cluster.dashboard.workload_pages import button, row
from tests.cluster.lab.registry import WEB, WEB2
from tests.cluster.manifests import config_map
from tests.cluster.space import space

FOR_VIEWERS = ["Applications", "Problems", "Workloads", "Databases", "Logs", "Network", "Storage"]
MORE = ["Pods", "Images", "Objects", "Timeline", "What if", "Sources"]
REWRITTEN = """async ([method, path, body]) => {
  const { api } = await import("/ui/lib/ui.js");
  return api[method](path, body ?? undefined).catch((error) => error.message);
}"""


def _expect_menu(tab, titles):
    expect(tab.page.locator("#menu a")).to_have_text([re.compile(rf"^{title}\d*$") for title in titles])


def _palette(tab, text):
    tab.page.keyboard.press("Control+k")
    tab.page.keyboard.type(text)
    return tab.page.get_by_role("dialog").get_by_role("option")


def test_menu_shortcuts_and_palette_follow_the_role_in_the_selected_namespace(cluster, shop, visit):
    link = login_link(new_user(cluster, "newcomer"), visit.server(), "workloads")
    tab = visit.open(link)
    page = tab.page
    expect(page.get_by_role("heading", level=1)).to_have_text("You have no role yet")
    expect(page.locator("main")).to_contain_text("You are logged in as newcomer")
    _expect_menu(tab, [])
    tab.check_accessibility()

    with space(cluster.api, "editable") as editable, space(cluster.api, "readable") as readable:
        for here, role in ((editable, "edit"), (readable, "view")):
            role_ref = MEMBER_BINDING["roleRef"] | {"name": role}
            here.create(MEMBER_BINDING | {"subjects": [{"kind": "User", "name": "newcomer"}], "roleRef": role_ref})
        page.reload()
        _expect_menu(tab, [*FOR_VIEWERS[:2], "Deploy", *FOR_VIEWERS[2:], *MORE, "Notifications"])
        expect(button(page, "Deploy")).to_be_enabled()
        page.get_by_label("Namespace", exact=True).select_option("readable")
        _expect_menu(tab, FOR_VIEWERS + MORE)
        expect(page.locator("main")).to_contain_text("There are no workloads yet")
        expect(button(page, "Deploy")).to_have_count(0)

        page.locator("main").focus()
        page.keyboard.type("gngd?")
        expect(page.get_by_role("dialog")).to_contain_text("g wWorkloads")
        expect(page.get_by_role("dialog")).not_to_contain_text(re.compile("Nodes|Deploy"))
        expect(page).to_have_url(re.compile("#/workloads"))
        page.keyboard.press("Escape")
        expect(_palette(tab, "all e").first).to_be_visible()  # the kinds have arrived
        for text in ("nodes", "secrets"):
            page.get_by_role("combobox", name="Page or object").fill(text)
            expect(page.get_by_role("dialog").get_by_role("option")).to_have_count(0)


def test_errors_of_the_api_are_rewritten(shop, visit):
    shop.create(config_map("worded"))
    page, maps = visit("member").page, "/api/v1/namespaces/shop/configmaps"
    stale = {"metadata": {"name": "worded", "resourceVersion": "1"}}
    for request, text in (
        (("get", "/api/v1/nodes", None), "You do not have permission to list nodes."),
        (
            ("delete", "/apis/apps/v1/namespaces/default/deployments/a", None),
            "You do not have permission to delete deployments in namespace default.",
        ),
        (("get", "/orchestr8/v1/status", None), "You do not have permission to do this. It needs a cluster-wide role."),
        (("post", maps, config_map("worded")), "ConfigMap worded already exists. Choose another name."),
        (("delete", f"{maps}/gone", None), "ConfigMap gone does not exist, or has been deleted."),
        (
            ("put", f"{maps}/worded", stale),
            "ConfigMap worded has changed in the meantime, so nothing was saved. Check it and try again.",
        ),
        (
            ("post", maps, config_map("a..b")),
            'ConfigMap a..b is invalid: metadata.name: "a..b" is not valid: each part between dots must consist of '
            "lower case letters, digits, '-' or '.', and must start and end with a letter or digit "
            "(such as 'example.com')",
        ),
    ):
        assert page.evaluate(REWRITTEN, list(request)) == text
    shop.delete("ConfigMap", "worded")


def test_mistakes_in_users_roles_and_channels_appear_beside_the_name(cluster, shop, visit):
    tab = visit("admin", "access?namespace=shop")
    page, dialog = tab.page, tab.page.get_by_role("dialog")
    name = dialog.get_by_label("Name", exact=True)

    def expect_error(text, submit, message):
        name.fill(text)
        button(dialog, submit).click()
        expect(dialog.locator("[name=name] + .field-error")).to_contain_text(message)

    button(page, "Add user").click()
    expect_error("a..b", "Add", "A dot must be between letters or digits.")
    name.fill("ed")
    button(dialog, "Add").click()
    token = dialog.get_by_role("textbox", name="Token").input_value()
    page.reload()  # the session now lists the namespace of the token users
    button(page, "Add user").click()
    expect_error("ed", "Add", "The user ed already exists.")
    tab.check_accessibility()
    button(dialog, "Cancel").click()

    button(page, "Grant role").click()
    expect_error("ed", "Grant", "ed already has this role in this scope.")
    scope = dialog.get_by_label("Scope")
    expect(scope.get_by_role("option", name="orchestr8-users")).to_have_count(0)
    for role, chosen in (("cluster-admin", "Whole cluster"), ("edit", "Namespace shop")):
        dialog.get_by_label("Role").select_option(role)
        expect(scope.locator("option:checked")).to_have_text(chosen)
    button(dialog, "Cancel").click()
    expect(row(tab, "Roles", "Token user")).to_have_count(1)

    cluster.cli("notify", "add", "twice", "https://hooks.test/", "-n", "shop")
    tab.go("notifications")
    button(page, "Add a webhook").click()
    dialog.get_by_label("URL").fill("https://hooks.test/")
    expect_error("twice", "Add", "already named twice")
    expect_error("a..b", "Add", "each part between dots must")
    cluster.cli("notify", "remove", "twice", "-n", "shop")

    ed = visit.open(f"{visit.server()}/ui/")
    ed.page.get_by_label("Link or token").fill(token)
    button(ed.page, "Log in").click()
    ed.wait_drawn()
    ed.page.evaluate(REWRITTEN, ["delete", "/api/v1/namespaces/shop/configmaps/by-ed", None])
    tab.go("audit?user=ed&resource=ConfigMap&name=shop/by-ed")
    expect(row(tab, "Requests", "by-ed").locator("[data-label=User]")).to_have_text("ed")
    assert "configmaps by-ed" in cluster.cli("audit", "--user", "ed")
    tab.go("access")
    button(row(tab, "Token users", "ed"), "Remove").click()
    button(dialog, "Remove").click()
    expect(dialog).to_have_count(0)
    cluster.cli("delete", "namespace", "orchestr8-users")


def test_object_that_a_finalizer_holds_is_not_reported_as_deleted(shop, visit):
    shop.create({"kind": "ConfigMap", "metadata": {"name": "held", "finalizers": ["example.org/hold"]}})
    tab = visit("member", "objects/configmaps")
    button(row(tab, "Objects", "held"), "Delete").click()
    button(tab.page.get_by_role("dialog"), "Delete").click()
    expect(tab.page.locator(".toast")).to_have_text(
        "held is not deleted yet. It waits for these finalizers: example.org/hold."
    )
    shop.patch("ConfigMap", "held", {"metadata": {"finalizers": None}})


@pytest.mark.slow
def test_application_is_found_by_name_and_its_review_shows_the_pods(cluster, visit):
    with space(cluster.api, "reviewed") as here:
        here.create(MEMBER_BINDING)
        cluster.cli("deploy", "--name=notes", "--port=8080", "--image", WEB, "-n", here.name)
        (pod,) = here.objects("Pod")
        tab = visit("member", "images?namespace=reviewed")
        page = tab.page
        expect(_palette(tab, "reviewed/notes").first).to_have_text("notesApplication reviewed")
        page.keyboard.press("Enter")
        expect(page).to_have_url(re.compile("#/apps/reviewed/notes"))

        tab.go("edit/reviewed/applications.ops.orchestr8.io/notes")
        area, outcome = page.get_by_label("YAML"), page.locator(".outcome")
        text = area.input_value()
        for old, new, summary in (
            (WEB, WEB2, "1 pod would be replaced"),
            ("port: 8080", "port: 8081", "1 pod would be replaced"),
            ("spec:\n", "spec:\n  volumes: [{path: /data}]\n", "1 pod would be replaced"),
            (f"image: {WEB}", "git: {url: 'https://git.test/notes.git'}", "1 application would be released again"),
            ("metadata:\n", "metadata:\n  labels: {team: a}\n", "No pod would be affected"),
        ):
            assert old in text
            area.fill(text.replace(old, new, 1))
            button(page, "Review").click()
            expect(outcome).to_contain_text(summary)
        assert [each["metadata"]["uid"] for each in here.objects("Pod")] == [pod["metadata"]["uid"]]
        assert not here.objects("PersistentVolumeClaim")

        admin = visit("admin", "images?namespace=reviewed")
        expect(row(admin, "Images", WEB)).to_have_text([re.compile(rf"^{re.escape(WEB)}Registry.*notes-")])
        admin.go("audit?resource=application&name=notes")
        expect(row(admin, "Requests", "deployments reviewed/notes").first).to_be_visible()
        expect(row(admin, "Requests", "applications reviewed/notes").first).to_contain_text("dry run")
