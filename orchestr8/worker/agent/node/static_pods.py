"""Reads the static pods of this node from a folder, and asks the masters for a mirror pod of each.

Static pods run with or without masters, and nothing that is done to a mirror reaches them. The folder is read every
few seconds; a changed file is another pod. Source: Kubernetes, "Create static Pods".
"""

from __future__ import annotations

import hashlib
import os
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path

import msgspec
import trio

from orchestr8 import limits
from orchestr8.api import codec, yaml_values
from orchestr8.api.cluster.priority import NODE_CRITICAL_PRIORITY
from orchestr8.api.defaults import apply_defaults
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.mirror_pods import STATIC_PODS_MAX, static_pod_problem
from orchestr8.api.pods.placement import Toleration
from orchestr8.api.pods.pod import Pod
from orchestr8.errors import BadRequest, Orchestr8Error
from orchestr8.logs import get_logger
from orchestr8.rpc.connection import RpcConnection
from orchestr8.wakeup import Wakeup, next_tick
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.context import AgentContext
from orchestr8.worker.agent.pods.pod_task import PodTask

_LOOK_SECONDS = 5.0
_CALL_SECONDS = 10.0
_PAUSE_SECONDS = 1.0
_RETRY_SECONDS = 10.0
_FILE_BYTES = 64 * limits.KIB  # all of them together fit into one call
_STAYS = Toleration(operator="Exists", effect="NoExecute")


class StaticPods:
    """Follows the folder. ``connection()`` leads to a master, or is None; ``changed`` is set with new assignments."""

    def __init__(self, context: AgentContext, connection: Callable[[], RpcConnection | None]) -> None:
        self.changed = Wakeup()
        self._context = context
        self._connection = connection
        self._files: Mapping[str, bytes] = {}

    async def read(self) -> dict[str, Pod] | None:
        """Return the static pods by uid, or None when the files are as before or cannot be read."""
        settings = self._context.settings
        if not settings.static_pod_dir:
            return None
        try:
            files = await trio.to_thread.run_sync(_read_folder, Path(settings.static_pod_dir))
        except OSError as error:
            get_logger().warning("static pods stay as they are: their folder cannot be read", why=str(error))
            return None
        if files == self._files:
            return None
        self._files = files
        pods, problems = pods_of_files(files, settings.node_name)
        for name, why in problems.items():
            get_logger().error("a file is no static pod", file=name, why=why)
            self._context.outbox.node_warning(settings.node_name, "InvalidStaticPod", f"{name}: {why}"[:1000])
        return pods

    async def follow(self, use: Callable[[Mapping[str, Pod]], None]) -> None:
        """Call ``use`` with the static pods whenever their files have changed, for ever."""
        while self._context.settings.static_pod_dir:
            await trio.sleep_until(next_tick(_LOOK_SECONDS))
            if (pods := await self.read()) is not None:
                use(pods)

    async def keep_mirrors(self) -> None:
        """Ask a master for the right mirrors whenever the assignments show others, for ever."""
        while True:
            await self.changed.wait()
            while not (assignments := self._context.assignments()).has_all_mirrors():
                await self._ask_for_mirrors(assignments)
                await trio.sleep(_PAUSE_SECONDS)
                with trio.move_on_after(_RETRY_SECONDS):
                    await self.changed.wait()

    async def _ask_for_mirrors(self, assignments: Assignments) -> None:
        if (connection := self._connection()) is None:
            return
        pods = [codec.encode(pod) for pod in assignments.static.values()]
        try:
            with trio.fail_after(_CALL_SECONDS):
                answer = await connection.call("node.mirror_pods", {"pods": pods})
        except (Orchestr8Error, trio.TooSlowError) as error:
            get_logger().info("mirror pods are not written yet", why=str(error))
            return
        for why in answer["refused"]:
            get_logger().warning("a static pod runs without a mirror pod", why=why)


class TasksByApiUid(Mapping[str, PodTask]):
    """Finds the tasks by the uids that masters know, which for a static pod is that of its mirror."""

    def __init__(self, tasks: Mapping[str, PodTask], assignments: Callable[[], Assignments]) -> None:
        self._tasks = tasks
        self._assignments = assignments

    def __getitem__(self, uid: str) -> PodTask:
        assignments = self._assignments()
        return self._tasks[next((own for own in assignments.static if assignments.api_uid(own) == uid), uid)]

    def __iter__(self) -> Iterator[str]:
        return map(self._assignments().api_uid, self._tasks)

    def __len__(self) -> int:
        return len(self._tasks)


def pods_of_files(files: Mapping[str, bytes], node: str) -> tuple[dict[str, Pod], dict[str, str]]:
    """Return the pods by uid, and by file why it gives none. Of two files with one pod's name the first counts."""
    pods: dict[tuple[str, str], Pod] = {}
    problems = {}
    for file, data in sorted(files.items()):
        try:
            pod = _static_pod(data, node)
            if len(pods) == STATIC_PODS_MAX:
                raise BadRequest(f"a node has {STATIC_PODS_MAX} static pods at most")
            if pods.setdefault((pod.metadata.namespace, pod.metadata.name), pod) is not pod:
                raise BadRequest("metadata.name: an earlier file has a pod of this name")
        except BadRequest as error:
            problems[file] = error.message
    return {pod.metadata.uid: pod for pod in pods.values()}, problems


def _static_pod(data: bytes, node: str) -> Pod:
    """Read one file. Raises BadRequest."""
    document = _document(data)
    read: Pod = codec.from_builtins("Pod", document)
    if not read.metadata.name:
        raise BadRequest("metadata.name: Required value")
    # Of what the file says, not of the pod with its defaults: neither a comment nor an upgrade restarts the pod.
    uid = hashlib.sha256(msgspec.json.encode([node, document], order="sorted")).hexdigest()[:32]
    metadata = ObjectMeta(
        name=f"{read.metadata.name}-{node}",
        namespace=read.metadata.namespace or "default",
        uid=uid,
        labels=read.metadata.labels,
        annotations={
            **read.metadata.annotations,
            "kubernetes.io/config.hash": uid,
            "kubernetes.io/config.source": "file",
        },
    )
    # Nobody would start it elsewhere, so it is admitted under pressure and ended last, whatever its class.
    spec = msgspec.structs.replace(
        read.spec, node_name=node, priority=NODE_CRITICAL_PRIORITY, tolerations=(*read.spec.tolerations, _STAYS)
    )
    pod = apply_defaults(Pod(metadata=metadata, spec=spec))
    if problem := static_pod_problem(pod):
        raise BadRequest(problem)
    return pod


def _document(data: bytes) -> dict[str, object]:
    if len(data) > _FILE_BYTES:
        raise BadRequest(f"the file has more than {_FILE_BYTES} bytes")
    try:
        documents = yaml_values.documents(
            data.decode("utf-8-sig"),
            depth=limits.JSON_DEPTH,
            values=limits.YAML_NODES,
            object_of=lambda pairs: {key: value for key, value, _ in pairs},
        )
        values = [value for _, value in documents if value is not None]
    except (UnicodeDecodeError, yaml_values.YamlError) as error:
        raise BadRequest(f"the file is no YAML or JSON: {error}") from error
    if len(values) != 1 or not isinstance(values[0], dict) or values[0].get("kind") != "Pod":
        raise BadRequest("the file must have one object, of kind Pod")
    return values[0]


def _read_folder(folder: Path) -> dict[str, bytes]:
    """Return the files whose names do not begin with a dot; a folder that does not exist has none."""
    files = {}
    for path in folder.iterdir() if folder.is_dir() else ():
        if not path.name.startswith(".") and path.is_file():
            with path.open("rb") as file:
                files[os.fsencode(path.name).decode(errors="replace")] = file.read(_FILE_BYTES + 1)
    return files
