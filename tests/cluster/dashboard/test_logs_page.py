"""Tests of the Logs page with real containers."""

from __future__ import annotations

import re

import pytest
from playwright.sync_api import expect

from tests.cluster.api import until
from tests.cluster.manifests import container, deployment, pod

TALKER = r"""trap 'echo goodbye; exit 0' TERM
printf 'INFO \033[32mgreen\033[0m \033[38;5;9mbright\033[m from %s\n' $(hostname)
printf 'ERROR <img src=x onerror=alert(1)></div>\033]0;title\007\342\200\256gnp.exe \377\n'
while true; do sleep 0.2; done"""
SHOWN = r"ERROR <img src=x onerror=alert(1)></div>\u001b]0;title\u0007\u202egnp.exe " + "\ufffd"
CRASHER = """[ -e /work/ran ] || { touch /work/ran; echo before the crash; exit 1; }
seq 7000; sleep 999"""
# The page reconnects after two seconds, so polling could miss the interruption.
CLOSE_AND_RECORD_STATES = """() => {
  const state = document.querySelector(".log-state .status").parentElement;
  window.logStates = [];
  new MutationObserver(() => logStates.push(state.innerText)).observe(state, { childList: true });
  socket.close();
}"""


@pytest.mark.slow
def test_logs_of_a_workload_are_followed_searched_and_outlive_their_pods(shop, visit):
    work = {"volumeMounts": [{"name": "work", "mountPath": "/work"}]}
    shop.create(
        deployment("logs-talk", replicas=1, containers=[container(TALKER)], terminationGracePeriodSeconds=30),
        pod("logs-crash", container(CRASHER, **work), volumes=[{"name": "work", "emptyDir": {}}]),
    )
    tab = visit("member", "logs")
    page, lines = tab.page, tab.page.get_by_role("log").locator("> div:has(time)")
    page.get_by_label("Pods of").select_option("deployment/logs-talk")
    expect(page.get_by_role("heading", level=1)).to_have_text("Logs of logs-talk")
    expect(lines).to_have_count(2)
    (first,) = (each["metadata"]["name"] for each in shop.pods("logs-talk"))
    expect(lines.locator("> span")).to_have_text([f"INFO green bright from {first}", SHOWN])
    expect(lines.locator("span.ansi-2")).to_have_text("green")
    expect(lines.locator("span.ansi-9")).to_have_text("bright")
    assert page.locator("main img").count() == 0
    with page.expect_download() as download:
        page.get_by_role("button", name="Download").click()
    assert download.value.suggested_filename == "deployment-logs-talk.log"
    saved = re.findall(rf"(?m)^\d{{4}}-\S+ {first}\S* (.*)$", download.value.path().read_text())
    assert saved == [f"INFO green bright from {first}", SHOWN]

    shop.delete("Pod", first)
    expect(lines).to_have_count(5)  # its last line, and the lines of the replacement pod
    tab.check_accessibility()
    shop.live_pods("logs-talk", 1)
    page.get_by_label("Level").select_option("error")
    expect(lines.locator("> span")).to_have_text([SHOWN])
    page.get_by_label("Level").select_option("")
    page.get_by_label("Search").fill("GOODBYE")
    expect(page.get_by_role("log")).to_have_text("No log lines.")
    page.get_by_label("Include deleted pods").check()
    expect(lines).to_have_text([re.compile(f"{first} \\(deleted\\) goodbye")])
    page.evaluate("() => { WebSocket = class extends WebSocket { last = (window.socket = this); }; }")
    page.get_by_label("Since").select_option("3600")
    page.evaluate(CLOSE_AND_RECORD_STATES)
    until(
        "the page reports the interruption",
        lambda: page.evaluate("logStates"),
        holds=lambda states: any("interrupted, reconnecting" in each for each in states),
    )
    expect(page.get_by_text("following", exact=True)).to_be_visible()
    command = "orchestr8 logs deployment/logs-talk -n shop --all-containers -f --grep GOODBYE --since 60m --deleted"
    expect(page.locator(".page-command code")).to_have_text(command)
    page.reload()
    expect(lines).to_have_text([re.compile("goodbye")])

    tab.go("logs/default")
    expect(page.get_by_role("log")).to_contain_text("You do not have permission to get pods/log in namespace default.")
    for who in ("viewer", "admin"):
        tab = visit(who, "logs/shop?match=crash&previous=true")
        tab.page.get_by_label("With labels").fill("app=logs-crash")
        tab.page.get_by_label("With labels").press("Enter")
        expect(tab.page.locator(".page-command code")).to_contain_text("-l app=logs-crash")
        shop.pod_when("logs-crash", "has restarted", lambda p: p["status"]["containerStatuses"][0]["restartCount"])
        tab.page.get_by_label("Search").fill("before")
        expect(tab.page.get_by_role("log")).to_contain_text("before the crash")
        expect(tab.page.get_by_text("not following")).to_be_visible()

    tab.go("logs/shop/pod/logs-crash")
    expect(tab.page.locator(".log > div:last-child > span")).to_have_text("7000")
    expect(tab.page.locator(".log > div:first-child > span")).to_have_text("2001")
    expect(tab.page.get_by_text("the last 5,000 lines")).to_be_visible()
    tab.page.locator(".log").evaluate("(log) => log.scrollTo(0, 0)")
    tab.page.get_by_text("Jump to latest").click()
    expect(tab.page.locator(".log > div:last-child")).to_be_in_viewport()

    # Open more log streams than the browser's connection limit per host.
    address = tab.page.url.replace("logs-crash", "logs-crash?match=7000")
    for other in [visit.open(address, beside=tab) for _ in range(6)]:
        expect(other.page.get_by_role("log")).to_contain_text("7000")
    shop.delete("Deployment", "logs-talk")
    shop.delete("Pod", "logs-crash")
