"""Objects, locators and checks for the workload, pod, network and storage pages."""

from __future__ import annotations

from playwright.sync_api import expect

from tests.support.cli.pages import page_of, parsed

WRITERS = ("admin", "member")


def ingress(name, host, **spec):
    """Return an Ingress that routes a host to port 80 of the Service of the same name."""
    path = {"path": "/", "pathType": "Prefix", "backend": {"service": {"name": name, "port": {"number": 80}}}}
    rules = [{"host": host, "http": {"paths": [path]}}]
    return {"kind": "Ingress", "metadata": {"name": name}, "spec": {"rules": rules, **spec}}


def secret_variable(name, secret, key):
    return {"name": name, "valueFrom": {"secretKeyRef": {"name": secret, "key": key}}}


def button(inside, name):
    return inside.get_by_role("button", name=name, exact=True)


def row(tab, table, text):
    return tab.page.get_by_role("table", name=table, exact=True).get_by_role("row").filter(has_text=text)


def fact(tab, label):
    return tab.page.locator(f"dt:text-is('{label}') + dd")


def open_tab(tab, name):
    tab.page.get_by_role("tab", name=name).click()
    return tab.page.get_by_role("tabpanel")


def submit(tab, name):
    """Check the command in the open dialog, then submit the dialog."""
    dialog = tab.page.get_by_role("dialog")
    parsed(dialog.locator(".command code").inner_text())
    button(dialog, name).click()
    expect(dialog).to_have_count(0)


def go_back(tab, verb, result):
    """Confirm the plan in the dialog of going back, and wait for its result. Return the dialog, which stays open."""
    dialog = tab.page.get_by_role("dialog")
    parsed(dialog.locator(".command code").inner_text(timeout=90_000))
    for consent in dialog.get_by_label("Set these writes aside").all():
        consent.check()
    button(dialog, verb).click()
    expect(button(dialog, "Cancel")).to_have_count(0, timeout=240_000)
    expect(dialog.locator(".notice").first).to_have_text(result)
    return dialog


def expect_refused(tab, control, right):
    """Check that a button is absent because the user lacks a permission, and not because it is yet to be drawn."""
    expect(tab.page.locator(f'button[data-denied*="permission to {right}"]').first).to_be_attached()
    expect(control).to_have_count(0)


def check_commands(tab, page):
    """Parse each displayed command with the real CLI, and check that the page's own command links back to it."""
    for text in tab.page.locator(".command code").all_inner_texts():
        if text.startswith("orchestr8 "):
            parsed(text)
    own = tab.page.locator(".page-command code").inner_text()
    printed = page_of(own) if "?namespace=" in page else page_of(own).partition("?")[0]
    assert printed == page, own
