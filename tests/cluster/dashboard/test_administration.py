"""Tests of the pages for users and settings, and of what restricted users see on the pages with forms."""

from __future__ import annotations

import re

from playwright.sync_api import expect

from tests.cluster.cluster import ORCHESTR8
from tests.cluster.dashboard import app_form as form
from tests.cluster.dashboard.browser import HOSTILE, HOSTILE_SHOWN
from tests.cluster.dashboard.people import MEMBER_BINDING
from tests.cluster.dashboard.workload_pages import button, expect_refused, fact, row

LEVEL = "pod-security.kubernetes.io/enforce"
SETTINGS = "/apis/orchestr8.io/v1/clustersettings/cluster"


def _confirm(tab, name):
    dialog = tab.page.get_by_role("dialog")
    button(dialog, name).click()
    expect(dialog).to_have_count(0)


def test_new_user_logs_in_grants_a_role_and_is_removed(cluster, shop, visit):
    tab = visit("admin", "access")
    dialog = tab.page.get_by_role("dialog")
    button(tab.page, "Add user").click()
    dialog.get_by_label("Name", exact=True).fill("joanna")
    expect(dialog.get_by_role("option", name="aggregate-to")).to_have_count(0)
    dialog.get_by_label("Role").select_option("admin")
    dialog.get_by_label("Scope").select_option("")
    expect(dialog.locator(".notice")).to_contain_text("This role is root on the nodes")
    dialog.get_by_label("Scope").select_option("shop")
    expect(dialog).to_contain_text("gets the Pod Security level baseline")
    button(dialog, "Add").click()
    token = dialog.get_by_role("textbox", name="Token").input_value()
    _confirm(tab, "Close")
    expect(row(tab, "Roles", "joanna")).to_contain_text("Token useradminshop")
    tab.check_accessibility()
    assert cluster.api.get("/api/v1/namespaces/shop")["metadata"]["labels"][LEVEL] == "baseline"
    cluster.cli("label", "namespace", "shop", f"{LEVEL}-")

    joanna = visit.open(f"{visit.server()}/ui/#/access")
    joanna.page.get_by_label("Link or token").fill(token)
    _confirm(joanna, "Log in")
    expect(joanna.page.locator("#user")).to_have_text("joanna")
    expect_refused(joanna, button(joanna.page, "Add user"), "create serviceaccounts")
    button(joanna.page, "Grant role").click()
    form = joanna.page.get_by_role("dialog")
    form.get_by_label("Name", exact=True).fill("Support Team")
    form.get_by_label("Type").select_option("Group")
    form.get_by_label("Role").select_option("cluster-admin")
    button(form, "Grant").click()
    expect(form.get_by_role("alert")).to_contain_text("You cannot grant this role")
    form.get_by_label("Role").select_option("view")
    _confirm(joanna, "Grant")
    question = ("auth", "can-i", "list", "pods", "-n", "shop", "--as=sam", "--as-group=Support Team")
    assert cluster.cli(*question) == "yes\n"
    button(row(joanna, "Roles", "Support Team"), "Revoke").click()
    _confirm(joanna, "Revoke")
    assert cluster.cli(*question, check=False).startswith("no")

    button(row(tab, "Token users", "joanna"), "Remove").click()
    _confirm(tab, "Remove")
    expect(row(tab, "Roles", "joanna")).to_have_count(0)
    joanna.page.reload()
    expect(joanna.page.get_by_label("Link or token")).to_be_visible()

    button(tab.page, "Add developer").click()
    dialog.get_by_label("Name", exact=True).fill("dev")
    dialog.get_by_label("Namespace").fill("kube-system")
    button(dialog, "Add").click()
    expect(dialog.get_by_role("alert")).to_contain_text("reserved for the cluster")
    dialog.get_by_label("Namespace").fill("bakery")
    tab.check_accessibility()
    button(dialog, "Add").click()
    expect(dialog).to_contain_text("Created the namespace bakery")
    _confirm(tab, "Close")
    expect(row(tab, "Roles", "bakery")).to_contain_text("devToken userorchestr8:developerbakery")
    assert cluster.api.get("/api/v1/namespaces/bakery")["metadata"]["labels"][LEVEL] == "baseline"
    developer = "--as=system:serviceaccount:orchestr8-users:dev"
    assert cluster.cli("auth", "can-i", "create", "operations", "-n", "bakery", developer) == "yes\n"
    for name in ("bakery", "orchestr8-users"):
        cluster.api.request("DELETE", f"/api/v1/namespaces/{name}")


def test_revoking_keeps_the_other_subjects_of_a_binding(shop, visit):
    subjects = [{"kind": "User", "name": name} for name in (HOSTILE, "stays")]
    shop.create(MEMBER_BINDING | {"metadata": {"name": "pair"}, "subjects": subjects})
    tab = visit("admin", "access")
    button(row(tab, "Roles", HOSTILE_SHOWN), "Revoke").click()
    _confirm(tab, "Revoke")
    assert [each["name"] for each in shop.get("RoleBinding", "pair")["subjects"]] == ["stays"]
    shop.delete("RoleBinding", "pair")


def test_administrator_is_listed_by_name_and_loses_all_certificates(cluster, visit):
    for number in (1, 2):
        file = cluster.lab.directory / f"josephine-{number}.kubeconfig"
        cluster.masters[0].run([ORCHESTR8, "kubeconfig", "--admin", "josephine", "-o", str(file)])
    tab = visit("admin", "access")
    expect(row(tab, "Roles", "josephine")).to_have_text([re.compile("^josephineCertificate usercluster-admin")])
    button(row(tab, "Roles", "josephine"), "Revoke").click()
    _confirm(tab, "Revoke")
    assert "josephine" not in cluster.cli("get", "clusterrolebindings")


def test_setting_is_validated_saved_and_reset(cluster, visit):
    tab, before = visit("admin", "settings"), cluster.api.get(SETTINGS)["spec"]
    dialog = tab.page.get_by_role("dialog")
    tab.check_accessibility()
    button(tab.page, "Edit Ingress").click()
    dialog.get_by_label("HTTPS port").fill("70000")
    button(dialog, "Save").click()
    expect(dialog.locator(".field", has=tab.page.get_by_label("HTTPS port"))).to_contain_text("between 1 and 65535")
    cluster.cli("patch", "clustersettings", "cluster", "--type=merge", "-p", '{"spec":{"ingress":{"httpPort":8080}}}')
    dialog.get_by_label("HTTPS port").fill("8443")
    dialog.get_by_label("External names").fill("a.test\n\n b.test\n")
    _confirm(tab, "Save")
    expect(fact(tab, "HTTPS port")).to_have_text("8443")
    changes = {"httpPort": 8080, "httpsPort": 8443, "externalNames": ["a.test", "b.test"]}
    assert cluster.api.get(SETTINGS)["spec"]["ingress"] == before["ingress"] | changes

    button(tab.page, "Edit Ingress").click()
    for label in ("HTTP port", "HTTPS port", "External names"):
        dialog.get_by_label(label).fill("")
    _confirm(tab, "Save")
    assert cluster.api.get(SETTINGS)["spec"] == before


def test_restricted_users_are_told_what_they_lack(visit):
    member, viewer = visit("member"), visit("viewer", "settings")
    expect_refused(viewer, button(viewer.page, "Edit Ingress"), "patch clustersettings")
    for tab, page, text in (
        (viewer, "deploy", "permission to create deployments"),
        (viewer, "add-node", "Your role does not include this page"),
        (member, "access", "permission to list rolebindings"),
        (member, "settings", "permission to list clustersettings"),
        (member, "images", "the pods that you can see"),
        (member, "deploy", "Container image"),
    ):
        tab.go(page)
        expect(tab.page.locator("main")).to_contain_text(text)
    member.page.get_by_role("textbox", name="Image").fill("localhost/restricted:1")
    member.page.get_by_label("Port", exact=True).fill("80")
    expect(button(form.review(member), "Deploy")).to_be_enabled()
    button(member.page, "Back to the form").click()
    form.add_row(member, "domain", {"Host name": "restricted.test"})
    form.review(member)
    expect(member.page.get_by_role("alert")).to_contain_text("permission to enable it: ask an administrator")
