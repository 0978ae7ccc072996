"""Gives the ingress proxy the host's HAProxy and CA certificates.

These are not pod volumes, because hostPathPrefixes could forbid those.
"""

from __future__ import annotations

import posixpath

import trio

from orchestr8.api.pods.pod import Container, Pod
from orchestr8.distributions.table import DEBIAN
from orchestr8.worker.agent.host.base import Host
from orchestr8.worker.agent.pods.container_spec import is_proxy
from orchestr8.worker.runtime.base import Mount

_PROGRAMS = Mount(source="/usr", target="/usr", read_only=True)


async def proxy_mounts(host: Host, authorities: str, pod: Pod, container: Container) -> list[Mount]:
    """Return the proxy's mounts, or none for any other container. Raises VolumeFailed.

    ``authorities`` is the host's CA bundle. The proxy's supervisor looks for it at Debian's path.
    """
    if not is_proxy(pod, container):
        return []
    if authorities == DEBIAN.authorities:
        directory = posixpath.dirname(authorities)
        return [_PROGRAMS, Mount(source=directory, target=directory, read_only=True)]
    # The SELinux policy of Fedora and its relatives forbids containers to read the original.
    try:
        bundle = await trio.Path(authorities).read_bytes()
    except OSError:
        return [_PROGRAMS]  # the proxy then has no servers for backends that need a public CA
    copy = await host.write_pod_file(pod.metadata.uid, "authorities", bundle)
    return [_PROGRAMS, Mount(source=copy, target=DEBIAN.authorities, read_only=True, relabel=True)]
