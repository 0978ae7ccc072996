"""Upgrade the whole cluster, and go back, for `orchestr8 upgrade`.

The command hands the file to one master and then only watches: the leader does the work (master/upgrade/).
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any
from urllib.parse import quote

import click

from orchestr8.cli import output
from orchestr8.cli.cluster import Cluster, duration_seconds, reporting_errors, with_cluster_opener
from orchestr8.cli.failures import CHECK_FAILED, UNREACHABLE, Failure, needs_root
from orchestr8.errors import DeadlineExceeded, NotFound, Orchestr8Error, OutcomeUnknown, TooManyRequests, Unavailable

PATH = "/orchestr8/v1/upgrade"
_SETTINGS = "/apis/orchestr8.io/v1/clustersettings/cluster"
_PIECE_BYTES = 2 * 1024 * 1024
_POLL_SECONDS = 1.0
_SILENT_SECONDS = 600.0
_REFUSED = 4
_Json = dict[str, Any]


@click.command(
    epilog="""\b
Examples:
  orchestr8 upgrade ./orchestr8                     every host; pods are not restarted
  orchestr8 upgrade https://example.org/orchestr8   only this command fetches it
  orchestr8 upgrade 0.2.0                           from spec.releases.url of the cluster's settings
  orchestr8 upgrade ./orchestr8 --dry-run           all checks, and the order of the hosts
  orchestr8 upgrade ./orchestr8 --pause-after m1    later: --resume, or --rollback
  orchestr8 upgrade                                 watch the one under way; ^C does not stop it
"""
)
@click.argument("source", metavar="[FILE|URL|VERSION]", required=False, type=click.Path())
@click.option("--dry-run", is_flag=True, help="Check everything and show the plan, but change nothing.")
@click.option("--pause-after", metavar="HOST", default="", help="Pause when this host has the version.")
@click.option("--pause", is_flag=True, help="Begin with no further host.")
@click.option("--resume", is_flag=True, help="Go on after a pause, or after a failure was mended.")
@click.option("--rollback", is_flag=True, help="Put the version before back on every host.")
@click.option(
    "--workers-at-once", type=click.IntRange(min=1), metavar="N", help="Workers restarted together; default: 3."
)
@click.option("--timeout", metavar="DURATION", help="For a host to be healthy before it is put back; default: 2m.")
@click.option("--skip-doctor", is_flag=True, help="Upgrade although `orchestr8 doctor --all` finds failures.")
@click.option("-o", "--output", "output_format", type=click.Choice(("json", "yaml")), help="Print once, do not watch.")
@click.option("--carry-out", is_flag=True, hidden=True)  # these two are for orchestr8-upgrade.service
@click.option("--place-units", is_flag=True, hidden=True)
@with_cluster_opener
def upgrade(choose: Callable[[], Cluster], source: str | None, output_format: str | None, **options: Any) -> None:
    """Upgrade every host of the cluster, or go back."""
    if options["carry_out"] or options["place_units"]:
        _on_this_host(carry_out=options["carry_out"])
        return
    verbs = [verb for verb in ("pause", "resume", "rollback") if options[verb]]
    params = _params(options)
    if len(verbs) + (source is not None) > 1:
        raise click.UsageError("give one of a release, --pause, --resume and --rollback")
    if params and source is None and verbs in ([], ["pause"]):
        raise click.UsageError("these options go with a release, --resume or --rollback")
    with reporting_errors(), contextlib.closing(choose()) as cluster:
        if source is not None:
            answer = _start(cluster, source, params, skip_doctor=options["skip_doctor"])
        else:
            answer = _post(cluster, verbs[0], params) if verbs else _ask(cluster, "GET", PATH)
        if output_format:
            output.show_object(answer, output_format)
        if obstacles := answer.get("obstacles"):
            raise Failure("nothing was changed:" + "".join(f"\n  {each}" for each in obstacles), exit_code=_REFUSED)
        if output_format:
            return
        if answer["upgrade"] is None:
            click.echo("This cluster has not been upgraded by this command yet: orchestr8 upgrade FILE")
        elif options["dry_run"]:
            _show_plan(answer["upgrade"], answer["leader"])
        else:
            _show_end(_watch(cluster, answer["upgrade"]))


def _params(options: _Json) -> _Json:
    params = {
        "dryRun": options["dry_run"],
        "pauseAfter": options["pause_after"],
        "workersAtOnce": options["workers_at_once"],
    }
    if options["timeout"] is not None:
        from orchestr8.upgrade.messages import TRIAL_SECONDS_MAX, TRIAL_SECONDS_MIN

        params["timeoutSeconds"] = int(duration_seconds(options["timeout"]))
        if not TRIAL_SECONDS_MIN <= params["timeoutSeconds"] <= TRIAL_SECONDS_MAX:
            raise click.UsageError(f"--timeout: give {TRIAL_SECONDS_MIN}s to {TRIAL_SECONDS_MAX // 60}m")
    return {name: value for name, value in params.items() if value}


def _on_this_host(*, carry_out: bool) -> None:
    needs_root("upgrade")
    with reporting_errors(of_api=False):
        if carry_out:
            from orchestr8.release.keys import trusted_keys
            from orchestr8.upgrade.places import Places
            from orchestr8.upgrade.switch import Switcher
            from orchestr8.upgrade.systemd import SystemdServices

            Switcher(Places(), SystemdServices(), trusted_keys, click.echo).run()
        else:
            from orchestr8.cli import terminal_files
            from orchestr8.cli.host import units

            units.place_units()
            with contextlib.suppress(OSError):  # a host works without its man pages
                terminal_files.place()


# -- beginning ---------------------------------------------------------------------------------------------


def _ask(cluster: Cluster, method: str, path: str, body: Any = None) -> _Json:
    from orchestr8.cli.http import JSON

    content_type = "application/octet-stream" if isinstance(body, bytes) else JSON
    try:
        answer: _Json = cluster.api.request(method, path, body, content_type=content_type).json()
    except NotFound as error:
        if "could not find the requested resource" not in error.message:
            raise
        message = f"nothing was changed: the version of {cluster.api.server} has no `orchestr8 upgrade`"
        raise Failure(message, "`orchestr8 cluster upgrade` does it by ssh", _REFUSED) from error
    return answer


def _post(cluster: Cluster, verb: str, params: _Json) -> _Json:
    return _ask(cluster, "POST", f"{PATH}/{verb}", params)


def _start(cluster: Cluster, source: str, params: _Json, *, skip_doctor: bool) -> _Json:
    from orchestr8.cli.release_source import release_file
    from orchestr8.release.file import read_manifest

    hosts = _ask(cluster, "GET", f"{PATH}/hosts")
    if hosts["obstacles"]:
        return hosts
    try:
        with release_file(source, lambda: cluster.api.get(_SETTINGS)["spec"].get("releases", {}).get("url")) as path:
            params = {**params, "version": read_manifest(path).version}
            _send(cluster, path, params["version"])
        plan = _post(cluster, "start", {**params, "dryRun": True})
        if plan["obstacles"]:
            return plan
        if plan["upgrade"]["state"] != "Done" and not skip_doctor:
            _require_fit_hosts(cluster, _names(plan["upgrade"], "Away"))
        return plan if params.get("dryRun") else _post(cluster, "start", params)
    finally:
        with contextlib.suppress(Orchestr8Error):  # it is refused, and the file stays, if the upgrade has begun
            cluster.api.request("DELETE", f"{PATH}/file")


def _send(cluster: Cluster, path: Path, version: str) -> None:
    with path.open("rb") as source, output.ProgressLine() as progress:
        progress.update(f"sending {version} to {cluster.api.server}")
        while True:
            offset, piece = source.tell(), source.read(_PIECE_BYTES)
            _ask(cluster, "PUT", f"{PATH}/file?version={quote(version, safe='')}&offset={offset}", piece)
            if not piece:
                return


def _require_fit_hosts(cluster: Cluster, away: list[str]) -> None:
    """Print what doctor finds, and raise Failure for a failure. Hosts that are away get their turn when they return."""
    import msgspec

    from orchestr8.cli.checks import print_problems
    from orchestr8.doctor.report import DoctorReport
    from orchestr8.problems import FAILURE, shown

    with output.ProgressLine() as progress:
        progress.update("checking all hosts")
        report = msgspec.convert(cluster.api.request("POST", "/orchestr8/v1/doctor").json(), DoctorReport)
    skipped = {f"{role} {name}" for role in ("master", "node") for name in away}
    problems = [each for each in report.problems if each.hurts not in skipped and not each.reason.startswith("Upgrade")]
    print_problems(shown(problems))
    if any(each.severity == FAILURE for each in problems):
        raise Failure("nothing was changed: the cluster is not well", "mend it, or add --skip-doctor", CHECK_FAILED)


# -- showing -----------------------------------------------------------------------------------------------


def _names(record: _Json, state: str) -> list[str]:
    return list(dict.fromkeys(step["name"] for step in record["steps"] if step["state"] == state))


def _title(record: _Json) -> str:
    return f"{'rollback' if record['rollback'] else 'upgrade'} from {record['fromVersion']} to {record['version']}"


def _show_plan(record: _Json, leader: str) -> None:
    waiting = [step for step in record["steps"] if step["state"] == "Waiting"]
    masters = sorted((step["name"] for step in waiting if step["role"] == "master"), key=lambda name: name == leader)
    parts = {
        "masters, one at a time": masters,
        f"then workers, {record['workersAtOnce']} at a time": [
            step["name"] for step in waiting if step["name"] not in masters
        ],
        "pause after": [record["pauseAfter"]] if record["pauseAfter"] else [],
        "when they return": _names(record, "Away"),
        "have the version": _names(record, "Done"),
    }
    click.echo(f"{_title(record)} (dry run, nothing was changed)")
    for title, names in parts.items():
        if names:
            click.echo(f"  {title}: {', '.join(names)}")


def _is_busy(record: _Json) -> bool:
    return record["state"] == "Running" or bool(_names(record, "Copying") or _names(record, "Switching"))


def _watch(cluster: Cluster, record: _Json) -> _Json:
    """Print each host that is done, and return the record at the end. Masters restart meanwhile, so any may answer."""
    if not _is_busy(record):
        return record
    click.echo(_title(record) + ("" if record["rollback"] else f"; backup {record['backup']}"))
    shown, heard_at = set(_names(record, "Done")), time.monotonic()
    with output.ProgressLine() as progress:
        while _is_busy(record):
            progress.update(record["line"].partition(": ")[2])
            time.sleep(_POLL_SECONDS)
            try:
                record, heard_at = cluster.api.get(PATH)["upgrade"], time.monotonic()
            except (Unavailable, DeadlineExceeded, OutcomeUnknown, TooManyRequests) as error:
                if time.monotonic() - heard_at > _SILENT_SECONDS:
                    raise Failure(
                        error.message, "the upgrade goes on by itself: orchestr8 status", UNREACHABLE
                    ) from error
                cluster.api.next_server()
            if record is None:
                raise Failure("the record of the upgrade was deleted, which has ended it", "orchestr8 version")
            for name in _names(record, "Done"):
                if name not in shown:
                    shown.add(name)
                    progress.say(f"{name} runs {record['version']}")
    return record


def _show_end(record: _Json) -> None:
    onwards = "orchestr8 upgrade --resume" + ("" if record["rollback"] else ", or --rollback")
    if record["state"] == "Stopped":
        raise Failure(f"the {_title(record)} has stopped: {record['message']}", f"mend it, then {onwards}")
    if record["state"] == "Paused":
        click.echo(f"paused; next: {onwards}")
    elif away := _names(record, "Away"):
        click.echo(f"done: every host runs {record['version']} but {', '.join(away)}, which gets it when it returns")
    else:
        click.echo(f"done: every host runs {record['version']}")
