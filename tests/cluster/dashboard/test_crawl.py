"""Visit every page and press every enabled control as each role, beside a real application."""

from __future__ import annotations

import pytest

from tests.cluster.dashboard.crawl import Crawl
from tests.cluster.dashboard.people import MEMBER_BINDING, login_link, new_user
from tests.cluster.data import database_images
from tests.cluster.lab.registry import WEB
from tests.cluster.space import space

NAMESPACE = "crawl"
APPLICATION_VIEWS = {"apps", "apps/*/*", "problems", "databases", "storage", "workloads/deployment/*/*", "pod/*/*"}
CLUSTER_VIEWS = {"nodes", "nodes/*", "masters", "access", "settings"}


@pytest.fixture(scope="module")
def users(shared_cluster, people):
    """Deploy an application with a database and a volume, and yield a client for each role."""
    with space(shared_cluster.api, NAMESPACE) as here:
        image = database_images.push(shared_cluster, f"postgres:{database_images.OLD_POSTGRES}")
        for command in (
            f"database create postgres db --size 512Mi --image {image}",
            f"deploy --name notes --image {WEB} --port 8080 --volume /data:64Mi --storage-class disk --database db",
        ):
            shared_cluster.cli(*command.split(), "-n", NAMESPACE, timeout_seconds=240)
        clients = {"administrator": people["admin"], "cluster viewer": people["viewer"]}
        for name, role in (("editor", "edit"), ("viewer", "view"), ("no role", None)):
            user = f"crawl-{name.replace(' ', '-')}"
            clients[name] = new_user(shared_cluster, user)
            if role:
                subjects, role_ref = [{"kind": "User", "name": user}], MEMBER_BINDING["roleRef"] | {"name": role}
                here.create(MEMBER_BINDING | {"metadata": {"name": user}, "subjects": subjects, "roleRef": role_ref})
        yield clients


@pytest.mark.slow
@pytest.mark.parametrize(
    ("role", "views"),
    [
        ("no role", {"apps"}),
        ("viewer", APPLICATION_VIEWS),
        ("cluster viewer", APPLICATION_VIEWS | CLUSTER_VIEWS),
        ("editor", APPLICATION_VIEWS | {"deploy", "notifications"}),
        ("administrator", APPLICATION_VIEWS | CLUSTER_VIEWS | {"deploy", "notifications", "audit", "add-node"}),
    ],
    ids=lambda each: each.replace(" ", "-") if isinstance(each, str) else "crawl",
)
def test_no_control_leads_to_a_raw_error_a_refusal_or_a_script_error(role, views, users, browser, visit):
    scope = {"editor": "namespace", "administrator": "cluster"}.get(role, "nothing")
    crawl = Crawl(browser, login_link(users[role], visit.server()), NAMESPACE, scope)
    visit.tabs.append(crawl.tab)
    crawl.run()
    assert not crawl.faults, "\n".join(f"{place}: {fault}" for fault, place in crawl.faults.items())
    assert views <= set(crawl.pressed)
    assert (CLUSTER_VIEWS | {"deploy"}) & set(crawl.pressed) <= views
    assert ("dialog Delete: Delete" in crawl.pressed.get("apps/*/*", ())) == (scope != "nothing")


def test_crawl_reports_planted_faults(people, browser, visit):
    crawl = Crawl(browser, login_link(people["member"], visit.server()), NAMESPACE, "nothing")
    visit.tabs.append(crawl.tab)
    crawl.tab.wait_drawn()
    faults = crawl.tab.page.evaluate(
        """async () => {
          const { api, notice } = await import("/ui/lib/ui.js");
          const error = await api.get("/api/v1/nodes").catch((error) => error);
          document.querySelector("main").append(notice("bad", error.body.message), error.message, ` ${error.nothing}`);
          return crawl.faults();
        }"""
    )
    assert [each.split(" ")[0] for each in faults] == ["403", "raw", "refusal:", "script"]
