"""Exchange a join token for this host's identity, and save it with the role's settings."""

from __future__ import annotations

import json
from pathlib import Path
from typing import TYPE_CHECKING

from orchestr8.cli.output.failures import UNREACHABLE, Failure
from orchestr8.errors import Unavailable
from orchestr8.util.names import host_port
from orchestr8.util.retries import poll_pause

if TYPE_CHECKING:
    from orchestr8.pki.join import JoinResult
    from orchestr8.pki.join_tokens import JoinToken

RPC_PORT = 7443
_JOIN_SECONDS, _RETRY_SECONDS = 60, 0.1
DROP_IN = "10-join.toml"
_SEE_STATUS = "check the masters' addresses with `orchestr8 status` on a master, and that no firewall blocks the port"


def join_cluster(
    where: str, token: JoinToken, name: str, own_address: str, as_master: bool, learner: bool, *, waits: bool = False
) -> JoinResult:
    import trio

    from orchestr8.pki.join import join_as_master, join_as_worker

    async def request_join() -> JoinResult:
        if as_master:
            address = host_port(own_address, RPC_PORT)
            return await join_as_master([where], token, name, [own_address, name], address=address, held=learner)
        return await join_as_worker([where], token, name)

    async def join_in_time() -> JoinResult:
        failure = Unavailable(f"no response from {where} within {_JOIN_SECONDS} s")
        with trio.move_on_at((started := trio.current_time()) + _JOIN_SECONDS):
            while True:
                try:
                    return await request_join()
                except Unavailable as error:
                    if not waits:
                        raise
                    failure = error
                await trio.sleep(poll_pause(trio.current_time() - started, _RETRY_SECONDS))
        raise failure

    try:
        return trio.run(join_in_time)
    except Unavailable as error:
        raise Failure(error.message, _SEE_STATUS, UNREACHABLE) from error


def save_enrollment(joined: JoinResult, directory: Path, drop_in: Path, settings: str) -> None:
    """Save the settings and keys. The identity is written last, because it marks the host as joined."""
    from orchestr8.pki import files
    from orchestr8.worker.agent.masters.link import HISTORY_FILE

    (directory.parent / HISTORY_FILE).unlink(missing_ok=True)  # a worker would wait for its former masters
    files.write_private(drop_in, settings.encode(), mode=0o644)
    if joined.authority is not None:
        files.save_authority(directory, joined.authority)
    if joined.recovery_key:
        from orchestr8.backup import recovery_keys

        recovery_keys.save(directory, [recovery_keys.parse(joined.recovery_key)])
    files.save_identity(directory, joined.identity)


def settings_toml(
    role: str, name: str, own_address: str | None, public_address: str | None, joined: JoinResult, data_dir: Path | None
) -> str:
    """Return the settings as TOML. JSON strings and lists are valid TOML.

    Without ``own_address``, the worker follows the host's address when it changes.
    """
    from orchestr8.config import NetworkSection
    from orchestr8.util.settings_sources import WRITTEN_BY_JOIN, WRITTEN_BY_JOIN_WITH_ADDRESS

    head = WRITTEN_BY_JOIN if own_address is None else WRITTEN_BY_JOIN_WITH_ADDRESS
    lines = [head, f"[{role}]", f"name = {json.dumps(name)}"]
    if role == "worker":
        lines.append(f"masters = {json.dumps(list(joined.masters))}")
        if public_address is not None:
            lines.append(f"public_address = {json.dumps(public_address)}")
    if own_address is not None:
        lines.append(f"address = {json.dumps(own_address)}")
    if data_dir is not None:
        lines.append(f"data_dir = {json.dumps(str(data_dir))}")
    if role == "master":
        # Defaults would override a later edit of master.toml, and a newer version's keys would be rejected.
        custom = {key: value for key, value in joined.network.items() if value != getattr(NetworkSection(), key, value)}
        if custom:
            lines += ["", "[network]", *(f"{key} = {json.dumps(value)}" for key, value in custom.items())]
        lines += ["", "[members]"]
        lines += [f"{json.dumps(member)} = {json.dumps(address)}" for member, address in joined.members.items()]
    return "\n".join(lines) + "\n"
