"""Tests of the page that lists objects of any kind."""

from __future__ import annotations

import re

import pytest
from playwright.sync_api import expect

from tests.cluster.dashboard.browser import HOSTILE, HOSTILE_SHOWN
from tests.cluster.dashboard.workload_pages import button, check_commands, expect_refused, row, submit

DEFINITION = {
    "metadata": {"name": "gadgets.example.com"},
    "spec": {
        "group": "example.com",
        "scope": "Namespaced",
        "names": {"plural": "gadgets", "kind": "Gadget"},
        "versions": [
            {
                "name": "v1",
                "served": True,
                "storage": True,
                "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}},
                "additionalPrinterColumns": [{"name": "Note", "type": "string", "jsonPath": ".note"}],
            }
        ],
    },
}


@pytest.fixture
def gadget(cluster, shop):
    cluster.api.request("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", DEFINITION)
    cluster.cli("wait", "--for=condition=Established", "crd/gadgets.example.com")
    first = {"apiVersion": "example.com/v1", "kind": "Gadget", "metadata": {"name": "first"}, "note": HOSTILE}
    cluster.api.request("POST", "/apis/example.com/v1/namespaces/shop/gadgets", first)
    yield
    cluster.cli("delete", "crd", "gadgets.example.com")


def _write(place, text, verb):
    place.get_by_role("textbox").fill(text)
    button(place, "Review").click()
    button(place, verb).click()


def test_custom_objects_are_found_created_edited_and_deleted(gadget, visit):
    tab = visit("admin", "problems?namespace=shop")
    page, dialog = tab.page, tab.page.get_by_role("dialog")
    page.keyboard.press("Control+k")
    page.keyboard.type("gadget")
    dialog.get_by_role("option", name="Gadget").click()
    expect(row(tab, "Objects", "first")).to_contain_text(HOSTILE_SHOWN)
    tab.check_accessibility()

    button(page, "Create").click()
    expect(dialog.get_by_role("textbox")).to_have_value(re.compile("example.com/v1\nkind: Gadget"))
    text = dialog.get_by_role("textbox").input_value()
    _write(dialog, f"{text}note: new", "Create")
    button(row(tab, "Objects", "new"), "Edit").click()
    _write(dialog, dialog.get_by_role("textbox").input_value().replace("note: new", "note: changed"), "Save")
    row(tab, "Objects", "changed").get_by_role("link", name="History").click()
    expect(page.locator("main")).to_contain_text("Updated")
    button(page, "Edit").click()
    expect(page.get_by_role("textbox", name="YAML")).to_have_value(re.compile("note: changed"))
    tab.go("objects/gadgets.example.com")
    button(row(tab, "Objects", "changed"), "Delete").click()
    submit(tab, "Delete")
    expect(row(tab, "Objects", "changed")).to_have_count(0)


def test_secret_list_fetches_no_values_and_missing_permissions_are_shown(shop, visit):
    metadata = {"name": "listed", "annotations": {"kubectl.kubernetes.io/last-applied-configuration": "c2VzYW1l"}}
    shop.create({"kind": "Secret", "metadata": metadata, "data": {"word": "c2VzYW1l"}})
    for who in ("admin", "member"):
        tab = visit(who, "objects")
        answers = []
        tab.page.on("response", lambda each, answers=answers: "/secrets?" in each.url and answers.append(each))
        tab.page.get_by_label("Kind").select_option("secrets")
        button(tab.page, "Show").click()
        expect(button(row(tab, "Objects", "listed"), "Edit")).to_be_enabled()
        texts = "".join(each.text() for each in list(answers))
        assert "listed" in texts and "c2VzYW1l" not in texts
    check_commands(tab, "objects/secrets?namespace=shop")
    tab.go("objects/nodes")
    expect(tab.page.locator("main .notice")).to_contain_text("permission to list it")

    tab = visit("viewer", "objects/secrets?namespace=shop")
    expect(tab.page.locator("main .notice")).to_contain_text("permission to list it")
    tab.go("objects/configmaps")
    expect_refused(tab, button(tab.page, "Create"), "create configmaps")
    expect_refused(tab, button(row(tab, "Objects", "kube-root-ca.crt"), "Delete"), "delete configmaps")
    shop.delete("Secret", "listed")
