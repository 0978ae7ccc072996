"""The steps of pod reconciliation. sync.py decides on them and executor.py executes them."""

from __future__ import annotations

import msgspec

from orchestr8.api.pods.pod import Pod

POD = ""  # the container name in a step that applies to the whole pod


class PodStep(msgspec.Struct, frozen=True, kw_only=True, tag=True):
    """A unit of work for one pod or, if ``container`` is set, one container. Steps with equal keys never overlap."""

    container: str = POD

    @property
    def key(self) -> str:
        return f"container:{self.container}" if self.container else type(self).__name__


class PrepareFiles(PodStep, frozen=True, kw_only=True):
    """Set up the pod's volumes, hosts file and resolv.conf."""


class PrepareSandbox(PodStep, frozen=True, kw_only=True):
    """Create the sandbox, or restart the stopped one given by ``sandbox_id``."""

    sandbox_id: str = ""


class AttachNetwork(PodStep, frozen=True, kw_only=True):
    """Attach the network namespace of the sandbox process to the pod network."""

    netns: str


class EnsureImage(PodStep, frozen=True, kw_only=True):
    """Ensure that a container's images are present. ``volumes`` holds (image, pull policy) of its image volumes."""

    image: str
    policy: str
    volumes: tuple[tuple[str, str], ...] = ()

    @property
    def key(self) -> str:
        return f"image:{self.container}"


class CreateContainer(PodStep, frozen=True, kw_only=True):
    """Create the next attempt of a container."""

    attempt: int


class StartContainer(PodStep, frozen=True, kw_only=True):
    """Start a created container and run its postStart hook."""

    container_id: str


class StopContainer(PodStep, frozen=True, kw_only=True):
    """Run a container's preStop hook and stop it.

    ``deadline`` is the monotonic time of SIGKILL, which comes no sooner than ``least_seconds`` after SIGTERM. With
    ``again``, the container restarts regardless of its exit code and restart policy. ``why`` replaces the event message
    "Stopping container".
    """

    container_id: str
    deadline: float
    why: str = ""
    least_seconds: float = 0.0
    again: bool = False


class ResizeContainer(PodStep, frozen=True, kw_only=True):
    """Apply the currently allocated resources to a running container."""

    container_id: str


class RunPreStop(PodStep, frozen=True, kw_only=True):
    """Run the preStop hook of a container that will be stopped later."""

    container_id: str
    deadline: float


class ReadMessage(PodStep, frozen=True, kw_only=True):
    """Read the termination message of a container whose exit was not observed directly."""

    container_id: str

    @property
    def key(self) -> str:
        return f"message:{self.container_id}"


class RemoveContainer(PodStep, frozen=True, kw_only=True):
    """Remove an exited container and its log."""

    container_id: str

    @property
    def key(self) -> str:
        return f"remove:{self.container_id}"


class RemovePod(PodStep, frozen=True, kw_only=True):
    """Remove the sandbox, network, files and IP addresses of a pod that has no running containers."""


class FreePod(PodStep, frozen=True, kw_only=True):
    """Release an evicted pod's containers, network and files immediately. The pod object remains as Failed."""


class DesiredPod(msgspec.Struct, frozen=True, kw_only=True):
    """The desired state of a pod.

    ``stop_deadline`` is the monotonic time by which a terminating pod must stop. It is never extended.
    """

    pod: Pod
    stop_deadline: float | None = None


class PodDecision(msgspec.Struct, frozen=True, kw_only=True):
    """The actions to take now.

    ``cancel`` holds the keys of in-progress steps to abort. ``wake_at`` is when to decide again, or None to wait for a
    change.
    """

    steps: tuple[PodStep, ...] = ()
    cancel: frozenset[str] = frozenset()
    wake_at: float | None = None
