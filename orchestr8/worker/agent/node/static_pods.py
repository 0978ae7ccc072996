"""Reads this node's static pods from a directory and requests a mirror pod for each from the masters.

Static pods run with or without masters, and changes to a mirror pod do not affect them. The directory is polled every
few seconds; a changed file defines a new pod. Source: Kubernetes, "Create static Pods".
"""

from __future__ import annotations

import hashlib
import os
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path

import msgspec
import trio

from orchestr8 import limits
from orchestr8.api.cluster.priority import NODE_CRITICAL_PRIORITY
from orchestr8.api.encoding import codec
from orchestr8.api.machinery.defaults import apply_defaults
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.pods.mirror_pods import STATIC_PODS_MAX, static_pod_problem
from orchestr8.api.pods.placement import Toleration
from orchestr8.api.pods.pod import Pod
from orchestr8.errors import BadRequest, Orchestr8Error
from orchestr8.logs import get_logger
from orchestr8.rpc.connection import RpcConnection
from orchestr8.rpc.methods.nodes import NODE_MIRROR_PODS, MirrorPodsParams
from orchestr8.util import text_files
from orchestr8.util.wakeup import Wakeup, next_tick
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.context import AgentContext
from orchestr8.worker.agent.pods.pod_task import PodTask

_POLL_SECONDS = 5.0
_CALL_SECONDS = 10.0
_PAUSE_SECONDS = 1.0
_RETRY_SECONDS = 10.0
_FILE_BYTES = 64 * limits.KIB  # small enough for all files to fit into one call
_TOLERATE_NO_EXECUTE = Toleration(operator="Exists", effect="NoExecute")


class StaticPods:
    """Watches the static pod directory.

    ``connection()`` returns the master connection or None. The caller sets ``changed`` when the assignments change.
    """

    def __init__(self, context: AgentContext, connection: Callable[[], RpcConnection | None]) -> None:
        self.changed = Wakeup()
        self._context = context
        self._connection = connection
        self._files: Mapping[str, bytes] = {}

    async def read(self) -> dict[str, Pod] | None:
        """Return the static pods by UID, or None if the files are unchanged or unreadable."""
        settings = self._context.settings
        if not settings.static_pod_dir:
            return None
        try:
            files = await trio.to_thread.run_sync(_read_directory, Path(settings.static_pod_dir))
        except OSError as error:
            get_logger().warning(
                "cannot read the static pod directory; keeping the current static pods", why=str(error)
            )
            return None
        if files == self._files:
            return None
        self._files = files
        pods, problems = parse_static_pods(files, settings.node_name)
        for name, why in problems.items():
            get_logger().error("invalid static pod manifest", file=name, why=why)
            self._context.outbox.node_warning(settings.node_name, "InvalidStaticPod", f"{name}: {why}"[:1000])
        return pods

    async def follow(self, use: Callable[[Mapping[str, Pod]], None]) -> None:
        """Call ``use`` with the static pods whenever their files change."""
        while self._context.settings.static_pod_dir:
            await trio.sleep_until(next_tick(_POLL_SECONDS))
            if (pods := await self.read()) is not None:
                use(pods)

    async def keep_mirrors(self) -> None:
        """Request mirror pods from a master whenever the assigned mirrors do not match the static pods."""
        while True:
            await self.changed.wait()
            while not (assignments := self._context.assignments()).has_all_mirrors():
                await self._request_mirrors(assignments)
                await trio.sleep(_PAUSE_SECONDS)
                with trio.move_on_after(_RETRY_SECONDS):
                    await self.changed.wait()

    async def _request_mirrors(self, assignments: Assignments) -> None:
        if (connection := self._connection()) is None:
            return
        pods = tuple(codec.encode(pod) for pod in assignments.static.values())
        try:
            with trio.fail_after(_CALL_SECONDS):
                response = await NODE_MIRROR_PODS.call(connection, MirrorPodsParams(pods))
        except (Orchestr8Error, trio.TooSlowError) as error:
            get_logger().info("failed to sync mirror pods; will retry", why=str(error))
            return
        for why in response.refused:
            get_logger().warning("a static pod is running without a mirror pod", why=why)


class TasksByApiUid(Mapping[str, PodTask]):
    """A view of the pod tasks keyed by API uid, which for a static pod is the UID of its mirror."""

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


def parse_static_pods(files: Mapping[str, bytes], node: str) -> tuple[dict[str, Pod], dict[str, str]]:
    """Return the pods by UID and the errors by file name. If two files define the same pod, the first wins."""
    pods: dict[tuple[str, str], Pod] = {}
    problems = {}
    for file, data in sorted(files.items()):
        try:
            pod = _static_pod(data, node)
            if len(pods) == STATIC_PODS_MAX:
                raise BadRequest(f"a node can have at most {STATIC_PODS_MAX} static pods")
            if pods.setdefault((pod.metadata.namespace, pod.metadata.name), pod) is not pod:
                raise BadRequest("metadata.name: an earlier file already defines a pod with this name")
        except BadRequest as error:
            problems[file] = error.message
    return {pod.metadata.uid: pod for pod in pods.values()}, problems


def _static_pod(data: bytes, node: str) -> Pod:
    """Parse one manifest. Raises BadRequest."""
    document = _parse_document(data)
    parsed: Pod = codec.from_builtins("Pod", document)
    if not parsed.metadata.name:
        raise BadRequest("metadata.name: Required value")
    # Hash the parsed document before defaulting, so that neither a comment nor an upgrade restarts the pod.
    uid = hashlib.sha256(msgspec.json.encode([node, document], order="sorted")).hexdigest()[:32]
    metadata = ObjectMeta(
        name=f"{parsed.metadata.name}-{node}",
        namespace=parsed.metadata.namespace or "default",
        uid=uid,
        labels=parsed.metadata.labels,
        annotations={
            **parsed.metadata.annotations,
            "kubernetes.io/config.hash": uid,
            "kubernetes.io/config.source": "file",
        },
    )
    # A static pod cannot be rescheduled, so it is admitted under pressure and evicted last, whatever its class.
    spec = msgspec.structs.replace(
        parsed.spec,
        node_name=node,
        priority=NODE_CRITICAL_PRIORITY,
        tolerations=(*parsed.spec.tolerations, _TOLERATE_NO_EXECUTE),
    )
    pod = apply_defaults(Pod(metadata=metadata, spec=spec))
    if problem := static_pod_problem(pod):
        raise BadRequest(problem)
    return pod


def _parse_document(data: bytes) -> dict[str, object]:
    from orchestr8.manifests import yaml_values  # most workers have no static pods

    if len(data) > _FILE_BYTES:
        raise BadRequest(f"the file is larger than {_FILE_BYTES} bytes")
    try:
        documents = yaml_values.documents(
            text_files.decode(data),
            depth=limits.JSON_DEPTH,
            values=limits.YAML_NODES,
            object_of=lambda pairs: {key: value for key, value, _ in pairs},
        )
        values = [value for _, value in documents if value is not None]
    except (ValueError, yaml_values.YamlError) as error:
        raise BadRequest(f"the file is not valid YAML or JSON: {error}") from error
    if len(values) != 1 or not isinstance(values[0], dict) or values[0].get("kind") != "Pod":
        raise BadRequest("the file must contain exactly one object, of kind Pod")
    return values[0]


def _read_directory(directory: Path) -> dict[str, bytes]:
    """Return the contents of the non-hidden files. A missing directory counts as empty."""
    files = {}
    for path in directory.iterdir() if directory.is_dir() else ():
        if not path.name.startswith(".") and path.is_file():
            with path.open("rb") as file:
                files[os.fsencode(path.name).decode(errors="replace")] = file.read(_FILE_BYTES + 1)
    return files
