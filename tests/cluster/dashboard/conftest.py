"""Dashboard fixtures: one browser, one namespace and three users on the shared cluster."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.cluster.api import Api
from tests.cluster.cluster import API_PORT, ORCHESTR8
from tests.cluster.conftest import FAILED
from tests.cluster.dashboard.browser import SCREENSHOTS, Tab, chromium, new_profile
from tests.cluster.dashboard.people import KUBECONFIG_OPTIONS, MEMBER_BINDING, SHOP, login_link
from tests.cluster.lab.inside import entered
from tests.cluster.space import Space, space


@pytest.fixture(scope="package")
def browser(shared_cluster):
    with chromium(entered(shared_cluster.lab.segment), whole=False) as started:
        yield started


@pytest.fixture(scope="package")
def shop(shared_cluster) -> Iterator[Space]:
    """Create the namespace that "member" can edit. Tests name their objects after their page."""
    with space(shared_cluster.api, SHOP) as namespace:
        namespace.create(MEMBER_BINDING)
        yield namespace


@pytest.fixture(scope="package")
def people(shared_cluster, shop) -> dict[str, Api]:
    """Return a client for each user. Their kubeconfigs are NAME.kubeconfig in the lab's directory."""
    clients = {"admin": shared_cluster.api}
    for who in ("member", "viewer"):
        file = shared_cluster.lab.directory / f"{who}.kubeconfig"
        shared_cluster.masters[0].run([ORCHESTR8, "kubeconfig", *KUBECONFIG_OPTIONS[who], "-o", str(file)])
        clients[who] = Api(shared_cluster.inside, file)
    return clients


class Visits:
    """A factory of tabs. A call logs a user in to a master in a new profile and waits for the page to render."""

    def __init__(self, cluster, browser, people) -> None:
        self.tabs: list[Tab] = []
        self._cluster, self._browser, self._people = cluster, browser, people

    def __call__(self, who: str, page: str = "", *, master: str = "m1") -> Tab:
        api = self._people[who].at(self._cluster.lab[master].ip)
        tab = self.open(login_link(api, self.server(master), page))
        tab.wait_drawn()
        return tab

    def server(self, master: str = "m1") -> str:
        return f"https://{self._cluster.lab[master].ip}:{API_PORT}"

    def open(self, address: str, *, beside: Tab | None = None, **options: object) -> Tab:
        """Open an address in a new profile, or in that of the tab ``beside``."""
        self.tabs.append(Tab(beside.page.context if beside else new_profile(self._browser, **options), address))
        return self.tabs[-1]


@pytest.fixture
def visit(cluster, browser, people, request) -> Iterator[Visits]:
    """Yield a factory of tabs: ``visit("member", "workloads")``. An error in any tab fails the test."""
    visits = Visits(cluster, browser, people)
    yield visits
    for number, tab in enumerate(visits.tabs):
        if request.node.stash.get(FAILED, False) and not tab.page.is_closed():
            tab.page.screenshot(path=SCREENSHOTS / f"failed-{request.node.name}-{number}.png", caret="initial")
    for profile in browser.contexts:
        profile.close()
    assert not [error for tab in visits.tabs for error in tab.errors]
