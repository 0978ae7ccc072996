"""Fill in, review and submit the form of an application."""

from __future__ import annotations

from playwright.sync_api import expect

from tests.cluster.dashboard.workload_pages import button

RELEASE_MS = 240_000


def fill_in(tab, values):
    """Set the fields with these labels, and open their sections first."""
    for label, text in values.items():
        field = tab.page.locator("main form").get_by_label(label, exact=True).and_(tab.page.locator(":enabled")).first
        field.evaluate("(input) => input.closest('details')?.setAttribute('open', '')")
        field.fill(text)


def add_row(tab, noun, values):
    add = tab.page.locator("main form button", has_text=f"Add {noun}")
    add.evaluate("(button) => button.closest('details')?.setAttribute('open', '')")
    add.click()
    row = tab.page.get_by_role("group", name=f"New {noun}").last
    for label, value in values.items():
        field = row.get_by_label(label, exact=True)
        if isinstance(value, bool):
            field.set_checked(value)
        elif field.evaluate("(input) => input.matches('select')"):
            field.select_option(label=value)
        else:
            field.fill(value)
    return row


def form_row(tab, name):
    return tab.page.locator("main form").get_by_role("group", name=name, exact=True)


def review(tab, values=None):
    fill_in(tab, values or {})
    button(tab.page, "Review").click()
    return tab.page.get_by_role("region", name="Review", exact=True)


def expect_field_error(tab, name, text, values=None):
    """Review the form, and expect the error right after the input or group with this name."""
    review(tab, values)
    expect(tab.page.locator(f'[name="{name}"] + .field-error')).to_contain_text(text, ignore_case=True)


def activity(tab):
    return tab.page.get_by_role("region", name="Activity", exact=True)


def start(tab, values=None):
    """Review and submit the form. Return the activity on the application's page."""
    button(review(tab, values), "Deploy").click()
    return activity(tab)


def expect_result(tab, result="has succeeded"):
    """Wait for the end of the release, and dismiss its result, so that the next one is not mistaken for it."""
    expect(button(activity(tab), "Dismiss")).to_be_visible(timeout=RELEASE_MS)
    text = activity(tab).inner_text()
    assert text.startswith(f"The release {result}"), text
    button(activity(tab), "Dismiss").click()
    return text


def deploy(tab, values=None):
    start(tab, values)
    return expect_result(tab)


def edit(tab):
    button(tab.page.locator(".page-head"), "Edit").click()
    expect(button(tab.page, "Review")).to_be_visible()
