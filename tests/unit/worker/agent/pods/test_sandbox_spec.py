"""Tests of a pod's hostname, DNS configuration, security context, user namespace and sysctls."""

from __future__ import annotations

import pytest

from orchestr8.api.cluster.ingress_settings import HAPROXY_IMAGE
from orchestr8.api.cluster.node_settings import NodeSettings
from orchestr8.api.cluster.security_settings import ContainerDefaults, SecuritySettings, container_defaults
from orchestr8.api.images.builds import PAUSE_IMAGE
from orchestr8.api.pods.pod import (
    AppArmorProfile,
    Capabilities,
    Container,
    HostAlias,
    Pod,
    PodDNSConfig,
    PodDNSConfigOption,
    PodSecurityContext,
    SeccompProfile,
    SecurityContext,
    Sysctl,
)
from orchestr8.worker.agent.environment import ConfigMissing
from orchestr8.worker.agent.pods import security_context
from orchestr8.worker.agent.pods.sandbox_spec import (
    USER_IDS_PER_POD,
    ClusterDns,
    first_user_id,
    hostname,
    hosts_file,
    kernel_parameters,
    needs_infra_container,
    resolv_conf,
)
from orchestr8.worker.runtime.isolation import ContainerSecurity
from tests.support.agent.world import container, pod

NODE = "nameserver 1.1.1.1\nsearch lan\n"
CLUSTER = ClusterDns("10.96.0.10", "cluster.local")


def names(wanted: Pod) -> list[str]:
    return hosts_file(wanted, ("10.0.0.1",), "127.0.0.1\tlocalhost\n192.0.2.1\tnode\n").decode().splitlines()


@pytest.mark.conformance("DNS, cluster (/etc/hosts)", "Kubelet, hostAliases")
def test_hosts_file_lists_the_pod_and_its_aliases() -> None:
    aliases = (HostAlias(ip="10.1.1.1", hostnames=("db", "cache")),)
    added = ["", "# Entries added by HostAliases.", "10.1.1.1\tdb\tcache"]
    assert names(pod(host_aliases=aliases)) == [  # the example in the Kubernetes documentation on /etc/hosts
        "# Kubernetes-managed hosts file.",
        "127.0.0.1\tlocalhost",
        "::1\tlocalhost ip6-localhost ip6-loopback",
        "fe00::0\tip6-localnet",
        "fe00::0\tip6-mcastprefix",
        "fe00::1\tip6-allnodes",
        "fe00::2\tip6-allrouters",
        "10.0.0.1\tweb",
        *added,
    ]
    nodes_own = ["# Kubernetes-managed hosts file (host network).", "127.0.0.1\tlocalhost", "192.0.2.1\tnode"]
    assert names(pod(host_network=True, host_aliases=aliases)) == [*nodes_own, *added]


def test_subdomain_gives_an_fqdn_that_can_be_the_hostname() -> None:
    wanted = pod(subdomain="db", hostname="first")
    assert names(wanted)[-1] == "10.0.0.1\tfirst.db.default.svc.cluster.local\tfirst"
    assert hostname(wanted, "node") == "first"
    assert hostname(pod(subdomain="db", set_hostname_as_fqdn=True), "node") == "web.db.default.svc.cluster.local"
    assert hostname(pod(set_hostname_as_fqdn=True), "node") == "web"
    with pytest.raises(ConfigMissing, match="64"):
        hostname(pod(subdomain="d" * 60, set_hostname_as_fqdn=True), "node")


def test_sysctls_sys_admin_and_the_pause_image_need_an_infra_container() -> None:
    def adding(name: str) -> Container:
        return container(security_context=SecurityContext(capabilities=Capabilities(add=(name,))))

    sysctls = PodSecurityContext(sysctls=(Sysctl(name="kernel.shm_rmid_forced", value="1"),))
    assert needs_infra_container(pod(security_context=sysctls))
    assert needs_infra_container(pod(init_containers=(container(security_context=SecurityContext(privileged=True)),)))
    assert needs_infra_container(pod(containers=(adding("SYS_ADMIN"),)))
    assert needs_infra_container(pod(containers=(Container(name="main", image=PAUSE_IMAGE),)))
    assert not needs_infra_container(pod(containers=(adding("NET_ADMIN"),), security_context=PodSecurityContext()))


def test_hostname_override_and_host_network_hostname() -> None:
    assert hostname(pod(host_network=True, hostname="own"), "node") == "node"
    override = pod(hostname_override="a.example.com", subdomain="db")
    assert hostname(override, "node") == "a.example.com" and names(override)[-1] == "10.0.0.1\ta.example.com"


@pytest.mark.parametrize(
    ("policy", "on_host", "uses_cluster_dns"),
    [
        ("ClusterFirst", False, True),
        ("ClusterFirst", True, False),
        ("ClusterFirstWithHostNet", True, True),
        ("Default", False, False),
        (None, False, True),
    ],
)
def test_dns_policy_selects_the_nameservers(policy: str | None, on_host: bool, uses_cluster_dns: bool) -> None:
    text = resolv_conf(pod(dns_policy=policy, host_network=on_host), NODE, CLUSTER).decode()
    ours = "nameserver 10.96.0.10\nsearch default.svc.cluster.local svc.cluster.local cluster.local lan\n"
    assert text == (f"{ours}options ndots:5\n" if uses_cluster_dns else NODE)


def test_dns_config_is_merged_or_used_alone_with_policy_none() -> None:
    config = PodDNSConfig(
        nameservers=("10.9.9.9",), searches=("a.b",), options=(PodDNSConfigOption(name="ndots", value="2"),)
    )
    own = resolv_conf(pod(dns_policy="None", dns_config=config), NODE, CLUSTER)
    assert own == b"nameserver 10.9.9.9\nsearch a.b\noptions ndots:2\n"
    added = resolv_conf(pod(dns_config=config), NODE, CLUSTER).decode().splitlines()
    assert added[:2] == ["nameserver 10.96.0.10", "nameserver 10.9.9.9"] and added[-1] == "options ndots:2"
    assert resolv_conf(pod(), NODE, ClusterDns()) == NODE.encode(), "without a cluster DNS it is the node's"


# -- security context -------------------------------------------------------------------------------------------


KUBERNETES = container_defaults(SecuritySettings(), NodeSettings())
HARDENED = container_defaults(SecuritySettings(defaults="hardened"), NodeSettings())
BEYOND_PODMAN = ("CAP_AUDIT_WRITE", "CAP_MKNOD", "CAP_NET_RAW")


def given(
    security: SecurityContext | None = None,
    shared: PodSecurityContext | None = None,
    user: str = "",
    defaults: ContainerDefaults = KUBERNETES,
    image: str = "web",
    host_network: bool = False,
) -> ContainerSecurity:
    wanted = Container(name="main", image=image, security_context=security)
    node_security = security_context.NodeSecurity(seccomp_dir="/profiles", app_armor=True, defaults=defaults)
    within = pod(containers=(wanted,), security_context=shared, host_network=host_network)
    return security_context.container_security(within, wanted, image_user=user, node_security=node_security)


def test_security_defaults_match_kubernetes() -> None:
    assert given() == ContainerSecurity(capabilities_add=BEYOND_PODMAN, seccomp="unconfined")
    assert given(SecurityContext(allow_privilege_escalation=False)).no_new_privileges
    assert given(image=HAPROXY_IMAGE).seccomp == "", "our own proxy keeps its filter"


def test_hardened_defaults_confine_containers() -> None:
    assert given(defaults=HARDENED) == ContainerSecurity(no_new_privileges=True, capabilities_drop=BEYOND_PODMAN)
    assert not given(SecurityContext(allow_privilege_escalation=True), defaults=HARDENED).no_new_privileges
    assert given(SecurityContext(privileged=True), defaults=HARDENED) == ContainerSecurity(privileged=True)


def test_explicit_setting_overrides_the_defaults() -> None:
    loose = SecuritySettings(
        defaults="hardened", allow_privilege_escalation=True, seccomp_default=False, dropped_capabilities=("KILL",)
    )
    assert container_defaults(loose, NodeSettings(pod_pids_limit=-1)) == ContainerDefaults(
        dropped_capabilities=("KILL",)
    )
    tight = SecuritySettings(
        allow_privilege_escalation=False, seccomp_default=True, dropped_capabilities=HARDENED.dropped_capabilities
    )
    assert container_defaults(tight, NodeSettings(pod_pids_limit=4096)) == HARDENED


def test_non_root_user_gets_only_capabilities_for_setuid_programs() -> None:
    for rights in (given(user="web"), given(SecurityContext(run_as_user=1000))):
        assert rights.capabilities_add == ("CAP_AUDIT_WRITE", "CAP_NET_RAW")
    assert given(SecurityContext(allow_privilege_escalation=False), user="web").capabilities_add == ()
    assert given(user="web", host_network=True).capabilities_add == ()
    assert given(SecurityContext(run_as_user=0), user="web").capabilities_add == BEYOND_PODMAN


@pytest.mark.parametrize(
    ("defaults", "add", "drop", "added", "dropped"),
    [
        (HARDENED, "NET_RAW cap_sys_time", "CHOWN", "CAP_NET_RAW CAP_SYS_TIME", "CAP_CHOWN CAP_AUDIT_WRITE CAP_MKNOD"),
        (KUBERNETES, "SYS_TIME", "NET_RAW", "CAP_SYS_TIME CAP_AUDIT_WRITE CAP_MKNOD", "CAP_NET_RAW"),
        (KUBERNETES, "NET_BIND_SERVICE", "ALL", "CAP_NET_BIND_SERVICE", "ALL"),
        (KUBERNETES, "MKNOD", "MKNOD", "CAP_AUDIT_WRITE CAP_NET_RAW", "CAP_MKNOD"),
        (KUBERNETES, "ALL KILL", "all", "CAP_KILL", "ALL"),
        (HARDENED, "ALL", "KILL", "ALL", "CAP_KILL"),
    ],
)
def test_capabilities_are_added_and_then_dropped(
    defaults: ContainerDefaults, add: str, drop: str, added: str, dropped: str
) -> None:
    asked = Capabilities(add=tuple(add.split()), drop=tuple(drop.split()))
    rights = given(SecurityContext(capabilities=asked), defaults=defaults)
    assert (" ".join(rights.capabilities_add), " ".join(rights.capabilities_drop)) == (added, dropped)


def test_groups_combine_fs_group_and_supplemental_groups() -> None:
    assert given(shared=PodSecurityContext(fs_group=7, supplemental_groups=(8, 7))).groups == (7, 8)


@pytest.mark.parametrize(
    ("user", "group", "image_user", "becomes"),
    [(5, None, "", "5"), (5, 6, "", "5:6"), (None, 6, "web", "web:6"), (None, 6, "", "0:6"), (None, None, "web", "")],
)
def test_unset_user_or_group_comes_from_the_image(
    user: int | None, group: int | None, image_user: str, becomes: str
) -> None:
    assert given(SecurityContext(run_as_user=user, run_as_group=group), user=image_user).user == becomes


def test_container_profiles_override_pod_profiles() -> None:
    shared = PodSecurityContext(
        seccomp_profile=SeccompProfile(type="Unconfined"),
        app_armor_profile=AppArmorProfile(type="Localhost", localhost_profile="web"),
    )
    assert (given(shared=shared).seccomp, given(shared=shared).apparmor) == ("unconfined", "web")
    own = SecurityContext(seccomp_profile=SeccompProfile(type="Localhost", localhost_profile="a/b.json"))
    assert given(own, shared).seccomp == "/profiles/a/b.json"
    assert given(SecurityContext(seccomp_profile=SeccompProfile(type="RuntimeDefault")), shared).seccomp == ""
    with pytest.raises(ConfigMissing):
        given(SecurityContext(seccomp_profile=SeccompProfile(type="Localhost", localhost_profile="../x")))


def test_proc_is_masked_by_default() -> None:
    assert not given().unmask_proc and given(SecurityContext(proc_mount="Unmasked")).unmask_proc
    assert container().security_context is None


def test_host_only_resolv_conf_entries_do_not_reach_pods() -> None:
    """A pod cannot reach a resolver on the node's loopback. systemd writes a lone dot if there is no domain."""
    node = "nameserver 127.0.0.1\nnameserver 1.1.1.1\nsearch .\n"
    own = resolv_conf(pod(dns_policy="Default"), node, CLUSTER).decode()
    assert own == "nameserver 10.96.0.10\nnameserver 1.1.1.1\n"
    on_host = resolv_conf(pod(dns_policy="Default", host_network=True), node, CLUSTER).decode()
    assert on_host == "nameserver 127.0.0.1\nnameserver 1.1.1.1\n"
    assert (
        "search default.svc.cluster.local svc.cluster.local cluster.local\n"
        in resolv_conf(pod(), node, CLUSTER).decode()
    )


def test_user_id_ranges_are_disjoint_and_within_the_reserved_block() -> None:
    """A /20 is the largest pod subnet of a node that is guaranteed to have no collisions."""
    asking = pod(host_users=False)
    firsts = {first_user_id(asking, (f"10.70.{a}.{b}", "fd00::1")) for a in range(16, 32) for b in range(256)}
    assert len(firsts) == 4096 and all(first % USER_IDS_PER_POD == 0 for first in firsts)
    assert min(firsts) >= 1_879_048_192 and max(firsts) + USER_IDS_PER_POD <= 2_147_483_648


def test_pods_use_the_host_user_namespace_by_default() -> None:
    assert first_user_id(pod(), ("10.70.1.1",)) == first_user_id(pod(host_users=True), ("10.70.1.1",)) == 0


PORTS, PING = "net.ipv4.ip_unprivileged_port_start", "net.ipv4.ping_group_range"


def test_low_ports_and_ping_are_unprivileged_by_default() -> None:
    assert kernel_parameters(pod()) == {PORTS: "0", PING: "0 2147483647"}
    for name in (PORTS, PORTS.replace(".", "/")):
        own = PodSecurityContext(sysctls=(Sysctl(name=name, value="1024"),))
        assert kernel_parameters(pod(security_context=own)) == {PORTS: "1024", PING: "0 2147483647"}


def test_ping_group_range_fits_the_user_namespace() -> None:
    assert kernel_parameters(pod(host_users=False))[PING] == "0 65535"


def test_host_network_pod_gets_no_network_sysctls() -> None:
    own = PodSecurityContext(sysctls=(Sysctl(name="kernel.shm_rmid_forced", value="1"),))
    assert kernel_parameters(pod(host_network=True)) == {}
    assert kernel_parameters(pod(host_network=True, security_context=own)) == {"kernel.shm_rmid_forced": "1"}
