"""Take the fleet through its steps, in order and on one cluster."""

from __future__ import annotations

import pytest

from tests.cluster.api import until
from tests.fleet import faults, steps
from tests.fleet.applications import APPLICATIONS, QUICK_APPLICATIONS
from tests.fleet.fleet import HOSTS, open_fleet
from tests.fleet.leaks import find_leaks
from tests.fleet.markers import marker
from tests.fleet.record import Fate, Kind

pytestmark = [
    pytest.mark.program("DokuWiki", "ran its main job", "as a template: keeps pages and media"),
    pytest.mark.program("Gitea", "ran its main job", "as a Compose project: keeps issues and attachments"),
    pytest.mark.program("MediaWiki", "ran its main job", "as a template: keeps pages and uploads"),
    pytest.mark.program("Next.js", "ran its main job", "without a Dockerfile: builds and serves a new project"),
    pytest.mark.program("Prefect", "ran its main job", "as a template: keeps variables, and its worker takes a run"),
    pytest.mark.program("Redmine", "ran its main job", "as a template: keeps issues and attachments"),
    pytest.mark.program("Wagtail", "ran its main job", "from git: keeps redirects and documents"),
    pytest.mark.program("WordPress", "ran its main job", "as an image: keeps posts and media"),
]


@pytest.fixture(scope="module")
def fleet(session_lab_of, request):
    is_slow = any(each.path == request.path and each.get_closest_marker("slow") for each in request.session.items)
    chosen = request.config.getoption("--applications", None) or (APPLICATIONS if is_slow else QUICK_APPLICATIONS)
    with session_lab_of(*HOSTS, registry=True) as lab, open_fleet(lab, chosen) as opened:
        steps.deploy(opened)
        yield opened


@pytest.fixture(autouse=True)
def cluster(fleet, request):
    """Add the cluster's state to a failure. The later steps would only repeat that failure, so stop there."""
    failures = request.session.testsfailed
    yield fleet.cluster
    if request.session.testsfailed > failures:
        request.session.shouldfail = "the later steps depend on the one that failed"


def test_checker_finds_a_lost_row_and_a_lost_file(fleet):
    bakery, blog = fleet["bakery"], fleet["blog"]
    row, file = bakery.write(Kind.ROW), blog.write(Kind.FILE)
    bakery.run(f"""database shell db -- -c "delete from wagtailredirects_redirect where old_path = '/{row.name}'" """)
    blog.run(f"exec app/blog -- rm /var/www/html{file.path}")
    assert fleet.compare() == [f"bakery: {row.name} is lost", f"blog: {file.name} is lost"]
    row.fate = file.fate = Fate.GONE


@pytest.mark.slow
@pytest.mark.parametrize("fault", faults.FAULTS)
def test_fault_is_reported_with_its_cause_until_it_is_repaired(fleet, fault):
    faults.break_and_repair(fleet, fault)
    steps.check(fleet)


@pytest.mark.parametrize(
    "step", [pytest.param(step, marks=() if is_short else pytest.mark.slow) for step, is_short in steps.STEPS]
)
def test_step(fleet, step):
    steps.take(fleet, step)


@pytest.mark.slow
def test_search_finds_a_planted_leak_and_alerts_do_not_spread_it(fleet):
    blog, secret = fleet["blog"], marker("planted")
    blog.run(f"create secret generic planted --from-literal=KEY={secret}")
    blog.run("create deployment planted --image wordpress:6 --replicas 0 -- sh -c 'echo key=$KEY | base64; exit 1'")
    blog.run("set env deploy/planted --from secret/planted")
    blog.run("scale deploy/planted --replicas 1")
    until("the crash is reported", lambda: str(fleet.alerts.got), holds=lambda got: "planted" in got, seconds=300)
    (leak,) = find_leaks(fleet)
    assert leak.startswith("planted in `logs planted-")
