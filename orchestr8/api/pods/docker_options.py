"""Docker behaviour that Kubernetes has no field for, which a pod requests with annotations. Pure.

`orchestr8 compose` writes these annotations (docs/reference/compose.md). None of them grants access by itself. A device
must also be a hostPath volume, a sysctl must be in the pod's security context, and a user is checked against
runAsNonRoot after the lookup. Pod Security therefore applies as it does to any other pod.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated, Literal

import msgspec

from orchestr8 import limits
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.well_known import DOCKER_OPTIONS
from orchestr8.util.sized_cache import cached_by_size

# Starts the variables that hold the words of a command. A probe or hook gets such a word from its Secret, as $(NAME).
HIDDEN_WORD = "ORCHESTR8_WORD_"


class ContainerOptions(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """The options of one container.

    - ``user``, ``group``, ``groups``: names in the image's /etc/passwd and /etc/group. Numeric IDs in the security
      context take precedence over the first two.
    - ``devices``: the permissions of each hostPath mount that is passed as a device, by mount path.
    - ``after``: the state that other containers of the pod must reach before this one first starts.
    - ``restart_policy``: replaces the pod's policy for this container.
    """

    user: str = ""
    group: str = ""
    groups: tuple[str, ...] = ()
    devices: Mapping[str, Annotated[str, msgspec.Meta(pattern=r"\A[rwm]{1,3}\Z")]] = {}
    after: Mapping[str, Literal["started", "healthy", "completed"]] = {}
    restart_policy: Literal["", "OnFailure", "Never"] = ""


class DockerOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The options of a pod's containers, by name. ``error`` is why the annotation cannot be parsed, or ""."""

    containers: Mapping[str, ContainerOptions] = {}
    error: str = ""


_NO_OPTIONS = ContainerOptions()


def docker_options(metadata: ObjectMeta) -> DockerOptions | None:
    """Return the options of a pod or pod template, or None for an ordinary Kubernetes pod."""
    text = metadata.annotations.get(DOCKER_OPTIONS)
    return None if text is None else _parse(text)


def container_options(metadata: ObjectMeta, container: str) -> ContainerOptions:
    options = docker_options(metadata)
    return _NO_OPTIONS if options is None else options.containers.get(container, _NO_OPTIONS)


@cached_by_size(256, 16 * limits.MIB, lambda _, text: 16 * len(text))  # the decoded form is larger
def _parse(text: str) -> DockerOptions:
    try:
        return DockerOptions(containers=msgspec.json.decode(text, type=dict[str, ContainerOptions]))
    except (msgspec.MsgspecError, RecursionError) as error:
        return DockerOptions(error=f"the annotation {DOCKER_OPTIONS} is invalid: {error}")
