"""Tests of the page frame and the Problems page: permissions, keyboard, long tables and the shared stream."""

import re
from contextlib import nullcontext

from playwright.sync_api import expect

from tests.cluster.dashboard.browser import HOSTILE, HOSTILE_SHOWN
from tests.cluster.manifests import config_map, container, deployment, pod
from tests.cluster.space import Space

# Scripts that build test pages from the dashboard's own components.
FOLLOW_CONFIG_MAPS = """async (name) => {
  const { follow } = await import("/ui/lib/live.js");
  const { fill, path } = await import("/ui/lib/ui.js");
  const draw = (items) => fill(document.querySelector("main"), items.map((each) => each.data.text).join());
  await follow(`${path("ConfigMap", "shop")}?fieldSelector=metadata.name=${name}`, draw, new AbortController().signal);
}"""
SET_HIDDEN = """(value) => {
  Object.defineProperty(document, "hidden", { value, configurable: true });
  dispatchEvent(new Event("visibilitychange"));
}"""
SHOW_LONG_TABLE = """async () => {
  const { fill, h, table } = await import("/ui/lib/ui.js");
  const columns = [{ title: "Name", cell: (row) => `row-${row.n}` }, { title: "Rest", cell: (row) => row.n % 7 }];
  const list = table({ label: "Rows", columns, key: (row) => row.n });
  fill(document.querySelector("main"), h("h1", "Rows"), list);
  list.show(Array.from({ length: 5000 }, (_, n) => ({ n })));
}"""
REDRAW_WHEN_PRESSED = """async () => {
  const { api, fill, h } = await import("/ui/lib/ui.js");
  const onpointerdown = async () => {
    // This response arrives before the button is released, however slow the master is.
    const { fetch } = window;
    window.fetch = async () => ({ ok: true, headers: new Headers(), text: async () => "" });
    const response = api.get("/version");
    window.fetch = fetch;
    await response;
    fill(place, h("button", "Redrawn"));
  };
  const place = h("div", h("button", { onpointerdown, onclick: () => place.after("Clicked") }, "Press"));
  fill(document.querySelector("main"), place);
}"""
NEXT_FRAMES = "async () => { for (const _ of [1, 2, 3]) await new Promise(requestAnimationFrame) }"
PLANT_FAULTS = """async () => {
  const { h } = await import("/ui/lib/ui.js");
  const refused = new Promise((done) => addEventListener("securitypolicyviolation", () => setTimeout(done)));
  const wide = h("p", { style: { color: "black", width: "400px" } }, "dark on dark");
  const table = h("div", { class: "scroller" }, h("table", { style: { width: "2000px" } }, "wide"));
  document.querySelector("main").append(h("input"), wide, table, h("style", "p {}"));
  await refused;
}"""


def test_page_checks_detect_injected_violations(cluster, visit):
    tab = visit("viewer")
    tab.page.evaluate(PLANT_FAULTS)
    faults = " ".join(tab.accessibility_faults())
    assert all(each in faults for each in ("light: label:", "dark: color-contrast:", "at 320 px", "at 1440 px"))
    assert any("the content security policy refused: style-src" in each for each in tab.errors)
    tab.errors.clear()


def test_problems_are_live_escaped_and_filtered_by_permissions(cluster, shop, visit):
    admin, member, default = visit("admin", "problems"), visit("member", "problems"), Space(cluster.api, "default")
    broken = container(image=HOSTILE)
    shop.create(pod("frame-own", broken))
    default.create(pod("frame-foreign", broken))

    def card(tab, name):
        return tab.page.locator(".problem", has_text=name)

    for tab in (admin, visit("viewer", "problems")):
        expect(card(tab, "frame-foreign")).to_be_visible()
        masters = len(cluster.masters)
        expect(tab.page.locator(".tiles")).to_contain_text(f"Masters{masters}/{masters}Nodes ready2/2")
    expect(card(member, "frame-own")).to_contain_text(HOSTILE_SHOWN)
    expect(card(member, "frame-own")).to_contain_text(re.compile(r"for \d+ s.*Next: fix the image name"))
    expect(card(member, "frame-foreign")).to_have_count(0)
    expect(member.page.locator(".tiles")).to_be_hidden()
    admin.check_accessibility()

    admin.page.get_by_role("button", name="Pause").click()
    default.delete("Pod", "frame-foreign", gracePeriodSeconds=0)
    card(member, "frame-own").get_by_role("link").first.click()
    expect(member.page).to_have_url(re.compile("#/pod/shop/frame-own$"))
    member.page.go_back()
    shop.delete("Pod", "frame-own", gracePeriodSeconds=0)
    expect(card(member, "frame-own")).to_have_count(0)
    expect(admin.page.locator("#connection")).to_contain_text("paused, as of")
    expect(card(admin, "frame-foreign")).to_be_visible()
    admin.page.get_by_role("button", name="Pause").click()
    expect(card(admin, "frame-foreign")).to_have_count(0)


def test_stuck_rollout_is_rolled_back_from_the_problems_page(cluster, shop, visit):
    shop.create(deployment("frame-stuck", replicas=1, containers=[container()]))
    shop.live_pods("frame-stuck", 1)
    nowhere = {"spec": {"nodeSelector": {"no": "such"}}}
    shop.patch("Deployment", "frame-stuck", {"spec": {"progressDeadlineSeconds": 1, "template": nowhere}})
    page = visit("member", "problems").page
    card = page.locator(".problem", has_text="frame-stuck").filter(has_text="cannot be scheduled")
    expect(card.get_by_role("list", name="Consequences")).to_contain_text("the rollout is stuck")
    expect(card.locator("code").last).to_contain_text("orchestr8 roll")
    expect(page.locator(".problem", has_text="frame-stuck")).to_have_count(1)
    card.get_by_role("button", name="Roll back").click()
    page.get_by_role("dialog").get_by_role("button", name="Roll back").click()
    expect(card).to_have_count(0)
    assert "nodeSelector" not in shop.get("Deployment", "frame-stuck")["spec"]["template"]["spec"]
    shop.delete("Deployment", "frame-stuck")


def test_navigation_works_by_keyboard_and_on_a_phone(cluster, visit):
    tab = visit("viewer")
    page, keyboard = tab.page, tab.page.keyboard
    keyboard.press("Tab")
    keyboard.press("Enter")
    expect(page.locator("main")).to_be_focused()
    keyboard.type("gn")
    expect(page.get_by_role("heading", name="Nodes", level=1)).to_be_focused()
    keyboard.type("/gm?")
    expect(page.get_by_role("searchbox").first).to_have_value("gm?")
    keyboard.press("Control+k")
    keyboard.type("node w2")
    expect(page.get_by_role("dialog").get_by_role("option")).to_have_count(1)
    tab.check_accessibility()
    keyboard.press("Enter")
    expect(page.get_by_role("heading", name="w2", level=1)).to_be_focused()
    keyboard.type("?")
    expect(page.get_by_role("dialog", name="Keyboard shortcuts")).to_contain_text("g nNodes")
    keyboard.press("Escape")
    links = page.get_by_role("navigation").get_by_role("link")
    expect(links).to_have_count(11)
    expect(links.locator("svg")).to_have_count(11)
    tab.go("timeline")
    expect(links.filter(has_text="Timeline")).to_have_attribute("aria-current", "page")

    with tab.narrow():
        page.get_by_role("button", name="Menu").click()
        page.get_by_role("navigation").get_by_role("link", name="Masters").click()
        expect(page.get_by_role("heading", name="Masters", level=1)).to_be_visible()
        expect(page.get_by_role("navigation")).to_be_hidden()
    for nonsense in ("nosuch", "..%2Fmain", "pod/shop/.."):
        tab.go(nonsense)
        expect(page.locator("main .notice")).to_be_visible()


def test_workload_is_found_scaled_and_deleted_by_keyboard_alone(shop, visit):
    shop.create(deployment("frame-keys", replicas=0, containers=[container()]))
    page = visit("member").page
    keyboard, dialog = page.keyboard, page.get_by_role("dialog")

    def tab_to(control):
        expect(control).to_be_visible()
        for _ in range(40):
            if control.evaluate("(control) => control === document.activeElement"):
                return
            keyboard.press("Tab")
        raise AssertionError(f"the Tab key does not reach {control}")

    def press(within, name):
        tab_to(control := within.get_by_role("button", name=name, exact=True))
        keyboard.press("Enter")
        return control

    keyboard.type(":frame-keys")
    expect(dialog.get_by_role("option")).to_have_count(1)
    keyboard.press("Enter")
    expect(page.get_by_role("heading", level=1)).to_have_text("frame-keys")
    delete = press(page.locator(".page-head"), "Delete")
    press(dialog, "Cancel")
    expect(delete).to_be_focused()
    keyboard.press("Shift+Tab")
    keyboard.press("Shift+Tab")
    press(page.locator(".page-head"), "Scale")
    tab_to(dialog.get_by_role("spinbutton"))
    keyboard.press("ArrowUp")
    keyboard.press("Enter")
    expect(dialog).to_have_count(0)
    assert shop.get("Deployment", "frame-keys")["spec"]["replicas"] == 1
    press(page.locator(".page-head"), "Delete")
    press(dialog, "Delete")
    expect(page.locator("main")).to_contain_text("Deployment frame-keys was not found")


def test_response_that_arrives_during_a_click_is_drawn_after_it(cluster, visit):
    page = visit("viewer").page
    page.evaluate(REDRAW_WHEN_PRESSED)
    page.get_by_role("button", name="Press").click()
    expect(page.locator("main")).to_have_text("RedrawnClicked")


def test_long_table_renders_visible_rows_and_searches_all(cluster, visit):
    tab = visit("viewer")
    page = tab.page
    page.evaluate(SHOW_LONG_TABLE)
    for screen in (nullcontext(), tab.narrow()):
        with screen:
            page.locator(".scroller").press("End")
            expect(page.get_by_role("cell", name="row-4999")).to_be_visible()
            assert page.locator("*").count() <= 1_500
            page.locator(".scroller").press("Home")
            expect(page.get_by_role("cell", name="row-0")).to_be_visible()
    page.get_by_role("searchbox").fill("ROW-432")
    for _ in range(2):
        page.get_by_role("button", name="Name").click()
    expect(page.locator("td:first-child")).to_have_text([*(f"row-{n}" for n in range(4329, 4319, -1)), "row-432"])


def test_long_table_keeps_scroll_position_across_layouts(cluster, visit):
    tab = visit("viewer")
    page, scroller = tab.page, tab.page.locator(".scroller")
    page.evaluate(SHOW_LONG_TABLE)
    middle, last = (page.get_by_role("cell", name=f"row-{n}") for n in (2502, 4999))
    scroller.evaluate("(scroller) => { scroller.scrollTop = scroller.scrollHeight / 2 }")
    expect(middle).to_be_in_viewport()
    with tab.narrow():
        page.evaluate(NEXT_FRAMES)
        scroller.dispatch_event("scroll")
        expect(middle).to_be_in_viewport()
        scroller.press("End")
        expect(last).to_be_in_viewport()
    page.evaluate(NEXT_FRAMES)
    expect(last).to_be_in_viewport()


def test_end_key_reaches_last_row_before_resize_is_handled(cluster, visit):
    tab = visit("viewer")
    tab.page.evaluate(SHOW_LONG_TABLE)
    tab.page.evaluate(NEXT_FRAMES)
    tab.page.evaluate("() => { window.requestAnimationFrame = () => {} }")
    with tab.narrow():
        tab.page.locator(".scroller").press("End")
        expect(tab.page.get_by_role("cell", name="row-4999")).to_be_in_viewport()


def test_tabs_share_one_stream_that_survives_closing_its_owner(cluster, shop, visit):
    shop.create(config_map("frame-a", text="first"), config_map("frame-b", text="first"))
    leader = visit("member")
    readers = set()
    leader.page.context.on("request", lambda request: "/v1/live" in request.url and readers.add(request.frame.page))
    # exceeds the browser's connection limit
    tabs = [visit.open(f"{visit.server()}/ui/", beside=leader) for _ in range(6)]
    for number, tab in enumerate(tabs):
        tab.wait_drawn()
        tab.page.evaluate(FOLLOW_CONFIG_MAPS, f"frame-{'ab'[number % 2]}")

    def change_and_see(text, shown):
        for name in ("frame-a", "frame-b"):
            shop.patch("ConfigMap", name, {"data": {"text": text}})
        for tab in tabs:
            expect(tab.page.locator("main")).to_have_text(shown)

    change_and_see(HOSTILE, HOSTILE_SHOWN)
    assert readers == {leader.page}
    tabs[1].page.evaluate(SET_HIDDEN, True)
    shop.patch("ConfigMap", "frame-b", {"data": {"text": "missed"}})
    expect(tabs[3].page.locator("main")).to_have_text("missed")
    expect(tabs[1].page.locator("main")).to_have_text(HOSTILE_SHOWN)
    tabs[1].page.evaluate(SET_HIDDEN, False)
    expect(tabs[1].page.locator("main")).to_have_text("missed")
    leader.page.close()
    change_and_see("last", "last")
    assert len(readers) == 2
