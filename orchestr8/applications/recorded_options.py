"""Remember the options of rehearsals, previews and sleep on an application's workloads. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from orchestr8.api.workloads.sleep import SLEEP_AFTER
from orchestr8.applications.calls import recorded_calls
from orchestr8.applications.objects import (
    CALLS,
    REHEARSE,
    REHEARSE_PATHS,
    REHEARSED_PATHS_MAX,
    DeployOptions,
    Document,
    annotations_of,
    set_annotation,
)


def recorded_rehearsal(workloads: Iterable[Document]) -> tuple[bool, tuple[str, ...]]:
    """Return whether releases are rehearsed, and the pages that the owner has listed."""
    found = {key: text for each in workloads for key, text in annotations_of(each).items()}
    return found.get(REHEARSE) == "true", tuple(found.get(REHEARSE_PATHS, "").split()[:REHEARSED_PATHS_MAX])


def recorded_sleep(workloads: Iterable[Document]) -> str:
    return next(filter(None, (annotations_of(each).get(SLEEP_AFTER) for each in workloads)), "")


def record_options(workload: Document, app: DeployOptions, live: Collection[Document]) -> None:
    """An omitted option keeps its value from the ``live`` workloads."""
    is_on, paths = recorded_rehearsal(live)
    set_annotation(workload, SLEEP_AFTER, recorded_sleep(live) if app.sleep_after is None else app.sleep_after)
    set_annotation(workload, CALLS, " ".join(recorded_calls(live) if app.calls is None else app.calls))
    set_annotation(workload, REHEARSE, "true" if (is_on if app.rehearse is None else app.rehearse) else "")
    set_annotation(workload, REHEARSE_PATHS, " ".join(paths if app.rehearse_paths is None else app.rehearse_paths))
