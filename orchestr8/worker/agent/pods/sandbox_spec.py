"""Decides what a pod's sandbox is made of: host name, hosts file, resolv.conf, user ids and kernel parameters. Pure.

Names: a host name of the pod's own may be made a full domain name (setHostnameAsFQDN) or be replaced outright
(hostnameOverride). A pod on the node's network has the node's name and hosts file, and asks the node's name servers
unless it says ClusterFirstWithHostNet. Source: Kubernetes, "DNS for Services and Pods", "Adding entries to Pod
/etc/hosts".

User ids: a pod with users of its own (``hostUsers: false``) has a range of the host's ids that no other pod of the node
has. It follows from the pod's address, which is unique there, so nothing has to be remembered. Sources: Kubernetes,
"User Namespaces"; systemd, "Users, Groups, UIDs and GIDs" (which ids nobody else takes).

Kernel parameters (sysctls): containers run as ordinary users and still serve port 80 and ping. So it is under
containerd and Docker, and no harm is done in a network that is the pod's alone. Source: containerd's
``enable_unprivileged_ports`` and ``enable_unprivileged_icmp``.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable

import msgspec

from orchestr8.api import syntax
from orchestr8.api.cluster.dns_settings import OWN_DOMAIN
from orchestr8.api.pods.pod import Pod
from orchestr8.worker.agent.environment import ConfigMissing

HOSTS, RESOLV_CONF = "/etc/hosts", "/etc/resolv.conf"  # where these files are in a container
_HOSTS_HEAD = (
    "# Kubernetes-managed hosts file.",
    "127.0.0.1\tlocalhost",
    "::1\tlocalhost ip6-localhost ip6-loopback",
    "fe00::0\tip6-localnet",
    "fe00::0\tip6-mcastprefix",
    "fe00::1\tip6-allnodes",
    "fe00::2\tip6-allrouters",
)
HOSTNAME_CHARS = 64  # longer names are cut by the kernel
_SERVERS_MAX = 3  # the C library reads no more of a resolv.conf
USER_IDS_PER_POD = 65_536  # one pod's ids are 0 to 65535 inside it
_FIRST_USER_ID = 0x7000_0000
_USER_ID_RANGES = 0x1000_0000 // USER_IDS_PER_POD  # 4,096: more than a node has addresses for pods
_LAST_GROUP = 2**31 - 1


class ClusterDns(msgspec.Struct, frozen=True):
    """Describes the cluster's DNS. ``server`` is the address that answers for its ``domain``, or empty if there is
    none."""

    server: str = ""
    domain: str = OWN_DOMAIN


def fqdn(pod: Pod, domain: str = OWN_DOMAIN) -> str:
    """Return the full domain name of a pod with a subdomain; empty for any other."""
    if not pod.spec.subdomain:
        return ""
    return f"{short_name(pod)}.{pod.spec.subdomain}.{pod.metadata.namespace}.svc.{domain}"


def short_name(pod: Pod) -> str:
    return (pod.spec.hostname or pod.metadata.name)[: HOSTNAME_CHARS - 1].rstrip("-.")


def hostname(pod: Pod, node_hostname: str, domain: str = OWN_DOMAIN) -> str:
    """Return what ``hostname`` prints in the pod. Raises ConfigMissing for a name that the kernel would cut."""
    if pod.spec.hostname_override:
        return pod.spec.hostname_override
    if pod.spec.host_network:
        return node_hostname
    full = fqdn(pod, domain) if pod.spec.set_hostname_as_fqdn else ""
    if len(full) > HOSTNAME_CHARS:
        raise ConfigMissing(
            f"setHostnameAsFQDN: {full!r} has {len(full)} characters, {HOSTNAME_CHARS} at most are kept"
        )
    return full or short_name(pod)


def hosts_file(pod: Pod, ips: tuple[str, ...], node_hosts: str, domain: str = OWN_DOMAIN) -> bytes:
    """Return the pod's /etc/hosts. It has nothing of the node's own file unless the pod is on the node's network."""
    if pod.spec.host_network:
        lines = ["# Kubernetes-managed hosts file (host network).", *node_hosts.splitlines()]
    else:
        full = "" if pod.spec.hostname_override else fqdn(pod, domain)
        names = "\t".join(_words((full, pod.spec.hostname_override or short_name(pod))))
        lines = [*_HOSTS_HEAD, *(f"{ip}\t{names}" for ip in ips)]
    aliases = ["\t".join((alias.ip, *_words(alias.hostnames))) for alias in pod.spec.host_aliases if _words([alias.ip])]
    if aliases:
        lines += ["", "# Entries added by HostAliases.", *aliases]
    return ("\n".join(lines) + "\n").encode()


def asks_cluster(pod: Pod) -> bool:
    """Return whether the pod's names are asked of the cluster's own DNS."""
    policy = pod.spec.dns_policy or "ClusterFirst"
    return policy == "ClusterFirstWithHostNet" or (policy == "ClusterFirst" and not pod.spec.host_network)


def resolv_conf(pod: Pod, node_resolv_conf: str, dns: ClusterDns) -> bytes:
    """Return the pod's /etc/resolv.conf by its dnsPolicy; ``dnsConfig`` is added in any case, and its options win over
    those of the same name."""
    servers, searches, options, rest = _read("" if pod.spec.dns_policy == "None" else node_resolv_conf)
    if dns.server and asks_cluster(pod):
        namespace = pod.metadata.namespace
        domain = dns.domain
        searches = [f"{namespace}.svc.{domain}", f"svc.{domain}", domain, *searches]
        servers, options = [dns.server], ["ndots:5"]
    elif dns.server and not pod.spec.host_network:
        # Nobody listens on the pod's own loopback; the node's server for names asks the one on the node's.
        servers = [dns.server if server.startswith("127.") or server == "::1" else server for server in servers]
    config = pod.spec.dns_config
    if config is not None:
        servers += config.nameservers
        searches += config.searches
        own = {
            item.name or "": f"{item.name}:{item.value}" if item.value else item.name or "" for item in config.options
        }
        options = [text for text in options if text.partition(":")[0] not in own] + list(own.values())
    servers, searches, options = _words(servers), _words(searches), _words(options)
    lines = [*rest, *(f"nameserver {server}" for server in list(dict.fromkeys(servers))[:_SERVERS_MAX])]
    if searches:
        lines.append(f"search {' '.join(dict.fromkeys(searches))}")
    if options:
        lines.append(f"options {' '.join(options)}")
    return ("\n".join(lines) + "\n").encode() if lines else b""


def _words(texts: Iterable[str]) -> list[str]:
    """Return the texts that are one word and so fit on a line of these files."""
    return [text for text in texts if not syntax.word(text)]


def _read(text: str) -> tuple[list[str], list[str], list[str], list[str]]:
    """Return name servers, search domains and options of a resolv.conf, and lines that are none of these."""
    servers, searches, options, rest = list[str](), list[str](), list[str](), list[str]()
    for line in text.splitlines():
        keyword, *values = line.split() or [""]
        match keyword:
            case "nameserver":
                servers += values[:1]
            case "search" | "domain":
                # The last line counts. systemd-resolved writes a lone dot, which some resolvers cannot read.
                searches = [value for value in values if value != "."]
            case "options":
                options += values
            case "":
                pass
            case _ if not keyword.startswith(("#", ";")):
                rest.append(line)
    return servers, searches, options, rest


def first_user_id(pod: Pod, ips: tuple[str, ...]) -> int:
    """Return which user of the host root of the pod is; 0: root itself. ``ips``: IPv4 first."""
    if pod.spec.host_users is not False:
        return 0
    return _FIRST_USER_ID + int(ipaddress.ip_address(ips[0])) % _USER_ID_RANGES * USER_IDS_PER_POD


def kernel_parameters(pod: Pod) -> dict[str, str]:
    """Return the sysctls of the pod by name. On the host's network those of the network are left out: they would be the
    host's."""
    context = pod.spec.security_context
    own = {item.name.replace("/", "."): item.value for item in context.sysctls} if context is not None else {}
    if pod.spec.host_network:
        return own
    last_group = (
        USER_IDS_PER_POD - 1 if pod.spec.host_users is False else _LAST_GROUP
    )  # a group that is not mapped is refused
    usual = {"net.ipv4.ip_unprivileged_port_start": "0", "net.ipv4.ping_group_range": f"0 {last_group}"}
    return usual | own
