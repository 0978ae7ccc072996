"""Refuse an upgrade that would leave behind a host which the new version cannot work with.

A responding host checks its own version. An offline one is known only from the cluster's state. The masters check that
state before they start an upgrade, but those of 0.3.0 do not. A new version therefore checks again while it is on
trial, and exits, so that its host returns to the old version and the upgrade stops with the reason.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from shlex import quote

import trio

from orchestr8.api.cluster.node import Node
from orchestr8.api.cluster.upgrade_gate import node_versions
from orchestr8.api.pods.pod import Pod
from orchestr8.doctor.pairs import listed
from orchestr8.errors import ConfigError, Unavailable
from orchestr8.master.upgrade import record
from orchestr8.master.upgrade.record import AWAY, Upgrade
from orchestr8.raft.store import ReplicatedStore
from orchestr8.release.manifest import UPGRADES_FROM, is_older
from orchestr8.rpc.methods import expect
from orchestr8.store.view import View
from orchestr8.upgrade.inbox import UpgradeHost
from orchestr8.upgrade.messages import MASTER, HostReport, ReportRequest

_CATCH_UP_SECONDS = 10.0


def offline_obstacles(view: View, upgrade: Upgrade, oldest: str) -> Iterator[str]:
    """Yield a line for the offline hosts that are, or may be, older than the ``oldest`` supported version. Pure."""
    versions = node_versions(view.list(Node))
    # A host that has been sent a request was online, and has accepted the file.
    unseen = [step for step in upgrade.having(AWAY) if not step.request]
    if older := sorted({step.name for step in unseen if is_older(versions.get(step.name, ""), oldest)}):
        yield (
            f"{listed(older)}: offline with {versions[older[0]]}, but only {oldest} or later can be upgraded: start "
            f"the host, upgrade to {oldest} first and repeat this upgrade, or run "
            f"`orchestr8 node remove {quote(older[0])}`"
        )
    if unknown := [step.name for step in unseen if step.role == MASTER and not versions.get(step.name)]:
        yield (
            f"{listed(unknown)}: offline, and may be older than {oldest}: start the host, or run "
            f"`orchestr8 master remove {quote(unknown[0])}`"
        )


def _caddy_obstacles(view: View) -> Iterator[str]:
    """This version deletes those proxies, and a node that still has one lacks the HAProxy that would replace it."""
    proxies = (pod for pod in view.list(Pod, "kube-system") if pod.metadata.labels.get("orchestr8.io/ingress"))
    if nodes := [pod.spec.node_name or "" for pod in proxies if pod.spec.containers[0].name == "caddy"]:
        yield f"{listed(nodes)}: Caddy still serves the Ingresses: first run `orchestr8 install` there, to add HAProxy"


async def refuse_unsupported_trial(store: ReplicatedStore, host: UpgradeHost) -> None:
    """Raise ConfigError if this version is on trial in a cluster that it cannot take over."""
    if not expect(await host.answer(ReportRequest()), HostReport).on_trial:
        return
    with trio.move_on_after(_CATCH_UP_SECONDS), contextlib.suppress(Unavailable):
        await store.read_barrier()
    upgrade, _ = record.read(view := store.view())
    if upgrade is None or upgrade.rollback:
        return
    # The host reports only the end of the last line of the log, so this names one obstacle.
    for obstacle in (*offline_obstacles(view, upgrade, UPGRADES_FROM), *_caddy_obstacles(view)):
        raise ConfigError(obstacle)
