"""Detect git sources whose last sync or release failed, and masters that could not sync them. Pure."""

from __future__ import annotations

import datetime as dt
from collections.abc import Callable, Iterator

from orchestr8.master.sources.record import all_sources, outside_objects, without_error_details
from orchestr8.master.sources.release_history import status_with_releases
from orchestr8.problems import Problem, affected_object
from orchestr8.store.view import View

CheckProgram = Callable[[str], str]  # returns the command that installs the program, or "" if the host has it


def failing_sources(view: View, now: dt.datetime) -> Iterator[Problem]:
    for source in all_sources(view):
        # Every reader of the namespace sees its problems.
        status = without_error_details(source) if any(outside_objects(source)) else status_with_releases(source)
        if status.error:
            yield Problem(
                reason="SourceFailed",
                cause=status.error,
                hurts=affected_object("source", source.namespace, source.name),
                remedy=status.remedy,
                since=status.failing_since,
            )


def missing_programs(view: View, master: str, check_program: CheckProgram) -> Iterator[Problem]:
    """Yield what the sources need on this master. Only the leader syncs, so they would fail only after an election."""
    needed = {program for each in all_sources(view) for program in each.spec.programs}
    for program in sorted(needed):
        if command := check_program(program):
            yield Problem(
                reason="SourceProgramMissing",
                cause=f"master {master} has no {program}, so git sources and pushes fail whenever it is the leader",
                hurts=f"master {master}",
                remedy=command,
                hosts=(master,),
            )
