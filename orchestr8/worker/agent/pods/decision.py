"""Defines the steps that can be decided for one pod. sync.py decides them, executor.py executes them."""

from __future__ import annotations

import msgspec

from orchestr8.api.pods.pod import Pod

POD = ""  # stands for the container in a step that concerns the whole pod


class PodStep(msgspec.Struct, frozen=True, kw_only=True, tag=True):
    """Describes a piece of work for one pod. ``container`` is the name of the container concerned. Two steps with one
    ``key`` never run at the same time."""

    container: str = POD

    @property
    def key(self) -> str:
        return f"container:{self.container}" if self.container else type(self).__name__


class PrepareFiles(PodStep, frozen=True, kw_only=True):
    """Make the pod's volumes, hosts file and resolv.conf."""


class PrepareSandbox(PodStep, frozen=True, kw_only=True):
    """Create the sandbox, or start it again when ``sandbox_id`` names one that has stopped."""

    sandbox_id: str = ""


class AttachNetwork(PodStep, frozen=True, kw_only=True):
    """Give the sandbox's network namespace, which this pid has, the pod's address."""

    network_pid: int


class EnsureImage(PodStep, frozen=True, kw_only=True):
    """Bring a container's images to the node. ``volumes``: the images of volumes that it mounts, each with its
    policy."""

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
    """Start a container that was created, and run its postStart hook."""

    container_id: str


class StopContainer(PodStep, frozen=True, kw_only=True):
    """Run a container's preStop hook and stop it.

    ``deadline``: monotonic time of SIGKILL, but ``least_seconds`` after SIGTERM. ``again``: it is started again
    whatever its exit code and the restart policy say. ``why``: what its event says in place of "Stopping container".
    """

    container_id: str
    deadline: float
    why: str = ""
    least_seconds: float = 0.0
    again: bool = False


class ResizeContainer(PodStep, frozen=True, kw_only=True):
    """Give a running container the resources that are allocated to it by now."""

    container_id: str


class RunPreStop(PodStep, frozen=True, kw_only=True):
    """Run the hook of a container whose turn to be stopped comes later."""

    container_id: str
    deadline: float


class ReadMessage(PodStep, frozen=True, kw_only=True):
    """Read the termination message of a container that ended while nobody looked."""

    container_id: str

    @property
    def key(self) -> str:
        return f"message:{self.container_id}"


class RemoveContainer(PodStep, frozen=True, kw_only=True):
    """Remove a container that ended, with its log."""

    container_id: str

    @property
    def key(self) -> str:
        return f"remove:{self.container_id}"


class RemovePod(PodStep, frozen=True, kw_only=True):
    """Remove the sandbox, network, files and address of a pod of which nothing runs any more."""


class FreePod(PodStep, frozen=True, kw_only=True):
    """Free at once what an evicted pod held: its containers, network and files. The pod itself stays, as Failed."""


class DesiredPod(msgspec.Struct, frozen=True, kw_only=True):
    """Describes the pod as it shall be. ``stop_deadline`` is set when the pod shall end, in monotonic seconds; it never
    moves back."""

    pod: Pod
    stop_deadline: float | None = None


class PodDecision(msgspec.Struct, frozen=True, kw_only=True):
    """Says what to do now. ``cancel`` has the keys of steps under way that are in the way. ``wake_at`` is when to
    decide again; None means only on news."""

    steps: tuple[PodStep, ...] = ()
    cancel: frozenset[str] = frozenset()
    wake_at: float | None = None
