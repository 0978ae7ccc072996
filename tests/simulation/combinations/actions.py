"""Everything that an owner or a timer can do, and the crashes.

To add an action, write a function with ``@action``. Each parameter of the decorator lists the choices for one
argument, starting with the simplest, which shrinking prefers. Use ``owner.expect`` to say what a success means. Only an
injected fault or an explicit order to stop may use ``owner.excusing``; the package docstring lists them.

An action may change the applications and databases that its arguments or ``changes`` name, and no others.
"""

from __future__ import annotations

import contextlib
import datetime as dt
import json
import re
from collections.abc import Awaitable, Callable, Iterator
from typing import NamedTuple

import trio

from orchestr8.api import operation as operations
from orchestr8.api.cluster.node import Node
from orchestr8.api.encoding import codec
from orchestr8.api.network.ingress import Ingress
from orchestr8.api.well_known import PROXY_LABEL
from orchestr8.applications.hosts import ingress_hosts
from orchestr8.master.access.operation_requests import operations_in
from orchestr8.master.applications.recording import is_unsettled
from tests.simulation.combinations.descriptions import application, deploy_command, source_files
from tests.simulation.combinations.discards import Discard
from tests.simulation.combinations.entrances import submit_form
from tests.simulation.combinations.neighbours import APPLICATIONS, EVERYTHING, HOSTS
from tests.simulation.combinations.owner import Owner
from tests.simulation.combinations.programs import BUG, DATABASE, Version
from tests.simulation.combinations.proxies import NO_POD
from tests.simulation.combinations.sites import NAMESPACE, Site

APPS, STORES, NODES = ("shop", "wiki"), ("shop", DATABASE), ("w1", "w2")
WORKLOADS = (*APPS, DATABASE)
CHANGES = ("good", "adds", "breaks", "crash", "500", "migration", "breaks+500")  # migrations and flaws of a Version
OPERATIONS = ("deploy", "move", "restore", "upgrade-database", "clone", "drain", "reboot")
WAYS_BACK = ("rewind", "roll-back-with-data", "restore-database")
KINDS = ("deploy", "app")  # a command names either the Deployment or the Application
SECONDS = ("5", "20", "45")


class Action(NamedTuple):
    perform: Callable[..., Awaitable[None]]
    choices: tuple[tuple[str, ...], ...]
    weight: int
    follows: tuple[str, ...]
    is_crash: bool
    changes: tuple[str, ...] = EVERYTHING


ACTIONS: dict[str, Action] = {}


def action(
    *choices: tuple[str, ...],
    weight: int = 1,
    follows: tuple[str, ...] = (),
    is_crash: bool = False,
    changes: tuple[str, ...] = (),
) -> Callable:
    """Register an action. If it does little by itself, ``follows`` lists actions of which one is put before it."""

    def register(perform: Callable[..., Awaitable[None]]) -> Callable[..., Awaitable[None]]:
        ACTIONS[perform.__name__.replace("_", "-")] = Action(perform, choices, weight, follows, is_crash, changes)
        return perform

    return register


# -- applications --


@contextlib.contextmanager
def _releasing(owner: Owner, app: str, change: str) -> Iterator[Version]:
    words = change.split("+")
    flaw, migration = (next((w for w in words if w in kinds), "") for kinds in (CHANGES[3:], CHANGES[1:3]))
    version = owner.images.new_version(app, flaw, migration)
    owner.has_risked_schema |= version.drops_columns
    with excusing_flaw(owner, version):
        yield version


def excusing_flaw(owner: Owner, version: Version) -> contextlib.AbstractContextManager[None]:
    """A version that cannot serve is an injected fault for its own site, from its first start until it is undone."""

    def is_caused_by_flaw(site: Site, outcome: str) -> bool:
        is_own = site is owner.site(version.app)
        return bool(version.flaw) and version.has_started and is_own and outcome in (NO_POD, BUG)

    return owner.excusing(is_caused_by_flaw)


def is_released(owner: Owner, version: Version) -> bool:
    deployment, site = owner.deployment(version.app), owner.site(version.app)
    if site.is_deleted or owner.version(version.app) is not version:
        return site.is_deleted
    running = {each.spec.name for each in owner.programs.listeners() if each.version is version}
    if site.project and owner.version(site.worker) is not version:
        return False
    serves = bool(running - {site.worker}) and not version.flaw
    return not deployment.spec.replicas or (serves and owner.suits_schema(site))


def _says_down(report: str) -> bool:
    return "down" in re.findall(r"\w+", report)


def _check_report(owner: Owner, version: Version, report: str) -> None:
    report, site, app = " ".join(report.split()), owner.site(version.app), version.app
    version.is_untried = "has no replicas" in report
    if "The previous release is" not in report or _says_down(report) or site.is_deleted:
        return
    if any(each.spec.type in (operations.RELEASE, operations.RESTORE) for each in owner.unfinished()):
        return  # the next one may have changed the site already
    if owner.has_crashed and owner.images.newest(app) is not version:
        return  # after a crash, a report is judged only when all operations have ended
    if not owner.suits_schema(site) or owner.version(app).flaw or owner.version(site.worker) is version:
        owner.report("untrue report: the previous release is running", report[-300:])


async def _follow(owner: Owner, release: operations.Operation, version: Version) -> None:
    if not release.is_finished:
        line = f"rollout follow {release.name}"
        result = await owner.expect(line, lambda: is_released(owner, version), operations.RELEASE)
        _check_report(owner, version, result.output)


def _target(kind: str, name: str) -> str:
    return f"{'deploy' if name == DATABASE else kind}/{name}"


@action(APPLICATIONS, CHANGES, weight=6)
async def deploy(owner: Owner, app: str, change: str) -> None:
    if owner.site(app).is_deleted:
        return
    with _releasing(owner, app, change) as version:
        line = deploy_command(owner.images, owner.site(app), version)
        result = await owner.expect(line, lambda: is_released(owner, version), operations.RELEASE)
    _check_report(owner, version, result.output)


@action(CHANGES, weight=2, changes=("shop",))
async def push(owner: Owner, change: str) -> None:
    """Push to the branch that the shop follows. The cluster finds the commit by polling."""

    def find_release() -> operations.Operation | None:
        releases = operations_in(owner.cluster.view, NAMESPACE)
        return next((each for each in releases if each.status.change_cause.startswith(f"{version.number:07d}")), None)

    with _releasing(owner, "shop", change) as version:
        owner.images.commit(version, source_files(owner.site("shop"), version))
        await trio.sleep(12)
        while (release := find_release()) is None and owner.unfinished():  # noqa: ASYNC110 - time is virtual
            await trio.sleep(0.5)
        if release is not None:
            await _follow(owner, release, version)


async def _edit(owner: Owner, site: Site, image: str, *, with_form: bool) -> bool:
    manifest = application(site, image)
    if not (with_form and all(each.running for each in owner.world.masters.values())):
        return not (await owner.attempt("apply -f -", json.dumps(manifest))).exit_code
    kills = owner.cluster.kills
    with contextlib.suppress(OSError, ValueError):  # its master has died, and there may be no other
        report = await submit_form(owner, site, manifest["spec"])
        owner.world.record(f"the form of {site.app} with {image}: {report.text[-300:]}")
        if report.has_succeeded:
            return True
    if owner.cluster.kills > kills:
        await owner.wait_for_operations()
    return False


@action(APPS, CHANGES, weight=3)
async def apply_app(owner: Owner, app: str, change: str) -> None:
    """Apply an Application with a new image, or submit its form. A project has no image, so it is deployed."""

    def find_release() -> operations.Operation | None:
        releases = operations_in(owner.cluster.view, NAMESPACE)
        return next((each for each in releases if each.spec.parameters.get("image") == image), None)

    if owner.site(app).project or owner.site(app).is_deleted:
        await deploy(owner, app, change)
        return
    with _releasing(owner, app, change) as version:
        image = owner.images.publish(version)
        if not await _edit(owner, owner.site(app), image, with_form=version.number % 2 == 0):
            return
        # The leader refuses to replace the branch by an image if a concurrent `deploy` has just added previews.
        may_be_refused = bool(owner.images.other_branches)
        while not await owner.wait_until(find_release, 15) and owner.unfinished():
            pass
        await owner.wait_until(find_release, 5)  # the operation that it waited for may have only just ended
        if (release := find_release()) is not None:
            await _follow(owner, release, version)
        elif owner.images.newest(app) is version and not (
            may_be_refused or owner.has_cancelled or owner.site(app).is_deleted
        ):
            owner.report("untrue success: apply", f"{image} was never released")


@action(APPS, ("refused", "failed"))
async def foreign_edit(owner: Owner, app: str, outcome: str) -> None:
    """An editor's edit does not take effect. It must stay so when the owner edits next, and whatever follows."""
    await owner.attempt("create rolebinding editor --clusterrole edit --user editor")
    obstacle = {"rehearse": True} if outcome == "refused" else {"envFrom": ["missing"]}
    patch = f"patch app {app} --type merge -p"
    result = await owner.attempt(f"{patch} '{json.dumps({'spec': {'env': {'FOREIGN': '1'}, **obstacle}})}' --as editor")
    if outcome == "refused" and not result.exit_code:
        owner.report("an editor may turn on rehearsals")
    await trio.sleep(5)
    await owner.attempt(f"{patch} '{json.dumps({'spec': {'env': {'EDITED_AT': f'{trio.current_time():.0f}'}}})}'")
    await owner.wait_for_operations()
    await owner.wait_until(lambda: not is_unsettled(owner.cluster.view, NAMESPACE, app), 120)
    await owner.wait_for_operations()
    releases = operations_in(owner.cluster.view, NAMESPACE)
    failures = [each.status.message for each in releases if each.status.requester.user != "editor"]
    if "FOREIGN" in repr(owner.deployment(app)) or any("secret missing" in each for each in failures):
        owner.report("an edit was released in another user's name")


@action(("deploy", "expose"), changes=("shop",))
async def add_host(owner: Owner, command: str) -> None:
    """Give the shop another host name. Its client notices if the first one is lost."""
    owner.world.happened["host names"] += 1
    site = owner.site("shop")
    host = f"www{owner.world.happened['host names']}.{site.host}"

    def is_served() -> bool:
        return host in ingress_hosts(codec.to_builtins(owner.cluster.view.get(Ingress, NAMESPACE, site.ingress)))

    if command == "expose" and not site.project:
        await owner.expect(f"expose deploy/shop --host {host}", is_served)
        return
    with _releasing(owner, "shop", "good") as version:
        line = f"{deploy_command(owner.images, site, version)} --host {site.host}"
        await owner.expect(f"{line} --host {host}", is_served, operations.RELEASE)


@action(APPLICATIONS, KINDS, ("undo", "rollback"), weight=2, follows=("deploy", "apply-app"))
async def roll_back(owner: Owner, app: str, kind: str = "deploy", command: str = "undo") -> None:
    await owner.attempt(f"rollout undo {kind}/{app}" if command == "undo" else f"rollback {kind}/{app} --yes")


@action(WORKLOADS, ("2", "0", "3"), SECONDS[:2], KINDS)
async def scale(owner: Owner, name: str, replicas: str, seconds: str, kind: str = "deploy") -> None:
    """Scale a workload, and later back. Zero is an order to stop its site, or the sites that use the database."""

    def is_stopped(site: Site, outcome: str) -> bool:
        return replicas == "0" and site.namespace == NAMESPACE and name in (site.app, site.database)

    with owner.excusing(is_stopped):
        if not (await owner.attempt(f"scale {_target(kind, name)} --replicas {replicas}")).exit_code:
            await trio.sleep(int(seconds))
            await owner.insist(f"scale {_target(kind, name)} --replicas 1", unless=lambda: not owner.deployment(name))


@action(WORKLOADS, KINDS, weight=2)
async def edit(owner: Owner, name: str, kind: str = "deploy") -> None:
    await owner.attempt(f"set env {_target(kind, name)} EDITED_AT={trio.current_time():.0f}")


@action(weight=2, follows=("upgrade-database",), changes=(DATABASE,))
async def reapply_database(owner: Owner) -> None:
    """Apply the saved manifest of the database. The owner knows that it is outdated once its claim is gone."""
    claim = json.loads(owner.database_manifest)["spec"]["template"]["spec"]["volumes"][0]["persistentVolumeClaim"]
    if owner.has_claim(claim["claimName"]):
        await owner.attempt("apply -f -", owner.database_manifest)


@action(WORKLOADS)
async def delete_pod(owner: Owner, name: str) -> None:
    """This is an order to stop only if the pod is tied to a node that the owner has cordoned."""

    def cannot_return(site: Site, outcome: str) -> bool:
        return site.namespace == NAMESPACE and name in site.stores and node in was_cordoned

    pods = [each for each in owner.cluster.pods(f"{name}-") if each.is_ready and each.metadata.labels]
    if not pods:
        return
    node, was_cordoned = pods[0].spec.node_name, set()
    with owner.excusing(cannot_return):
        was_cordoned |= _cordoned(owner)
        await owner.attempt(f"delete pod {pods[0].metadata.name} --wait=false")
        for _ in range(10):  # until the replacement is scheduled
            was_cordoned |= _cordoned(owner)
            await trio.sleep(0.5)
        await owner.wait_until(lambda: node not in _cordoned(owner))


@action(KINDS, changes=("wiki",))
async def delete_wiki(owner: Owner, kind: str = "deploy") -> None:
    """The database must stay, even if the wiki's file names it."""
    (site := owner.site("wiki")).is_deleted = True
    if kind == "deploy" and not site.project:
        await owner.insist("delete ingress/wiki service/wiki deploy/wiki --ignore-not-found")
        return
    await trio.sleep(1)  # a `deploy` that has not sent its request yet would rightly create the wiki again
    await owner.insist("delete app wiki --ignore-not-found")
    await owner.wait_for_operations()
    view = owner.cluster.view
    if view.get(Ingress, NAMESPACE, site.ingress) or not await owner.wait_until(
        lambda: not owner.cluster.pods("wiki-"), 60
    ):
        owner.report("untrue success: delete app", "the wiki still has its Ingress or pods")


# -- data --


@action(STORES, weight=4)
async def move(owner: Owner, store: str) -> None:
    claim, target = owner.claim(store), next(each for each in NODES if each != owner.node(store))
    line = f"volume move {claim} --to {target} --stop-pods"
    await owner.expect(line, lambda: owner.node(store) == target, operations.MOVE)


@action(STORES)
async def back_up(owner: Owner, store: str) -> None:
    backups, started_at = owner.backups(store), trio.current_time()
    known = len(backups)

    def has_every_write(data: bytes) -> bool:
        sites = (each for each in owner.sites if each.namespace == NAMESPACE and store in each.stores)
        return not any(owner.missing_writes(each, store, data.decode().splitlines(), started_at) for each in sites)

    await owner.expect(
        f"volume backup {owner.claim(store)}", lambda: any(has_every_write(data) for _, data in backups[known:])
    )


@action(STORES)
async def schedule_backups(owner: Owner, store: str) -> None:
    """Let the timer back up a volume once or twice."""
    claim = owner.claim(store)
    await owner.attempt(f"annotate pvc/{claim} --overwrite 'orchestr8.io/backup-schedule=* * * * *'")
    await trio.sleep(60)
    await owner.attempt(f"annotate pvc/{claim} orchestr8.io/backup-schedule-")


@action(STORES, weight=2)
async def restore(owner: Owner, store: str) -> None:
    if not owner.backups(store):
        return
    record, data = owner.backups(store)[-1]
    lines, owner.has_risked_schema = data.decode().splitlines(), owner.has_risked_schema or store == DATABASE
    known = _writes_in([*owner.read(store), *lines])
    owner.discards.append(discard := Discard(store, set(lines)))
    line = f"volume restore {owner.claim(store)} --from {record.id} --yes"
    result = await owner.expect(line, lambda: known & set(owner.read(store)) == _writes_in(lines), operations.RESTORE)
    discard.until = trio.current_time() if result.exit_code else owner.succeeded_at[operations.RESTORE]
    users = (each for each in owner.live_sites() if (each.namespace, each.database) == (NAMESPACE, DATABASE))
    broken = [each.host for each in users if not owner.suits_schema(each)]
    if store == DATABASE and broken and not (result.exit_code or owner.unfinished() or _says_down(result.output)):
        owner.report("untrue success: the restored database does not suit a site", ", ".join(broken))


def _writes_in(lines: list[str]) -> set[str]:
    return {each for each in lines if not each.startswith(("column ", "version "))}


@action(weight=2, changes=(DATABASE,))
async def upgrade_database(owner: Owner) -> None:
    version = int(owner.claim(DATABASE)[-2:]) + 1

    def is_upgraded() -> bool:
        lines = owner.read(DATABASE)
        return lines[:1] == [f"version {version}"] and "closed" not in lines

    await owner.expect(f"database upgrade {DATABASE} --to {version}", is_upgraded, operations.DATABASE_UPGRADE)


@action(("keep", "delete"))
async def clone(owner: Owner, fate: str) -> None:
    """Copy the namespace. The copy of the shop becomes a site, with the writes that it has inherited."""
    original, started_at = owner.site("shop"), trio.current_time()
    owner.world.happened["clones"] += 1
    copy = Site("shop", f"copy{owner.world.happened['clones']}", has_volume=True, project=original.project)

    def has_every_write() -> bool:
        stores = ((each, owner.read(each, copy.namespace)) for each in copy.stores)
        return not any(owner.missing_writes(original, *each, started_at) for each in stores)

    result = await owner.expect(f"clone {NAMESPACE} {copy.namespace} --host {copy.host}", has_every_write)
    if not result.exit_code:
        owner.add_site(copy)
        for line in re.findall(r"To start it: orchestr8 (scale .*)", result.output):  # it inherited an order to stop
            with owner.excusing(lambda site, outcome: site is copy):
                await owner.insist(line)
    if fate == "delete" or result.exit_code:
        await trio.sleep(5)
        copy.is_deleted = True
        await owner.insist(f"delete namespace {copy.namespace} --ignore-not-found")


@action(("oldest", "newest"), ("cancel", "delete"), weight=3, follows=(*OPERATIONS, *WAYS_BACK))
async def cancel(owner: Owner, which: str, how: str) -> None:
    running = sorted(owner.unfinished(), key=lambda each: each.obj.metadata.created_seconds)
    if not running:
        return
    chosen, owner.has_cancelled = running[0 if which == "oldest" else -1], True
    if how == "delete":
        await owner.attempt(f"delete operation {chosen.name} -n {chosen.namespace} --wait=false")
        return
    line = operations.operation_command("cancel", chosen.name, chosen.namespace).removeprefix("orchestr8 ")
    result = await owner.attempt(line)
    phases = {each.status.phase for each in operations_in(owner.cluster.view) if each.id == chosen.id}
    is_late = phases == {operations.SUCCEEDED} and "already succeeded" in result.output
    if not (result.exit_code or is_late or phases <= {operations.CANCELLED, operations.FAILED}):
        owner.report("untrue success: cancel", f"{chosen.name} is {phases.pop()}: {result.output}")


# -- hosts --


def _cordoned(owner: Owner) -> set[str]:
    """A taint of the owner's counts too."""
    nodes = owner.cluster.view.list(Node)
    return {
        node.metadata.name
        for node in nodes
        if node.spec.unschedulable or any(each.key.startswith("repair") for each in node.spec.taints)
    }


def _is_empty(owner: Owner, node: str) -> bool:
    pods = (each for each in owner.cluster.pods(namespace=None) if each.spec.node_name == node)
    return all(each.has_finished or PROXY_LABEL in each.metadata.labels for each in pods)


def _emptying(owner: Owner, node: str) -> contextlib.AbstractContextManager[None]:
    """Emptying a node is an order to stop the sites that have the only copy of a volume there."""
    stopped: set[Site] = set()

    def is_tied_to_node(site: Site, outcome: str) -> bool:
        if any(owner.node(each, site.namespace) == node for each in site.stores):
            stopped.add(site)
        return site in stopped

    return owner.excusing(is_tied_to_node)


@action(NODES, ("5", "20", "90"), weight=3)  # a hold hides the effects of the shorter ones
async def cordon(owner: Owner, node: str, seconds: str) -> None:
    if not (await owner.attempt(f"cordon {node}")).exit_code or owner.has_crashed:
        await trio.sleep(int(seconds))
        await owner.insist(f"uncordon {node}")


@action(NODES, ("5", "20", "90"))
async def taint(owner: Owner, node: str, seconds: str) -> None:
    """A release checks only at its start that the next pod can start, as the reference's limitations say."""
    owner.world.happened["taints"] += 1
    key = f"repair{owner.world.happened['taints']}"
    if not (await owner.attempt(f"taint node {node} {key}=yes:NoSchedule")).exit_code:
        releases = (each for each in owner.unfinished() if each.spec.type == operations.RELEASE)
        releasing = {(each.namespace, each.spec.target.rpartition("/")[2]) for each in releases}

        def is_caught(site: Site, outcome: str) -> bool:
            is_tied = any(owner.node(each, site.namespace) == node for each in site.stores)
            return is_tied and (site.namespace, site.app) in releasing

        with owner.excusing(is_caught):
            await trio.sleep(int(seconds))
            await owner.insist(f"taint node {node} {key}-", unless=lambda: not _has_taint(owner, node, key))


def _has_taint(owner: Owner, node: str, key: str) -> bool:
    return any(each.key == key for each in owner.cluster.view.get(Node, "", node).spec.taints)


@action(NODES, SECONDS[:2], weight=2, changes=(HOSTS,))
async def drain(owner: Owner, node: str, seconds: str) -> None:
    with _emptying(owner, node):
        await owner.expect(f"drain {node} --ignore-daemonsets", lambda: _is_empty(owner, node), "Drain")
        await trio.sleep(int(seconds))
        await owner.insist(f"uncordon {node}")
        await _wait_for_evictions(owner, node)


async def _wait_for_evictions(owner: Owner, node: str) -> None:
    """A cancelled drain may end while the pods that it has evicted still serve."""
    await owner.wait_until(
        lambda: not any(pod.metadata.deletion_timestamp for pod in owner.cluster.view.pods_on(node)), seconds=60
    )


@action(weight=0)
async def add_balancer(owner: Owner) -> None:
    """Make drains wait for a load balancer. It is a setting, so a share of the scenarios begins with it."""
    change = json.dumps({"spec": {"ingress": {"trustedProxies": ["192.0.2.1/32"]}}})
    await owner.insist(f"patch clustersettings cluster --type merge -p '{change}'")


@action(NODES, changes=(HOSTS,))
async def reboot(owner: Owner, node: str) -> None:
    worker = owner.world.workers[node]
    boot_id = worker.host.boot_id
    # A repeated command follows the unfinished one, whose host may have rebooted already.
    is_repeated = any(
        each.spec.target == f"node/{node}" and each.spec.parameters.get("reboot") for each in owner.unfinished()
    )

    def has_rebooted() -> bool:
        return (is_repeated or worker.host.boot_id != boot_id) and (worker.running or owner.has_crashed)

    with _emptying(owner, node):
        await owner.expect(f"drain {node} --reboot", has_rebooted, "Drain")
        await owner.wait_until(lambda: node not in _cordoned(owner), seconds=120)
        await _wait_for_evictions(owner, node)


@action(NODES, changes=(HOSTS,))
async def open_window(owner: Owner, node: str) -> None:
    """Install updates on a host, and open the maintenance window. A host reboots only once in each."""
    if owner.world.happened["actions: open-window"] > 1:
        return
    host, now = owner.world.workers[node].host, owner.world.clock.now()
    host.updated_in_boot = boot_id = host.boot_id
    with _emptying(owner, node):
        await owner.insist(f"cluster maintenance set '{now:%a %H:%M}-{now + dt.timedelta(hours=1):%H:%M}'")
        if not await owner.wait_until(lambda: host.boot_id != boot_id, seconds=240) and not owner.has_crashed:
            drains = [each for each in operations_in(owner.cluster.view) if each.spec.type == "Drain"]
            if not owner.has_cancelled and not any("was uncordoned" in each.status.message for each in drains):
                owner.report("needs a person: the window did not reboot", "; ".join(d.status.message for d in drains))
        await owner.wait_for_operations()


@action(SECONDS[:2], is_crash=True, changes=(HOSTS,))
async def kill_leader(owner: Owner, seconds: str) -> None:
    if not all(each.running for each in owner.world.masters.values()):
        return  # the quorum would be lost
    owner.has_crashed = True
    with owner.excusing():
        await owner.cluster.kill_leader()
        await trio.sleep(int(seconds))
        await owner.cluster.restart_masters()
        await owner.wait_for_operations()


@action(NODES, SECONDS, is_crash=True, changes=(HOSTS,))
async def cut_power(owner: Owner, node: str, seconds: str) -> None:
    if not (worker := owner.world.workers[node]).running:
        return
    owner.has_crashed = True
    with owner.excusing():
        owner.lost_power_at = trio.current_time()
        await worker.lose_power()
        await trio.sleep(int(seconds))
        await worker.start()
        await trio.sleep(10)  # its pods start again, and the other nodes learn of that
        await owner.wait_for_operations()
