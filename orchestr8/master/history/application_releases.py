"""List when an application's workloads got a new version, for the marks on its graphs."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterator
from typing import NamedTuple

from orchestr8.api.encoding import codec
from orchestr8.api.workloads.jobs import Job
from orchestr8.applications.version_names import revision_version, version_name
from orchestr8.master.history.recorder import History
from orchestr8.master.history.rollouts import rollouts
from orchestr8.master.state.application_members import ApplicationMembers
from orchestr8.master.storage.restore_points.notes import revisions_of

_RELEASES_MAX = 200
_SAME_RELEASE = dt.timedelta(seconds=30)  # the services of a project change one after another


class _Rollout(NamedTuple):
    time: dt.datetime
    workload: str
    version: str


class _Release(NamedTuple):
    time: dt.datetime
    versions: dict[str, str]  # by workload


async def read_releases(
    history: History, members: ApplicationMembers, now: dt.datetime
) -> list[tuple[dt.datetime, str]]:
    """Return the time and the version of each change of a pod template, oldest first. A rollback counts too."""
    await history.catch_up()
    releases: list[_Release] = []
    for time, workload, version in sorted(_rollouts(history, members, now)):
        if not releases or workload in releases[-1].versions or time - releases[-1].time > _SAME_RELEASE:
            releases.append(_Release(time, {}))
        releases[-1].versions[workload] = version
    return [(each.time, ", ".join(dict.fromkeys(each.versions.values()))) for each in releases[-_RELEASES_MAX:]]


def _rollouts(history: History, members: ApplicationMembers, now: dt.datetime) -> Iterator[_Rollout]:
    for workload in (each for each in members.workloads if not isinstance(each, Job)):
        revisions = revisions_of(members.view, workload).values()
        for rollout in rollouts(history.revisions, history.notes, workload, now):
            template = codec.to_builtins(rollout.template)
            known = (revision_version(each) for each in revisions if each.template == template)
            version = next(known, version_name("", [each.image or "" for each in rollout.template.spec.containers]))
            if rollout.since:
                yield _Rollout(rollout.since, workload.metadata.name, version)
