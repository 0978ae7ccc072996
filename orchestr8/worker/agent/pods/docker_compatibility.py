"""Applies a container's Docker options (api/pods/docker_options.py): users by name, and devices. Pure."""

from __future__ import annotations

import re
from collections.abc import Sequence

import msgspec

from orchestr8.api.pods.docker_options import ContainerOptions
from orchestr8.api.pods.pod import Container, Pod, PodSecurityContext, SecurityContext
from orchestr8.worker.agent.environment import ConfigMissing
from orchestr8.worker.agent.volumes.pod_volumes import device_mounts
from orchestr8.worker.runtime.base import Mount

PASSWD, GROUP = "/etc/passwd", "/etc/group"
_ID_FIELD = 2  # in both files


def with_numeric_ids(
    pod: Pod, container: Container, options: ContainerOptions, passwd: str, group: str
) -> tuple[Pod, Container]:
    """Return the pod and the container with the IDs of the named user and groups. Raises ConfigMissing.

    ``passwd`` and ``group`` are the contents of the image's files.
    """
    own, shared = container.security_context or SecurityContext(), pod.spec.security_context or PodSecurityContext()
    if options.user and own.run_as_user is None and shared.run_as_user is None:
        own = msgspec.structs.replace(own, run_as_user=_look_up("user", options.user, PASSWD, passwd))
    if options.group and own.run_as_group is None and shared.run_as_group is None:
        own = msgspec.structs.replace(own, run_as_group=_look_up("group", options.group, GROUP, group))
    groups = (*shared.supplemental_groups, *(_look_up("group", name, GROUP, group) for name in options.groups))
    spec = msgspec.structs.replace(
        pod.spec, security_context=msgspec.structs.replace(shared, supplemental_groups=groups)
    )
    return msgspec.structs.replace(pod, spec=spec), msgspec.structs.replace(container, security_context=own)


def _look_up(what: str, name: str, path: str, content: str) -> int:
    for fields in (line.split(":") for line in content.splitlines()):
        if fields[0] == name and len(fields) > _ID_FIELD and re.fullmatch("[0-9]{1,9}", fields[_ID_FIELD]):
            return int(fields[_ID_FIELD])
    raise ConfigMissing(f"the {what} {name!r} is not in the image's {path}: correct the name, or use a numeric ID")


def split_devices(pod: Pod, container: Container, mounts: Sequence[Mount]) -> tuple[list[Mount], list[str]]:
    """Return the ordinary mounts, and the others as devices in the runtime's notation. Raises ConfigMissing.

    A privileged container may open any device, so its mounts stay as they are.
    """
    is_privileged = container.security_context is not None and container.security_context.privileged
    permissions = {} if is_privileged else {mount.mount_path: each for mount, each in device_mounts(pod, container)}
    devices = [(each.source, each.target, permissions[each.target]) for each in mounts if each.target in permissions]
    for source, target, _ in devices:
        if ":" in source + target:
            raise ConfigMissing(f"the path of device {target} contains a colon: use another path to the device")
    return [each for each in mounts if each.target not in permissions], [":".join(each) for each in devices]
