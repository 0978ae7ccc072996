"""The lines about an application in `describe`."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Iterator
from typing import Any

from orchestr8.api.application import ApplicationSource, BuildOptions, ComposeOptions, ReleaseSummary
from orchestr8.cli.objects.workloads.applications import LiveApplication
from orchestr8.cli.output.printing import age_of


def application_lines(document: dict[str, Any]) -> Iterator[str]:
    _, _, spec, status = LiveApplication.parse(document)
    commands = {f"deployment/{each.name}": shlex.join(each.command) for each in spec.workers}
    commands |= {f"cronjob/{each.name}": f"{shlex.join(each.command)} ({each.schedule})" for each in spec.cron_jobs}
    variables = dict.fromkeys((*spec.env, *status.hidden_variables, *spec.databases))
    backup = f"{age_of(status.last_backup.isoformat())} ago" if status.last_backup else status.data or "none"
    good = status.last_good_release
    sections: dict[str, Iterable[str]] = {
        "Health": [status.health or "unknown", status.message],
        "Next": [status.remedy],
        "URLs": status.urls,
        "Redirects": spec.redirects,
        "Source": _source_lines(spec.source),
        "Previews": spec.previews.branches if spec.previews else (),
        "Version": [status.version],
        "Release": _release_lines(status.current_release),
        "Last good": () if good and good.is_rolled_back else _release_lines(good),
        "Migration": [spec.release_command],
        "Rehearsal": ["before each release", *spec.rehearse_paths] if spec.rehearse else (),
        "Calls": spec.calls,
        "Sleep": [spec.sleep_after and ("never" if spec.sleep_after == "0" else f"after {spec.sleep_after}")],
        "Workloads": (f"{each}  {commands.get(each, '')}".strip() for each in status.workloads),
        "Variables": [", ".join(variables), *(f"from secret/{each}" for each in spec.env_from)],
        "Limits": [", ".join(filter(None, (spec.memory and f"{spec.memory} memory", spec.cpu and f"{spec.cpu} CPU")))],
        "Volumes": (f"{each.path} {each.size}".strip() for each in spec.volumes),
        "Ephemeral": spec.ephemeral_paths,
        "Databases": status.databases,
        "Claims": status.claims,
        "Backup": [backup],
        "At risk": [status.at_risk],
        "No backup": status.unprotected,
    }
    for title, texts in sections.items():
        for number, line in enumerate(line for text in texts for line in text.splitlines()):
            yield f"{'' if number else title + ':':<12}{line}"


def _source_lines(source: ApplicationSource) -> Iterator[str]:
    if source.git:
        yield f"{source.git.branch or 'the default branch'} of {source.git.url}"
    elif source.upload:
        yield f"uploaded from {source.upload.directory or 'a directory'}"
        yield source.upload.repository
    else:
        yield source.image and f"image {source.image}"
    build, compose = source.build or BuildOptions(), source.compose or ComposeOptions()
    yield f"Compose project {compose.project}".rstrip() if source.compose else ""
    options = {
        "--path": [source.git.path] if source.git else [],
        "--dockerfile": [build.dockerfile],
        "--target": [build.target],
        "--build-secret": build.secrets,
        "-f": compose.files,
        "--profile": compose.profiles,
        "--env-file": compose.env_files,
        "--service": [compose.service],
        "--allow": compose.allow,
    }
    words = [word for flag, values in options.items() for each in values if each for word in (flag, each)]
    yield shlex.join(words + ["--local"] * build.local)
    yield build.args_secret and f"build arguments in secret/{build.args_secret}"


def _release_lines(release: ReleaseSummary | None) -> Iterator[str]:
    if release is not None:
        age = f"started {age_of(release.started_at.isoformat())} ago" if release.started_at else ""
        yield ", ".join(filter(None, (release.operation, release.phase, release.version, age)))
        yield release.message
