"""The `upgrade` command, which upgrades or rolls back the whole cluster.

The command uploads the binary to one master and then only watches. The leader does the work (master/upgrade/).
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from pathlib import Path
from typing import Any
from urllib.parse import quote

import click

from orchestr8.cli.options.cluster import with_cluster_opener
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import CHECK_FAILED, UNREACHABLE, Failure, reporting_errors, require_root
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster, duration_seconds
from orchestr8.errors import DeadlineExceeded, Orchestr8Error, OutcomeUnknown, TooManyRequests, Unavailable

PATH = "/orchestr8/v1/upgrade"
_SETTINGS = "/apis/orchestr8.io/v1/clustersettings/cluster"
_CHUNK_BYTES = 2 * 1024 * 1024
_POLL_SECONDS = 1.0
_UNREACHABLE_SECONDS = 600.0
_CONFLICT = 4
_Json = dict[str, Any]


@click.command(
    epilog="""\b
Examples:
  orchestr8 upgrade ./orchestr8                    # Upgrade every host without restarting pods
  orchestr8 upgrade https://example.org/orchestr8  # Download the binary on this machine first
  orchestr8 upgrade 0.4.0                          # Download it from spec.releases.url in the settings
  orchestr8 upgrade ./orchestr8 --dry-run          # Run all checks and show the order of hosts
  orchestr8 upgrade ./orchestr8 --pause-after m1   # Pause after m1; then --resume or --rollback
  orchestr8 upgrade                                # Watch the current upgrade; Ctrl-C does not stop it
"""
)
@click.argument("source", metavar="[FILE|URL|VERSION]", required=False, type=click.Path())
@click.option("--dry-run", is_flag=True, help="Run all checks and show the plan without changing anything.")
@click.option("--pause-after", metavar="HOST", default="", help="Pause after upgrading this host.")
@click.option("--pause", is_flag=True, help="Pause before the next host.")
@click.option("--resume", is_flag=True, help="Continue after a pause or after fixing a failure.")
@click.option("--rollback", is_flag=True, help="Return every host to the previous version.")
@click.option(
    "--workers-at-once",
    type=click.IntRange(min=1),
    metavar="N",
    help="Number of workers to restart concurrently; default: 3.",
)
@click.option(
    "--timeout", metavar="DURATION", help="Roll a host back if it is not healthy within this time; default: 2m."
)
@click.option("--skip-doctor", is_flag=True, help="Upgrade even if `orchestr8 doctor --all` finds failures.")
@click.option("--ignore-replication", is_flag=True, help="Do not wait until replicated volumes are Protected.")
@click.option("-o", "--output", "output_format", type=click.Choice(("json", "yaml")), help="Print the state once.")
@click.option("--carry-out", is_flag=True, hidden=True)  # these two flags are for orchestr8-upgrade.service
@click.option("--place-units", is_flag=True, hidden=True)
@click.option("--reboot-if-required", is_flag=True, hidden=True)  # for orchestr8-reboot.service
@with_cluster_opener
def upgrade(open_cluster: Callable[[], Cluster], source: str | None, output_format: str | None, **options: Any) -> None:
    """Upgrade or roll back every host in the cluster."""
    if options["carry_out"] or options["place_units"]:
        _run_local_step(carry_out=options["carry_out"])
        return
    if options["reboot_if_required"]:
        _reboot_if_required()
        return
    verbs = [verb for verb in ("pause", "resume", "rollback") if options[verb]]
    params = _params(options)
    if len(verbs) + (source is not None) > 1:
        raise click.UsageError("specify only one of a version, --pause, --resume and --rollback")
    if params and source is None and verbs in ([], ["pause"]):
        raise click.UsageError("these options require a version, --resume or --rollback")
    with reporting_errors(), contextlib.closing(open_cluster()) as cluster:
        if source is not None:
            response = _start(cluster, source, params, skip_doctor=options["skip_doctor"])
        else:
            response = _post(cluster, verbs[0], params) if verbs else _request(cluster, "GET", PATH)
        if output_format:
            printing.show_object(response, output_format)
        if obstacles := response.get("obstacles"):
            raise Failure("nothing was changed:" + "".join(f"\n  {each}" for each in obstacles), exit_code=_CONFLICT)
        if output_format:
            return
        if response["upgrade"] is None:
            echo("No upgrade has been started in this cluster. Start one with `orchestr8 upgrade FILE`.")
        elif options["dry_run"]:
            _show_plan(response["upgrade"], response["leader"])
        else:
            try:
                _show_result(_watch(cluster, response["upgrade"]))
            except KeyboardInterrupt:
                echo("\nThe upgrade continues in the cluster. Follow it with `orchestr8 upgrade`.", err=True)
                raise


def _params(options: _Json) -> _Json:
    params = {
        "dryRun": options["dry_run"],
        "pauseAfter": options["pause_after"],
        "workersAtOnce": options["workers_at_once"],
        "ignoreReplication": options["ignore_replication"],
    }
    if options["timeout"] is not None:
        from orchestr8.upgrade.messages import TRIAL_SECONDS_MAX, TRIAL_SECONDS_MIN

        params["timeoutSeconds"] = int(duration_seconds(options["timeout"]))
        if not TRIAL_SECONDS_MIN <= params["timeoutSeconds"] <= TRIAL_SECONDS_MAX:
            raise click.UsageError(f"--timeout must be between {TRIAL_SECONDS_MIN}s and {TRIAL_SECONDS_MAX // 60}m")
    return {name: value for name, value in params.items() if value}


def _reboot_if_required() -> None:
    from orchestr8.cli.hosts.upgrade.pending_reboot import reboot_if_required
    from orchestr8.upgrade.paths import UpgradePaths

    require_root("upgrade")
    click.echo(f"rebooting: {reboot_if_required(Path('/'), UpgradePaths())}")


def _run_local_step(*, carry_out: bool) -> None:
    require_root("upgrade")
    with reporting_errors(api_hints=False):
        if carry_out:
            from orchestr8.release.keys import trusted_keys
            from orchestr8.upgrade.paths import UpgradePaths
            from orchestr8.upgrade.switch import Switcher
            from orchestr8.upgrade.systemd import SystemdServices

            Switcher(UpgradePaths(), SystemdServices(), trusted_keys, click.echo).run()
        else:
            from orchestr8.cli.hosts.local import units
            from orchestr8.cli.hosts.shell import installed_files

            units.install_units()
            with contextlib.suppress(OSError):  # missing man pages must not fail the upgrade
                installed_files.place()


# -- starting ----------------------------------------------------------------------------------------------


def _request(cluster: Cluster, method: str, path: str, body: Any = None) -> _Json:
    from orchestr8.cli.transport.http import JSON

    content_type = "application/octet-stream" if isinstance(body, bytes) else JSON
    response: _Json = cluster.api.request(method, path, body, content_type=content_type).json()
    return response


def _post(cluster: Cluster, verb: str, params: _Json) -> _Json:
    return _request(cluster, "POST", f"{PATH}/{verb}", params)


def _start(cluster: Cluster, source: str, params: _Json, *, skip_doctor: bool) -> _Json:
    from orchestr8.cli.hosts.upgrade.release_source import release_file
    from orchestr8.release.file import read_manifest

    hosts = _request(cluster, "GET", f"{PATH}/hosts")
    if hosts["obstacles"]:
        return hosts
    try:
        with release_file(
            source,
            lambda: cluster.api.get(_SETTINGS)["spec"].get("releases", {}).get("url"),
            lambda: cluster.api.get("/version")["platform"],
        ) as path:
            params = {**params, "version": read_manifest(path).version}
            _upload(cluster, path, params["version"])
        plan = _post(cluster, "start", {**params, "dryRun": True})
        if plan["obstacles"]:
            return plan
        if plan["upgrade"]["state"] != "Done" and not skip_doctor:
            _require_healthy_hosts(cluster, _names(plan["upgrade"], "Away"))
        return plan if params.get("dryRun") else _post(cluster, "start", params)
    finally:
        # if the upgrade has started, the master rejects this and keeps the file
        with contextlib.suppress(Orchestr8Error):
            cluster.api.request("DELETE", f"{PATH}/file")


def _upload(cluster: Cluster, path: Path, version: str) -> None:
    with path.open("rb") as source, printing.ProgressLine() as progress:
        progress.update(f"sending {version} to {cluster.api.server}")
        while True:
            offset, chunk = source.tell(), source.read(_CHUNK_BYTES)
            _request(cluster, "PUT", f"{PATH}/file?version={quote(version, safe='')}&offset={offset}", chunk)
            if not chunk:
                return


def _require_healthy_hosts(cluster: Cluster, offline: list[str]) -> None:
    """Run doctor and raise Failure if a check fails. Offline hosts are skipped and upgraded when they return."""
    import msgspec

    from orchestr8.cli.output.problem_list import print_problems
    from orchestr8.doctor.report import DoctorReport
    from orchestr8.problems import shown

    with printing.ProgressLine() as progress:
        progress.update("checking all hosts")
        report = msgspec.convert(cluster.api.request("POST", "/orchestr8/v1/doctor").json(), DoctorReport)
    skipped = {f"{role} {name}" for role in ("master", "node") for name in offline}
    problems = [each for each in report.problems if each.hurts not in skipped and not each.reason.startswith("Upgrade")]
    print_problems(shown(problems))
    if any(each.is_cluster_failure for each in problems):
        raise Failure(
            "nothing was changed: the cluster is not healthy", "fix the failures, or add --skip-doctor", CHECK_FAILED
        )


# -- output ------------------------------------------------------------------------------------------------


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
        "offline, upgraded when they return": _names(record, "Away"),
        "already up to date": _names(record, "Done"),
    }
    echo(f"{_title(record)} (dry run, nothing was changed)")
    for title, names in parts.items():
        if names:
            echo(f"  {title}: {', '.join(names)}")


def _is_busy(record: _Json) -> bool:
    return record["state"] == "Running" or bool(_names(record, "Copying") or _names(record, "Switching"))


def _watch(cluster: Cluster, record: _Json) -> _Json:
    """Print each host as it finishes, and return the final record. Masters restart, so fail over as needed."""
    if not _is_busy(record):
        return record
    echo(_title(record) + ("" if record["rollback"] else f"; backup {record['backup']}"))
    shown, last_response_at = set(_names(record, "Done")), cluster.clock.monotonic_seconds()
    with printing.ProgressLine() as progress:
        while _is_busy(record):
            progress.update(record["line"].partition(": ")[2])
            cluster.clock.sleep(_POLL_SECONDS)
            try:
                record, last_response_at = cluster.api.get(PATH)["upgrade"], cluster.clock.monotonic_seconds()
            except (Unavailable, DeadlineExceeded, OutcomeUnknown, TooManyRequests) as error:
                if cluster.clock.monotonic_seconds() - last_response_at > _UNREACHABLE_SECONDS:
                    raise Failure(
                        error.message, "the upgrade continues in the background: orchestr8 status", UNREACHABLE
                    ) from error
                cluster.api.next_server()
            if record is None:
                raise Failure("the upgrade was cancelled because its record was deleted", "orchestr8 version")
            for name in _names(record, "Done"):
                if name not in shown:
                    shown.add(name)
                    progress.print_line(f"{name} runs {record['version']}")
    return record


def _show_result(record: _Json) -> None:
    next_step = "orchestr8 upgrade --resume" + ("" if record["rollback"] else ", or --rollback")
    if record["state"] == "Stopped":
        raise Failure(f"the {_title(record)} has stopped: {record['message']}", f"fix the cause, then {next_step}")
    if record["state"] == "Paused":
        echo(f"paused; next: {next_step}")
    elif offline := _names(record, "Away"):
        echo(
            f"done: every host runs {record['version']} except {', '.join(offline)}, which will be upgraded when it "
            "returns"
        )
    else:
        echo(f"done: every host runs {record['version']}")
