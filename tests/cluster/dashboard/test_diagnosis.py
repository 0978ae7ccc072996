"""Tests that the dashboard leads to the cause of a failure, and gives no false signals on the way."""

from __future__ import annotations

import re

from playwright.sync_api import expect

from orchestr8.problems import FAILURE, CrashLog, Problem, problem_json
from tests.cluster.dashboard.browser import HOSTILE, HOSTILE_SHOWN, PHONE
from tests.cluster.dashboard.workload_pages import button, row
from tests.cluster.manifests import config_map, container, deployment, pod, service
from tests.cluster.space import space

CAUSE = "FATAL: SMTP_HOST is not set"
SHOW_TABLE_WITHOUT_ROWS = """async () => {
  const { fill, table } = await import("/ui/lib/ui.js");
  fill(document.querySelector("main"), table({ label: "Rows", columns: [], empty: "No rows." }));
}"""
SHOW_PROBLEMS = """async (problems) => {
  const { problemList } = await import("/ui/components/problem_list.js");
  document.querySelector("main > .stack").replaceChildren(problemList(problems));
}"""


def _last_lines(tab):
    return tab.page.get_by_role("region", name="Last log lines of mailer-")


def test_cause_of_a_crash_is_shown_on_the_problem_workload_and_pod(cluster, visit):
    script = f'[ "$SMTP_HOST" ] && exec sleep 999; seq 100; echo "$NOISE"; echo {CAUSE}; exit 3'
    mailer = container(script, env=[{"name": "NOISE", "value": HOSTILE}])
    with space(cluster.api, "post") as here:
        here.create(deployment("archive", replicas=1, containers=[container()]), deployment("address", replicas=0))
        here.create(deployment("mailer", replicas=1, containers=[mailer]))
        here.live_pods("archive", 1)
        here.patch("Deployment", "archive", {"spec": {"template": {"spec": {"nodeSelector": {"no": "such"}}}}})
        tab = visit("admin", "problems?namespace=post")
        cards = tab.page.locator(".problem", has_text="post/")
        expect(cards).to_have_text([re.compile("^Down.*mailer"), re.compile("^Warning.*archive")], timeout=120_000)
        expect(cards).to_have_class(["card problem bad", "card problem warn"])
        expect(tab.page.locator(".tiles")).to_contain_text(re.compile(r"Pods\d+ failing"))
        crash = cards.filter(has_text="mailer")
        expect(crash.locator("summary")).to_contain_text("exit code 3")
        expect(_last_lines(tab)).to_have_text(re.compile(f"^93.*<img src=x.*{CAUSE}$", re.DOTALL))
        tab.check_accessibility()

        cluster.cli("create", "role", "no-logs", "--verb=get,list,watch", "--resource=pods,deployments", "-n", "post")
        cluster.cli("create", "rolebinding", "no-logs", "--role=no-logs", "--user=member", "-n", "post")
        member = visit("member", "workloads/post/deployment/mailer").page
        expect(member.locator(".problem")).to_contain_text("permission to get pods/log")
        expect(member.locator(".problem")).not_to_contain_text(CAUSE)
        member.close()

        crash.get_by_role("link", name="deployment post/mailer").click()
        expect(row(tab, "Pods", "mailer-")).to_be_visible()
        expect(_last_lines(tab)).to_contain_text(CAUSE)
        row(tab, "Pods", "mailer-").get_by_role("link").first.click()
        expect(row(tab, "Containers", "main")).to_contain_text("exit code 3")
        expect(_last_lines(tab)).to_contain_text(CAUSE)
        crash.get_by_role("link", name="Logs").click()
        expect(tab.page.get_by_role("log")).to_contain_text(CAUSE)

        tab.go("workloads?namespace=post")
        names = tab.page.locator("td:first-child")
        expect(names).to_have_text(["mailer", "archive", "address"])
        cluster.cli("set", "env", "deployment/mailer", "SMTP_HOST=mail", "-n", "post")
        expect(row(tab, "Workloads", "mailer")).to_contain_text("Ready", timeout=90_000)
        expect(names).to_have_text(["archive", "address", "mailer"])


def test_expanded_parts_of_a_problem_stay_expanded_after_another_crash(cluster, visit):
    def after(restarts):
        problem = Problem(
            reason="CrashLoopBackOff",
            cause=f"it keeps crashing ({restarts} restarts)",
            hurts="deployment post/mailer",
            remedy="orchestr8 logs mailer-1 -n post",
            log=CrashLog("mailer-1", "main", previous=False),
        )
        effect = Problem(reason="Other", cause="it cannot send mail", hurts="deployment post/web", remedy="wait")
        effects = [problem_json(f"effect {number}", effect) | {"causedBy": "crash"} for number in range(5)]
        tab.page.route("**/pods/mailer-1/log?*", lambda route: route.fulfill(body=f"run {restarts}\n" * 10))
        return [problem_json("crash", problem), *effects]

    tab = visit("admin", "settings")
    tab.page.evaluate(SHOW_PROBLEMS, after(restarts=2))
    card = tab.page.locator(".problem")
    expect(_last_lines(tab)).to_contain_text("run 2")
    expect(card.locator("details[open]")).to_have_count(0)
    collapsed = _last_lines(tab).bounding_box()["height"]
    button(card, "Expand").click()
    card.get_by_text("Details").click()
    card.get_by_text("1 more consequences").click()

    tab.page.locator(".problems").evaluate("(list, problems) => list.show(problems)", after(restarts=3))
    expect(_last_lines(tab)).to_contain_text("run 3")
    assert collapsed < 100 < _last_lines(tab).bounding_box()["height"]
    expect(card.locator("details[open]")).to_have_count(2)
    expect(card.locator("details .stack")).to_be_visible()
    tab.check_accessibility()
    button(card, "Expand").click()
    assert _last_lines(tab).bounding_box()["height"] == collapsed


def test_dead_host_is_one_card_with_its_applications_and_the_restore_command(cluster, visit):
    restore = "orchestr8 node restore m1  # or bring node m1 back"
    power = "check the power and network of m1: pings get no reply"

    def listed(hurts, reason, cause, remedy, caused_by, *affects):
        problem = Problem(reason=reason, cause=cause, hurts=hurts, remedy=remedy, severity=FAILURE)
        subjects = [{"kind": "deployment", "namespace": "shop", "name": name} for name in affects]
        return problem_json(hurts, problem) | {"causedBy": caused_by, "affects": subjects}

    lost = "its data is on node m1, which is not responding; it has a backup from 3 h ago"
    problems = [
        listed("persistentvolumeclaim shop/db-data", "VolumeNodeDown", lost, restore, "node m1", "db")
        | {"outage": True},
        listed(
            "node m1", "NodeNotReady", "node m1 is not ready: its worker is not responding", power, "", "shop", "db"
        ),
        listed("master m1", "MasterAway", "master m1 (10.0.0.1:7443) is unreachable", power, "node m1"),
        listed("node m2", "Other", "it is unrelated", "orchestr8 doctor", "", HOSTILE),
    ]
    tab = visit("viewer", "settings")
    tab.page.evaluate(SHOW_PROBLEMS, problems)
    cards = tab.page.locator(".problem")
    expect(cards).to_have_text([re.compile("^Downnode m1.*master m1"), re.compile("^Failurenode m2")])
    expect(cards.locator(".affects")).to_have_text(["Affects: shop/db, shop/shop", f"Affects: shop/{HOSTILE_SHOWN}"])
    expect(cards.get_by_text(power)).to_have_count(1)
    with tab.resized(PHONE):
        expect(cards.get_by_text(restore)).to_be_in_viewport(ratio=1)
    tab.check_accessibility()


def test_services_count_pods_that_cannot_start_and_cluster_dns_is_healthy(cluster, visit):
    pods = [pod("runs"), pod("no-image", container(image="Not Valid")), pod("no-node", nodeSelector={"no": "such"})]
    for each in pods:
        each["metadata"]["labels"] = {"app": "api"}
    with space(cluster.api, "counted") as here:
        here.create(*pods, service("api"), service("peers", selector={"app": "api"}, publishNotReadyAddresses=True))
        tab = visit("viewer", "network")
        expect(row(tab, "Services", "kube-dns").locator(".status.ok")).to_have_text("Served by each node")
        expect(row(tab, "Services", "counted").locator(".status.warn")).to_have_text(["1 of 3 ready"] * 2)
        tab.go("network/counted/api")
        expect(row(tab, "Endpoints", "no-image")).to_contain_text("InvalidImageName")
        here.delete("Pod", "no-node")
        expect(row(tab, "Endpoints", "no-node")).to_have_count(0)
        tab.go("network/kube-system/kube-dns")
        expect(tab.page.locator("main")).to_contain_text("needs no endpoints")


def test_pending_requests_are_shown_as_loading(cluster, visit):
    tab = visit("viewer")
    tab.page.route("**/orchestr8/v1/usage/**", lambda _route: None)  # never answered
    tab.go("nodes")
    expect(row(tab, "Nodes", "w1").locator(".use")).to_have_text(["Loading…"] * 3)
    tab.go("nodes/w1")
    expect(tab.page.locator(".graphs")).to_have_text("Loading…")
    tab.page.evaluate(SHOW_TABLE_WITHOUT_ROWS)
    expect(tab.page.locator(".empty")).to_have_text("Loading…")
    tab.page.locator(".table").evaluate("(table) => table.show([])")
    expect(tab.page.locator(".empty")).to_have_text("No rows.")


def test_long_names_fit_a_desktop_and_eight_workloads_fit_a_phone(cluster, visit):
    with space(cluster.api, "crowded") as here:
        tab = visit("admin", "workloads?namespace=crowded")
        expect(tab.page.get_by_role("link", name="Deploy an application")).to_have_attribute("href", "#/deploy")
        here.create(*(deployment(f"app-{number}", replicas=0) for number in range(1, 9)))
        with tab.resized(PHONE):
            expect(row(tab, "Workloads", "app-8")).to_be_in_viewport(ratio=1)

        here.create(*(config_map(f"{'x' * 200}{number}") for number in range(90)))
        tab.go("audit?namespace=crowded")
        expect(row(tab, "Requests", "x89")).to_be_visible()
        assert not tab.overflowing_tables()
        tab.page.get_by_role("button", name="Search older").click()
        expect(tab.page.locator(".scroller.long")).to_be_visible()
        assert not tab.overflowing_tables()
