"""Tests of the workload and pod pages, with a real Deployment that rolls out, gets stuck and is rolled back."""

from __future__ import annotations

import re

import pytest
from playwright.sync_api import expect

from orchestr8.api.well_known import CHANGE_CAUSE
from tests.cluster import manifests
from tests.cluster.dashboard.browser import HOSTILE, HOSTILE_SHOWN
from tests.cluster.dashboard.workload_pages import (
    WRITERS,
    button,
    check_commands,
    expect_refused,
    fact,
    go_back,
    open_tab,
    row,
    submit,
)
from tests.cluster.lab.registry import BUSYBOX, REGISTRY

MISSING = f"{REGISTRY}/missing:2"
PAGE = "workloads/shop/deployment/rolling"


def _template(shop):
    return shop.get("Deployment", "rolling")["spec"]["template"]


def _set_missing_image(people, shop, who):
    change = {
        "metadata": {"annotations": {CHANGE_CAUSE: HOSTILE}},
        "spec": {"template": {"spec": {"containers": [manifests.container(image=MISSING)]}}},
    }
    people[who].request("PATCH", shop.path("Deployment", "rolling"), change, media_type="application/merge-patch+json")


@pytest.mark.slow
def test_all_users_see_a_rollout_and_writers_restart_scale_and_roll_back(cluster, shop, people, visit):
    shop.create(manifests.deployment("rolling", replicas=1, containers=[manifests.container()]))
    viewer = visit("viewer", PAGE)
    expect(fact(viewer, "State")).to_have_text("Ready")
    expect(row(viewer, "Revisions", "current")).to_contain_text("healthy for")

    for number, who in enumerate(WRITERS, 2):
        _set_missing_image(people, shop, who)
        expect(fact(viewer, "State")).to_have_text("Rolling out")
        expect(row(viewer, "Revisions", "current")).to_contain_text(re.compile(f"{MISSING}.*{who}never healthy"))
        tab = visit(who, PAGE)
        if who == "member":
            _check_stuck_rollout(cluster, tab, viewer)
        button(tab.page.locator(".page-head"), "Scale").click()
        tab.page.get_by_label("Replicas").fill(str(number))
        submit(tab, "Scale")
        expect(fact(viewer, "Available")).to_contain_text(f"of {number}")
        button(tab.page.locator(".page-head"), "Roll back").click()
        expect(tab.page.get_by_role("dialog").locator(".added")).to_contain_text([BUSYBOX])
        if who == "admin":
            tab.check_accessibility()
        button(go_back(tab, "Roll back", "rolling was rolled back."), "Close").click()
        assert _template(shop)["spec"]["containers"][0]["image"] == BUSYBOX
        expect(fact(viewer, "State")).to_have_text("Ready")

        tab.go("workloads?namespace=shop")
        expect(row(tab, "Workloads", "rolling")).to_contain_text(BUSYBOX.rpartition("/")[2])
        check_commands(tab, "workloads?namespace=shop")
        before = _template(shop)
        button(row(tab, "Workloads", "rolling"), "Restart").click()
        submit(tab, "Restart")
        assert _template(shop)["metadata"] != before["metadata"]
        button(tab.page, "Deploy").click()
        expect(tab.page).to_have_url(re.compile("#/deploy"))
        tab.page.close()
        expect(row(viewer, "Revisions", "current")).to_contain_text(re.compile(f"{who}healthy for"))

    viewer.go("workloads?namespace=shop")
    expect_refused(viewer, button(viewer.page, "Deploy"), "create deployments")
    expect_refused(viewer, button(row(viewer, "Workloads", "rolling"), "Roll back"), "patch deployments")
    viewer.check_accessibility()
    shop.delete("Deployment", "rolling")
    expect(row(viewer, "Workloads", "rolling")).to_have_count(0)


def _check_stuck_rollout(cluster, tab, viewer):
    expect(row(tab, "Pods", re.compile("ErrImagePull|ImagePullBackOff"))).to_be_visible()
    expect(row(tab, "Revisions", "current")).to_contain_text(HOSTILE_SHOWN)
    expect(fact(tab, "Annotations")).to_contain_text(HOSTILE_SHOWN)
    check_commands(tab, PAGE)
    tab.check_accessibility()
    expect(open_tab(tab, "Events")).to_contain_text("by member")
    button(tab.page.locator(".page-head"), "Edit").click()
    expect(tab.page.get_by_role("dialog").get_by_role("textbox")).to_have_value(re.compile(MISSING))
    tab.page.keyboard.press("Escape")

    listed = cluster.cli("rollback", "deploy/rolling", "-n", "shop", "--dry-run").splitlines()
    assert re.match(r"\d+ \(current\) +never +missing:2 +member ", listed[1]), listed
    assert re.match(r"\d+ +\d+s +busybox:1 +kubernetes-admin ", listed[2]), listed

    head = viewer.page.locator(".page-head")
    for name, right in (("Restart", "patch"), ("Roll back", "patch"), ("Scale", "patch"), ("Edit", "update")):
        expect_refused(viewer, button(head, name), f"{right} deployments")
    expect_refused(viewer, button(head, "Delete"), "delete deployments")
    expect(row(viewer, "Revisions", "was healthy for").first).to_contain_text(BUSYBOX)
    button(viewer.page, "Diff").first.click()
    expect(viewer.page.get_by_role("dialog").locator(".removed")).to_contain_text([MISSING])
    button(viewer.page, "Close").click()


def test_other_kinds_have_pages_and_rollback_requires_resume(shop, visit):
    paused = manifests.deployment("paused", replicas=0)
    paused["spec"]["paused"] = True
    job = {"template": {"spec": {"restartPolicy": "Never", "containers": [manifests.container("true")]}}}
    nightly = {"schedule": "0 3 * * *", "suspend": True, "jobTemplate": {"spec": job}}
    nowhere = manifests.deployment("paused", replicas=0, nodeSelector={"disk": "none"})["spec"]
    del nowhere["replicas"]
    others = {"CronJob": nightly, "Job": {**job, "suspend": True}, "DaemonSet": nowhere}
    shop.create(
        paused,
        manifests.stateful_set("paused", replicas=0),
        *({"kind": kind, "metadata": {"name": "paused"}, "spec": spec} for kind, spec in others.items()),
    )
    tab = visit("member", "workloads")
    expect(row(tab, "Workloads", "paused")).to_have_count(5)
    tab.go("workloads/shop/daemonset/paused")
    expect(row(tab, "Revisions", "current")).to_contain_text("admin")
    for kind, word in (("cronjob", "Suspended"), ("job", "Suspended"), ("statefulset", "Stopped")):
        tab.go(f"workloads/shop/{kind}/paused")
        expect(fact(tab, "State")).to_have_text(word)
        check_commands(tab, f"workloads/shop/{kind}/paused")
    button(tab.page, "Roll back").click()
    expect(tab.page.get_by_role("status")).to_contain_text("no earlier revision")
    tab.go("workloads/shop/deployment/paused")
    button(tab.page, "Roll back").click()
    expect(tab.page.get_by_role("status")).to_contain_text("Resume it first")
    button(tab.page, "Resume").click()
    expect(fact(tab, "State")).to_have_text("Stopped")
    button(tab.page, "Delete").click()
    submit(tab, "Delete")
    expect(tab.page.locator("main")).to_contain_text("Deployment paused was not found")
    shop.create(manifests.deployment("paused", replicas=0))
    expect(row(tab, "Revisions", "current")).to_be_visible()
    expect(fact(tab, "State")).to_have_text("Stopped")
    tab.go("workloads/default/deployment/web")
    expect(tab.page.locator("main")).to_contain_text("permission to list deployments")
    for kind in ("Deployment", "StatefulSet", *others):
        shop.delete(kind, "paused", propagationPolicy="Background")


@pytest.mark.parametrize("who", WRITERS)
def test_a_pod_with_its_logs_terminal_events_and_yaml(shop, visit, who):
    name = f"looked-at-by-{who}"
    pod = manifests.pod(name, manifests.container(f"echo first words; {manifests.FOR_EVER}"))
    pod["metadata"]["annotations"] = {"note": HOSTILE}
    shop.create(pod)
    tab = visit(who, "pod?namespace=shop")
    check_commands(tab, "pod?namespace=shop")
    tab.page.get_by_role("link", name=name).click()
    expect(fact(tab, "State")).to_have_text("Running")
    expect(fact(tab, "Annotations")).to_have_text(f"note={HOSTILE_SHOWN}")
    if who == "admin":
        tab.check_accessibility()

    button(open_tab(tab, "Terminal"), "Open shell").click()
    shell = tab.page.frame_locator("iframe")
    expect(shell.get_by_role("status")).to_have_text("Connected")
    tab.page.keyboard.type("printf '\\033[31m%s\\033[0m\\n' $((6*7))red; stty size\n")
    expect(shell.get_by_text("42red")).to_have_css("color", re.compile(r"rgb\(2\d\d, \d\d?, \d\d?\)"))
    expect(shell.locator(".xterm-rows")).to_contain_text(re.compile(r"42red\s*[1-9]\d 1\d\d"))
    check_commands(tab, f"pod/shop/{name}")
    if who == "admin":
        assert not tab.faults_of_frames()
    tab.page.keyboard.press("Shift+Tab")
    expect(shell.get_by_label("Terminal input")).not_to_be_focused()

    expect(open_tab(tab, "Logs")).to_contain_text("first words")
    expect(open_tab(tab, "Events")).to_contain_text("Started")
    expect(open_tab(tab, "Timeline")).to_contain_text("admin")
    expect(open_tab(tab, "YAML")).to_contain_text("phase: Running")
    open_tab(tab, "Terminal")
    expect(shell.get_by_text("42red")).to_be_visible()  # the same shell
    shell.get_by_label("Terminal input").press_sequentially("exit\n")
    expect(shell.get_by_role("status")).to_have_text("The shell has exited.")

    button(tab.page.locator(".page-head"), "Edit").click()
    expect(tab.page.get_by_role("dialog").get_by_role("textbox")).to_have_value(re.compile("kind: Pod"))
    tab.page.keyboard.press("Escape")
    button(tab.page, "Delete").click()
    submit(tab, "Delete")
    expect(tab.page.locator("main")).to_contain_text(f"Pod {name} was not found")


def _is_unschedulable(pod):
    return any(each.get("reason") == "Unschedulable" for each in pod["status"].get("conditions", ()))


def test_why_tab_hides_node_names_without_list_permission(shop, visit):
    shop.create(manifests.pod("waiting", nodeSelector={"disk": "gold"}))
    # The page requests the explanation again only when the pod's state changes.
    shop.pod_when("waiting", "is unschedulable", _is_unschedulable)
    viewer = visit("viewer", "pod/shop/waiting")
    expect(viewer.page.locator(".problem")).to_contain_text("cannot be scheduled")
    expect(viewer.page.get_by_role("link", name="Why")).to_have_attribute("href", "#/pod/shop/waiting?tab=why")
    expect_refused(viewer, button(viewer.page, "Delete"), "delete pods")
    expect_refused(viewer, button(open_tab(viewer, "Terminal"), "Open shell"), "create pods/exec")
    expect(open_tab(viewer, "Why")).to_contain_text("orchestr8 label node w1 disk=gold")
    expect(row(viewer, "Nodes and filters", "w1")).to_contain_text("no label disk")
    check_commands(viewer, "pod/shop/waiting")
    viewer.check_accessibility()

    member = visit("member", "pod/shop/waiting?tab=why")
    expect(row(member, "Nodes and filters", "(node 1)")).to_contain_text("didn't match")
    expect(member.page.locator("main")).not_to_contain_text("w1")
    shop.delete("Pod", "waiting")
