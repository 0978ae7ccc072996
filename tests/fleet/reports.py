"""Compare what the cluster reports about the applications with what the client finds."""

from __future__ import annotations

import datetime as dt
import json
from typing import Any

from tests.cluster.api import until
from tests.fleet.fleet import Fleet

_SECONDS = 900


def get_apps(fleet: Fleet) -> dict[str, dict[str, Any]]:
    """Return each application's status by its name."""
    listed = json.loads(fleet.shell("orchestr8 get apps -A -o json", quiet=True))["items"]
    return {each["metadata"]["name"]: each["status"] for each in listed}


def wait_for_health(fleet: Fleet, health: str = "Healthy", *names: str) -> None:
    """Wait until `get apps` reports this health for the named applications, or for all."""
    until(
        f"the applications are {health}",
        lambda: {name: each["health"] for name, each in get_apps(fleet).items() if name in names or not names},
        holds=lambda reported: set(reported.values()) == {health},
        seconds=_SECONDS,
        step=2,
    )


def list_problems(fleet: Fleet) -> list[dict[str, Any]]:
    return json.loads(fleet.shell("orchestr8 status -o json", check=False, quiet=True))["problems"]


def check_reports(fleet: Fleet) -> None:
    """Every application works, so the reports must come to say so, with the versions that the client has seen."""
    wait_for_health(fleet)
    reported = get_apps(fleet)
    assert reported.keys() == {each.name for each in fleet.applications}
    for each in fleet.applications:
        status = reported[each.name]
        assert status["urls"] == [f"https://{each.host}"]
        assert (status["data"] == "no data") == (not each.kinds), status
        assert each.source in status["version"], f"{each.name} runs {each.source}, but `get apps` says {status}"
    until(
        "`status` reports no outage",
        lambda: [each["summary"] for each in list_problems(fleet) if each["outage"]],
        holds=lambda outages: not outages,
        seconds=_SECONDS,
        step=2,
    )


def check_backups(fleet: Fleet, since: float) -> None:
    """All data is reported as backed up. The loss that follows shows whether that is true."""
    count = len(json.loads(fleet.shell("orchestr8 volume list -A -o json", quiet=True))["volumes"])
    assert f"Volume backups: {count} of {count} up to date" in fleet.shell("orchestr8 status", check=False)
    reported = get_apps(fleet)
    for each in fleet.applications:
        if each.kinds:
            status = reported[each.name]
            assert status["data"] == "backed up", status
            assert dt.datetime.fromisoformat(status["lastBackup"]).timestamp() >= int(since), status
