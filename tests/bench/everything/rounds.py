"""Run the scenarios and visit the pages, before and after the fleet has grown."""

from __future__ import annotations

import secrets
import shlex
import sys
import time
from collections.abc import Callable, Collection, Sequence
from contextlib import redirect_stdout
from functools import partial

from tests.bench import dashboard
from tests.bench.everything import filler
from tests.bench.everything.scenarios import is_timed, select_scenarios
from tests.bench.figures import Figure, Series
from tests.cluster.cluster import API_PORT
from tests.cluster.dashboard.browser import chromium
from tests.cluster.dashboard.people import login_link
from tests.cluster.lab import Lab
from tests.cluster.lab.lab import CLIENT_ADDRESS
from tests.cluster.manifests import config_map
from tests.fleet import reports, steps
from tests.fleet.applications import QUICK_APPLICATIONS
from tests.fleet.fleet import HOSTS, SPARE_HOST, Fleet, open_fleet
from tests.support.git_server import git_server

PAGES = "pages"  # selects the dashboard's pages, as if they were a command
_HANG_SECONDS = 600

ReportFailure = Callable[[str, str], None]


def measure(commands: Collection[str], report_failure: ReportFailure) -> list[Figure]:
    """Return the times on the grown fleet, worst first, each beside its time on the plain fleet."""
    if unknown := [each for each in commands if each != PAGES and not select_scenarios([each])]:
        raise SystemExit(f"no scenario times {unknown[0]!r}: see tests/bench/everything/scenarios.py")
    with redirect_stdout(sys.stderr), Lab(HOSTS, registry=True) as lab, open_fleet(lab, QUICK_APPLICATIONS) as fleet:
        steps.deploy(fleet)
        filler.push_images(fleet)
        filler.add_days(fleet, 1)
        plain = time_round(fleet, commands, lambda what, why: report_failure(f"{what}, on the fleet", why))
        filler.multiply(fleet)
        grown = time_round(fleet, commands, lambda what, why: report_failure(f"{what}, ten times the fleet", why))
    figures = [
        Figure(name, "s", [seconds], beside=[Series("on the fleet", [plain[name]])] if name in plain else ())
        for name, seconds in grown.items()
    ]
    return sorted(figures, key=lambda each: -each.judged_value)


def time_round(fleet: Fleet, commands: Collection[str], report_failure: ReportFailure) -> dict[str, float]:
    """Return the seconds of each page and of each command that succeeded."""
    times = _time_pages(fleet) if not commands or PAGES in commands else {}
    for lines in select_scenarios(commands):
        reports.wait_for_health(fleet)
        times |= _time_scenario(fleet, lines, report_failure)
    fleet.cluster.connect()  # the CA may have changed
    return times


def _time_pages(fleet: Fleet) -> dict[str, float]:
    links = partial(login_link, fleet.cluster.api, f"https://{fleet.shell.host.ip}:{API_PORT}")
    with chromium(whole=False) as browser:
        names = dashboard.list_pages(browser, links, "blog")
        return {f"page {name}": dashboard.time_page(browser, links, name).first_ms / 1000 for name in names}


def _time_scenario(fleet: Fleet, lines: Sequence[str], report_failure: ReportFailure) -> dict[str, float]:
    """Continue after a failed line, because the later ones also clean up."""
    name, times = secrets.token_hex(3), {}
    (directory := fleet.cluster.lab.directory / f"scenario-{name}").mkdir()
    with git_server(directory, host=CLIENT_ADDRESS) as repository:
        repository.commit({"settings.yaml": config_map("from-git")})
        variables = _list_variables(fleet) | {"N": name, "GIT": repository.url}
        prefix = ["env", "-C", str(directory), *(f"{key}={value}" for key, value in variables.items())]
        for line in lines:
            command = shlex.join([*prefix, "timeout", str(_HANG_SECONDS), "bash", "-ec", line])
            started = time.monotonic()
            try:
                fleet.shell(f"{command} >/dev/null", quiet=True)
            except AssertionError as error:
                report_failure(line, str(error).replace(command, ""))
                continue
            if is_timed(line):
                times[line.removeprefix("orchestr8 ")] = seconds = time.monotonic() - started
                print(f"{seconds:6.2f} s  {line}", flush=True)
    fleet.shell(f"rm -r {directory}", quiet=True)
    return times


def _list_variables(fleet: Fleet) -> dict[str, str]:
    (claim,) = (each for each in fleet["blog"].list_claims() if not each.startswith("blog-db"))
    return {
        "WEB": filler.WEB,
        "WEB2": filler.WEB2,
        "BLOG_CLAIM": claim,
        "BUCKET": fleet.bucket.address,
        "HOOK": f"http://{fleet.alerts.place}/second",
        "SPARE": fleet.cluster.lab[SPARE_HOST].ip,
        "EDITOR": "sed -i s/three/four/",
        "CSR": "apiVersion: certificates.k8s.io/v1, kind: CertificateSigningRequest",
        "RFC2136": f"--provider rfc2136 --nameserver {CLIENT_ADDRESS} --tsig-key-name key",
    }
