"""Computes a pod sandbox's hostname, hosts file, resolv.conf, user IDs and sysctls. Pure.

Names: a pod's hostname can be fully qualified (setHostnameAsFQDN) or overridden (hostnameOverride). A host-network pod
has the node's hostname and hosts file, and uses the node's name servers unless its policy is ClusterFirstWithHostNet.
Source: Kubernetes, "DNS for Services and Pods", "Adding entries to Pod /etc/hosts".

User IDs: a pod with a user namespace (``hostUsers: false``) gets an exclusive range of host IDs. The range is derived
from the pod IP, which is unique on the node, so no state is needed. Sources: Kubernetes, "User Namespaces"; systemd,
"Users, Groups, UIDs and GIDs" (for the unused ranges).

Sysctls: as with containerd and Docker, unprivileged containers may bind port 80 and use ping, which is harmless in the
pod's own network namespace. Source: containerd's ``enable_unprivileged_ports`` and ``enable_unprivileged_icmp``.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable

import msgspec

from orchestr8.api.cluster.dns_settings import OWN_DOMAIN
from orchestr8.api.images.builds import BUILD_LABEL, PAUSE_IMAGE
from orchestr8.api.pods.pod import Pod
from orchestr8.api.validation import syntax
from orchestr8.api.well_known import DOCKER_OPTIONS
from orchestr8.worker.agent.environment import ConfigMissing
from orchestr8.worker.agent.pods.security_context import has_sys_admin
from orchestr8.worker.network import docker_resolver

HOSTS, RESOLV_CONF = "/etc/hosts", "/etc/resolv.conf"  # paths inside the container
_HOSTS_HEAD = (
    "# Kubernetes-managed hosts file.",
    "127.0.0.1\tlocalhost",
    "::1\tlocalhost ip6-localhost ip6-loopback",
    "fe00::0\tip6-localnet",
    "fe00::0\tip6-mcastprefix",
    "fe00::1\tip6-allnodes",
    "fe00::2\tip6-allrouters",
)
HOSTNAME_CHARS = 64  # the kernel truncates longer names
_SERVERS_MAX = 3  # the C library ignores any further name servers
USER_IDS_PER_POD = 65_536  # IDs 0 to 65535 inside the pod
_FIRST_USER_ID = 0x7000_0000
_USER_ID_RANGES = 0x1000_0000 // USER_IDS_PER_POD  # 4,096, which is more than a node has pod IPs
# A Dockerfile may use any ID, so idle build pods share one large range, in which no other pod can run. It must be
# contiguous, or Podman 4.3 cannot mount the sandbox.
_FIRST_BUILD_ID = 2**31
_BUILD_IDS = 2**31 - 1
_LAST_GROUP = 2**31 - 1


class ClusterDns(msgspec.Struct, frozen=True):
    """The cluster DNS. ``server`` is the address that serves ``domain``, or "" if there is none."""

    server: str = ""
    domain: str = OWN_DOMAIN


def fqdn(pod: Pod, domain: str = OWN_DOMAIN) -> str:
    """Return the fully qualified domain name of a pod with a subdomain, or ""."""
    if not pod.spec.subdomain:
        return ""
    return f"{short_name(pod)}.{pod.spec.subdomain}.{pod.metadata.namespace}.svc.{domain}"


def short_name(pod: Pod) -> str:
    return (pod.spec.hostname or pod.metadata.name)[: HOSTNAME_CHARS - 1].rstrip("-.")


def hostname(pod: Pod, node_hostname: str, domain: str = OWN_DOMAIN) -> str:
    """Return the pod's hostname. Raises ConfigMissing if the kernel would truncate it."""
    if pod.spec.hostname_override:
        return pod.spec.hostname_override
    if pod.spec.host_network:
        return node_hostname
    full = fqdn(pod, domain) if pod.spec.set_hostname_as_fqdn else ""
    if len(full) > HOSTNAME_CHARS:
        raise ConfigMissing(
            f"setHostnameAsFQDN: {full!r} has {len(full)} characters, but the limit is {HOSTNAME_CHARS}"
        )
    return full or short_name(pod)


def hosts_file(pod: Pod, ips: tuple[str, ...], node_hosts: str, domain: str = OWN_DOMAIN) -> bytes:
    """Return the pod's /etc/hosts. It includes the node's hosts file only for a host-network pod."""
    if pod.spec.host_network:
        lines = ["# Kubernetes-managed hosts file (host network).", *node_hosts.splitlines()]
    else:
        full = "" if pod.spec.hostname_override else fqdn(pod, domain)
        names = "\t".join(_single_words((full, pod.spec.hostname_override or short_name(pod))))
        lines = [*_HOSTS_HEAD, *(f"{ip}\t{names}" for ip in ips)]
    aliases = [
        "\t".join((alias.ip, *_single_words(alias.hostnames)))
        for alias in pod.spec.host_aliases
        if _single_words([alias.ip])
    ]
    if aliases:
        lines += ["", "# Entries added by HostAliases.", *aliases]
    return ("\n".join(lines) + "\n").encode()


def uses_cluster_dns(pod: Pod) -> bool:
    """Return whether the pod uses the cluster DNS."""
    policy = pod.spec.dns_policy or "ClusterFirst"
    return policy == "ClusterFirstWithHostNet" or (policy == "ClusterFirst" and not pod.spec.host_network)


def has_docker_resolver(pod: Pod) -> bool:
    """Return whether 127.0.0.11 answers DNS queries in the pod."""
    return DOCKER_OPTIONS in pod.metadata.annotations and not pod.spec.host_network


def resolv_conf(pod: Pod, node_resolv_conf: str, dns: ClusterDns) -> bytes:
    """Return the pod's /etc/resolv.conf for its dnsPolicy, with ``dnsConfig`` merged in and taking precedence."""
    servers, searches, options, rest = _parse_resolv_conf("" if pod.spec.dns_policy == "None" else node_resolv_conf)
    if dns.server and uses_cluster_dns(pod):
        namespace = pod.metadata.namespace
        domain = dns.domain
        searches = [f"{namespace}.svc.{domain}", f"svc.{domain}", domain, *searches]
        servers, options = [dns.server], ["ndots:5"]
    elif dns.server and not pod.spec.host_network:
        # The node's loopback is unreachable from the pod, so use the node's DNS server, which forwards to it.
        servers = [dns.server if server.startswith("127.") or server == "::1" else server for server in servers]
    config = pod.spec.dns_config
    if config is not None:
        servers += config.nameservers
        searches += config.searches
        own = {
            item.name or "": f"{item.name}:{item.value}" if item.value else item.name or "" for item in config.options
        }
        options = [text for text in options if text.partition(":")[0] not in own] + list(own.values())
    servers, searches, options = _single_words(servers), _single_words(searches), _single_words(options)
    lines = [*rest, *(f"nameserver {server}" for server in list(dict.fromkeys(servers))[:_SERVERS_MAX])]
    if searches:
        lines.append(f"search {' '.join(dict.fromkeys(searches))}")
    if options:
        lines.append(f"options {' '.join(options)}")
    return ("\n".join(lines) + "\n").encode() if lines else b""


def _single_words(texts: Iterable[str]) -> list[str]:
    """Return the texts that are a single word, and so are safe to put on a line of these files."""
    return [text for text in texts if not syntax.word(text)]


def _parse_resolv_conf(text: str) -> tuple[list[str], list[str], list[str], list[str]]:
    """Parse a resolv.conf into name servers, search domains, options and all other lines."""
    servers, searches, options, rest = list[str](), list[str](), list[str](), list[str]()
    for line in text.splitlines():
        keyword, *values = line.split() or [""]
        match keyword:
            case "nameserver":
                servers += values[:1]
            case "search" | "domain":
                # The last such line wins. systemd-resolved writes a lone dot, which some resolvers cannot parse.
                searches = [value for value in values if value != "."]
            case "options":
                options += values
            case "":
                pass
            case _ if not keyword.startswith(("#", ";")):
                rest.append(line)
    return servers, searches, options, rest


def first_user_id(pod: Pod, ips: tuple[str, ...]) -> int:
    """Return the host user ID of the pod's root user, or 0 without a user namespace. ``ips`` has IPv4 first."""
    if pod.spec.host_users is not False:
        return 0
    if _is_idle_build_pod(pod):
        return _FIRST_BUILD_ID
    return _FIRST_USER_ID + int(ipaddress.ip_address(ips[0])) % _USER_ID_RANGES * USER_IDS_PER_POD


def user_count(pod: Pod) -> int:
    return _BUILD_IDS if _is_idle_build_pod(pod) else USER_IDS_PER_POD


def _is_idle_build_pod(pod: Pod) -> bool:
    images = [each.image for each in (*pod.spec.init_containers, *pod.spec.containers)]
    return BUILD_LABEL in pod.metadata.labels and images == [PAUSE_IMAGE]


def needs_infra_container(pod: Pod) -> bool:
    """Return whether the pod sets sysctls, or has a container that can change them or the hostname for the others.

    A pod that runs the infra image also gets one, because the runtime then rebuilds the image if it has been pruned.
    """
    if any(each.image == PAUSE_IMAGE for each in pod.spec.containers):
        return True
    contexts = (each.security_context for each in (*pod.spec.init_containers, *pod.spec.containers))
    has_sysctls = pod.spec.security_context is not None and bool(pod.spec.security_context.sysctls)
    return has_sysctls or any(has_sys_admin(each) for each in contexts if each is not None)


def kernel_parameters(pod: Pod) -> dict[str, str]:
    """Return the pod's sysctls by name. A host-network pod gets no network defaults, which would change the host."""
    context = pod.spec.security_context
    own = {item.name.replace("/", "."): item.value for item in context.sysctls} if context is not None else {}
    if pod.spec.host_network:
        return own
    # The kernel rejects a range that includes unmapped groups.
    last_group = USER_IDS_PER_POD - 1 if pod.spec.host_users is False else _LAST_GROUP
    defaults = {"net.ipv4.ip_unprivileged_port_start": "0", "net.ipv4.ping_group_range": f"0 {last_group}"}
    return defaults | (docker_resolver.SYSCTLS if has_docker_resolver(pod) else {}) | own
