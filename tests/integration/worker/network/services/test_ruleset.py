"""Tests that any set of Services yields a stable ruleset that nft accepts.

tests/cluster/network tests what the rules do to packets.
"""

from __future__ import annotations

import shutil
import subprocess

import msgspec
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from orchestr8.worker.network import nft_table
from orchestr8.worker.network.base import ANY_PROTOCOL, Backend, NodeRoute, ProxyPort
from orchestr8.worker.network.nft_table import parse_table
from orchestr8.worker.network.services.ruleset import LocalAddresses, port_rules, service_table
from tests.support.network.services.nft_model import apply
from tests.support.network.services.ruleset import PLACE, ROUTES, made

BACKENDS = (Backend("10.70.1.5", 8080), Backend("10.70.2.5", 8080))
WEB = ProxyPort(
    name="default/web/http",
    cluster_ip="10.96.0.10",
    protocol="tcp",
    port=80,
    backends=BACKENDS,
    local_backends=BACKENDS[:1],
)

# The addresses of the node in the IPv6 variant of the table.
PLACE6 = LocalAddresses(node_ip="fd77::11", pod_cidr="fd70:0:0:1::/64")
backends = st.lists(
    st.sampled_from([Backend(f"10.70.{n % 3}.{n + 1}", 8080) for n in range(9)]), unique=True, max_size=4
)


def of_ipv6(port: ProxyPort) -> ProxyPort:
    """Return the same port with IPv6 addresses."""

    def six(ip: str) -> str:
        return f"fd00::{ip.replace('.', ':')}"

    def sixes(port_: tuple[Backend, ...]) -> tuple[Backend, ...]:
        return tuple(Backend(six(backend.ip), backend.port) for backend in port_)

    return msgspec.structs.replace(
        port, family="IPv6", cluster_ip=six(port.cluster_ip), backends=sixes(port.backends),
        local_backends=sixes(port.local_backends), external_ips=tuple(map(six, port.external_ips)),
        restricted_ips=tuple(map(six, port.restricted_ips)),
    )  # fmt: skip


@st.composite
def many_ports(draw: st.DrawFn) -> tuple[ProxyPort, ...]:
    count = draw(st.integers(0, 5))
    port_ = []
    for number in range(count):
        endpoints = tuple(sorted(draw(backends)))
        namespace = draw(st.sampled_from(["default", "kube-system", "0-a"]))
        port_.append(
            ProxyPort(
                name=f"{namespace}/svc.{number}-x/{draw(st.sampled_from(['http', '80']))}",
                cluster_ip=f"10.96.0.{number + 1}",
                protocol=draw(st.sampled_from(["tcp", "udp"])),
                port=draw(st.integers(1, 65535)),
                node_port=draw(st.sampled_from([0, 30000 + number])),
                backends=endpoints,
                local_backends=tuple(b for b in endpoints if b.ip.startswith("10.70.1.")),
                affinity_seconds=draw(st.sampled_from([0, 1, 10_800, 86_400])),
                external_ips=draw(st.sampled_from([(), (f"10.77.1.{number}",)])),
                restricted_ips=draw(st.sampled_from([(), (f"10.77.2.{number}", f"10.77.3.{number}")])),
                source_ranges=draw(st.sampled_from([(), ("10.77.0.0/24", "10.77.0.0/16"), ("fd00::/8",)])),
                external_local_only=draw(st.booleans()),
                internal_local_only=draw(st.booleans()),
            )
        )
        if draw(st.booleans()):
            anywhere = tuple(Backend(each.ip, 0) for each in endpoints)
            common = {"cluster_ip": f"10.96.0.{number + 1}", "backends": anywhere, "local_backends": anywhere[:1]}
            port_.append(ProxyPort(name=f"{namespace}/svc.{number}-x/.all", protocol=ANY_PROTOCOL, port=0, **common))
    return tuple(port_)


@pytest.fixture(scope="module")
def nft() -> list[str]:
    """Return a command prefix that runs in a new network namespace, because even nft --check needs the kernel."""
    if shutil.which("nft", path="/usr/sbin:/sbin:/usr/bin") is None:
        pytest.fail("nft is not installed: apt-get install nftables")
    return ["unshare", "--net", "--map-root-user", "sh", "-ec"]


def run(nft: list[str], script: str, text: str) -> str:
    done = subprocess.run([*nft, script], input=text, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{done.stderr}\n{text}"
    return done.stdout


def listed(nft: list[str], *texts: str) -> str:
    """Return the table after loading each of ``texts``, one after the other."""
    loads = "".join(f"nft -f - <<'END'\n{text}\nEND\n" for text in texts)
    return run(nft, f"{loads}nft -n -a list table ip o8", "")


@settings(max_examples=25, deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(many_ports(), st.sampled_from([PLACE, LocalAddresses(node_ip="10.77.0.11", pod_cidr="")]))
def test_nft_accepts_the_ruleset_of_any_services(
    nft: list[str], ports: tuple[ProxyPort, ...], place: LocalAddresses
) -> None:
    four, six = made(ports, place), made(tuple(map(of_ipv6, ports)), PLACE6, ())
    dynamic = {name: ("10.70.1.9 timeout 30s expires 20s",) for name, each in four.sets.items() if each.dynamic}
    run(nft, "nft --check -f -", nft_table.replacement(four, dynamic) + nft_table.replacement(six))


@settings(max_examples=25, deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(many_ports(), many_ports())
def test_nft_lists_the_same_table_after_incremental_and_full_loads(
    nft: list[str], before: tuple[ProxyPort, ...], after: tuple[ProxyPort, ...]
) -> None:
    old, new = made(before), made(after)
    change = nft_table.difference(old, new)
    assert change is not None
    text = listed(nft, nft_table.replacement(old), change)
    assert nft_table.difference(parse_table(text, new), new) == "", text


@given(many_ports(), many_ports(), st.sampled_from([ROUTES, ()]))
def test_incremental_load_equals_a_full_load_in_the_model(
    before: tuple[ProxyPort, ...], after: tuple[ProxyPort, ...], routes: tuple[NodeRoute, ...]
) -> None:
    old, new = made(before), made(after, routes=routes)
    change = nft_table.difference(old, new)
    assert change is not None
    assert apply(apply({}, nft_table.replacement(old)), change) == apply({}, nft_table.replacement(new))
    assert (change == "") == (old == new)


@given(many_ports(), many_ports())
def test_reused_rules_equal_freshly_built_rules(before: tuple[ProxyPort, ...], after: tuple[ProxyPort, ...]) -> None:
    previous = port_rules(before, PLACE, {})
    assert service_table(port_rules(after, PLACE, previous), PLACE, ROUTES) == made(after)


def test_changed_endpoint_updates_only_one_chain() -> None:
    many = tuple(
        msgspec.structs.replace(WEB, name=f"default/web-{n}/http", cluster_ip=f"10.96.1.{n}") for n in range(200)
    )
    fewer = (*many[:7], msgspec.structs.replace(many[7], backends=BACKENDS[:1]), *many[8:])
    change = nft_table.difference(made(many), made(fewer))
    assert change is not None
    assert [line.split(" comment ")[0] for line in change.splitlines()] == [
        "flush chain ip o8 s_default/web-7/http",
        "add rule ip o8 s_default/web-7/http meta l4proto tcp dnat to 10.70.1.5:8080",
    ]


def test_one_service_is_one_map_element_and_one_chain() -> None:
    text = nft_table.replacement(made((WEB,)))
    assert "10.96.0.10 . 6 . 80 : goto s_default/web/http" in text
    assert "dnat to numgen random mod 2 map { 0 : 10.70.1.5 . 8080, 1 : 10.70.2.5 . 8080 }" in text
    assert "10.70.1.5 . 10.70.1.5" in text
    assert "10.70.2.5 . 10.70.2.5" not in text, "only endpoints of this node can reach themselves here"


def test_source_ranges_restrict_load_balancer_ips_but_not_external_ips() -> None:
    port = msgspec.structs.replace(
        WEB, external_ips=("10.77.1.1",), restricted_ips=("10.77.1.2",), source_ranges=("10.77.0.0/24", "fd00::/8")
    )
    port_ = made((port,))
    assert port_.sets["svc"].elements["10.77.1.2 . 6 . 80"] == "goto f_default/web/http"
    assert port_.sets["svc"].elements["10.77.1.1 . 6 . 80"] == "goto x_default/web/http"
    assert port_.chains["f_default/web/http"].rules == ("ip saddr { 10.77.0.0/24 } goto x_default/web/http", "drop")


@pytest.mark.parametrize(
    ("harm", "why"),
    [
        ("flush chain ip o8 c_pre", "rules taken away"),
        ("insert rule ip o8 c_services accept", "a rule put between"),
        ("delete element ip o8 svc { 10.96.0.10 . tcp . 80 }", "an element taken away"),
        ("add element ip o8 noep { 10.96.0.99 . tcp . 80 }", "an element added"),
        ("add chain ip o8 theirs\nadd rule ip o8 theirs drop", "a chain added"),
        ("delete table ip o8\nadd table ip o8", "everything taken away"),
        ("add chain ip o8 hooked { type filter hook input priority 0; policy drop; }", "a hook added"),
    ],
)
def test_external_changes_are_detected_and_repaired(nft: list[str], harm: str, why: str) -> None:
    desired = made((WEB,))
    port_ = parse_table(listed(nft, nft_table.replacement(desired), harm), desired)
    repair = nft_table.difference(port_, desired)
    if repair is None:
        repair = nft_table.replacement(desired)
    assert repair, why
    text = listed(nft, nft_table.replacement(desired), harm, repair)
    assert nft_table.difference(parse_table(text, desired), desired) == ""
