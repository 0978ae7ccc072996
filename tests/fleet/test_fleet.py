"""Take the fleet through its steps, in order and on one cluster."""

from __future__ import annotations

import pytest

from tests.fleet import steps
from tests.fleet.fleet import HOSTS, open_fleet
from tests.fleet.record import Fate, Kind

pytestmark = [
    pytest.mark.program("Gitea", "ran its main job", "as a Compose project: keeps issues and attachments"),
    pytest.mark.program("Next.js", "ran its main job", "without a Dockerfile: builds and serves a new project"),
    pytest.mark.program("Wagtail", "ran its main job", "from git: keeps redirects and documents"),
    pytest.mark.program("WordPress", "ran its main job", "as an image: keeps posts and media"),
]


@pytest.fixture(scope="module")
def fleet(session_lab_of):
    with session_lab_of(*HOSTS, registry=True) as lab, open_fleet(lab) as opened:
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


@pytest.mark.parametrize(
    "step", [pytest.param(step, marks=() if is_short else pytest.mark.slow) for step, is_short in steps.STEPS]
)
def test_step(fleet, step):
    steps.take(fleet, step)
