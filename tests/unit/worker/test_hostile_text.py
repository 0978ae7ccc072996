"""Tests that text in an object cannot inject lines into rulesets, resolv.conf, hosts or configuration files.

The API rejects such objects, but a node must not trust what is stored. Each field is tested separately.
"""

import tomllib

import pytest

from orchestr8.api.encoding import codec
from orchestr8.api.network import allowed_traffic
from orchestr8.api.network.reservations import HostReservations
from orchestr8.worker.agent.images.registries import trust
from orchestr8.worker.agent.pods.sandbox_spec import ClusterDns, hosts_file, resolv_conf
from orchestr8.worker.network import nft_table
from orchestr8.worker.network.overlay.desired import node_routes
from orchestr8.worker.network.policy import ruleset as policy_rules
from orchestr8.worker.network.services import ports, ruleset
from orchestr8.worker.network.services.endpoints import LocalNode
from orchestr8.worker.runtime.registry_files import RegistryFiles

MARK = "flush ruleset"
TEXTS = (
    f"x\n{MARK}\n",
    f"fd00::1%\n{MARK}\n",
    f"fd00::%;{MARK}/64",
    f'10.0.0.1"; {MARK}; "',
    f"10.0.0.1 }}\r{MARK}",
)

META = {"name": "web", "namespace": "default", "uid": "u1", "labels": {"app": "web"}}
POD = {
    "metadata": META,
    "spec": {
        "nodeName": "w1",
        "hostname": "a",
        "subdomain": "b",
        "dnsPolicy": "ClusterFirst",
        "dnsConfig": {
            "nameservers": ["10.0.0.2"],
            "searches": ["corp.example"],
            "options": [{"name": "ndots", "value": "2"}],
        },
        "hostAliases": [{"ip": "10.0.0.3", "hostnames": ["db"]}],
        "containers": [
            {
                "name": "main",
                "ports": [
                    {"name": "http", "containerPort": 80, "hostPort": 80, "hostIP": "10.0.0.4", "protocol": "TCP"}
                ],
            }
        ],
    },
    "status": {"phase": "Running", "podIP": "10.70.1.5", "podIPs": [{"ip": "10.70.1.5"}]},
}
SERVICE = {
    "metadata": META,
    "spec": {
        "type": "LoadBalancer",
        "clusterIP": "fd96::10",
        "clusterIPs": ["fd96::10", "10.96.0.10"],
        "ipFamilies": ["IPv6", "IPv4"],
        "externalIPs": ["10.0.0.5"],
        "loadBalancerIP": "10.0.0.6",
        "loadBalancerSourceRanges": ["10.0.0.0/24"],
        "sessionAffinity": "ClientIP",
        "ports": [{"name": "http", "port": 80, "nodePort": 30080, "protocol": "TCP", "targetPort": "http"}],
    },
    "status": {"loadBalancer": {"ingress": [{"ip": "10.0.0.6", "hostname": "h", "ipMode": "VIP"}]}},
}


def endpoint_slice(version, address):
    return {
        "metadata": {**META, "name": f"web-{version}", "labels": {"kubernetes.io/service-name": "web"}},
        "addressType": version,
        "endpoints": [{"addresses": [address], "nodeName": "w1", "zone": "a", "hostname": "h"}],
        "ports": [{"name": "http", "port": 8080, "protocol": "TCP"}],
    }


POLICY = {
    "metadata": META,
    "spec": {
        "podSelector": {"matchLabels": {"app": "web"}},
        "policyTypes": ["Ingress", "Egress"],
        "ingress": [
            {
                "from": [{"ipBlock": {"cidr": "fd00::/64", "except": ["fd00::/80"]}}],
                "ports": [{"port": "http", "protocol": "TCP"}],
            }
        ],
        "egress": [{"to": [{"podSelector": {"matchLabels": {"a": "b"}}}], "ports": [{"port": 53, "protocol": "UDP"}]}],
    },
}
NODE = {
    "metadata": {"name": "w2"},
    "spec": {"podCIDR": "10.70.2.0/24", "podCIDRs": ["10.70.2.0/24", "fd70::/64"]},
    "status": {"addresses": [{"type": "InternalIP", "address": "fd77::2"}]},
}
OBJECTS = {
    "Pod": [POD],
    "Service": [SERVICE],
    "EndpointSlice": [endpoint_slice("IPv4", "10.70.1.5"), endpoint_slice("IPv6", "fd70::5")],
    "NetworkPolicy": [POLICY],
    "Node": [NODE],
}


def leaves(value, path=()):
    """Yield the path of every string in ``value``."""
    if isinstance(value, str):
        yield path
    for key, item in value.items() if isinstance(value, dict) else enumerate(value) if isinstance(value, list) else ():
        yield from leaves(item, (*path, key))


def with_text(value, path, text):
    if not path:
        return text
    changed = dict(value) if isinstance(value, dict) else list(value)
    changed[path[0]] = with_text(value[path[0]], path[1:], text)
    return changed


def written(documents):
    """Yield every file and ruleset that a node generates from these objects."""
    objects = {kind: [codec.from_builtins(kind, each) for each in of_kind] for kind, of_kind in documents.items()}
    (pod,) = objects["Pod"]
    yield hosts_file(pod, ("10.70.1.5",), "127.0.0.1 localhost\n").decode()
    yield resolv_conf(pod, "nameserver 10.0.0.1\n", ClusterDns("10.96.0.10")).decode()
    kept = HostReservations(external_ranges=("0.0.0.0/0", "::/0"))
    of_pods = ports.host_ports([pod], {"u1": ("10.70.1.5",)}, kept)
    here = ports.ProxyState(LocalNode(node_name="w1", zone="a", reserved=kept))
    service_ports = ports.translate(objects["Service"], objects["EndpointSlice"], here, of_pods).ports
    routes = node_routes(objects["Node"], "w1")
    for place in (
        ruleset.LocalAddresses(node_ip="10.77.0.1", pod_cidr=""),
        ruleset.LocalAddresses(node_ip="fd77::1", pod_cidr=""),
    ):
        yield nft_table.replacement(ruleset.service_table(ruleset.port_rules(service_ports, place, {}), place, routes))
    yield nft_table.replacement(
        policy_rules.policy_table(allowed_traffic.resolve_policies([pod], objects["NetworkPolicy"], ()))
    )


def test_valid_objects_are_written():
    hosts, resolv, v4, v6, policy = written(OBJECTS)
    assert "10.0.0.3\tdb" in hosts and "search default.svc.cluster.local svc.cluster.local cluster.local corp" in resolv
    assert all(text in v4 for text in ("10.96.0.10", "10.0.0.5", "10.70.1.5", "10.0.0.0/24"))
    assert "fd96::10" in v6 and "fd70::5" in v6 and "fd00::" in policy


@pytest.mark.slow
@pytest.mark.parametrize("kind", OBJECTS)
def test_no_field_can_inject_a_line(kind):
    tried = 0
    for number, document in enumerate(OBJECTS[kind]):
        for path in leaves(document):
            for text in TEXTS:
                changed = with_text(OBJECTS, (kind, number, *path), text)
                for made in written(changed):
                    assert MARK not in made, (path, text, made)
                tried += 1
    assert tried > 20


def test_registry_names_are_escaped_in_podmans_configuration(tmp_path):
    settings = codec.from_builtins(
        "ClusterSettings",
        {
            "metadata": {"name": "cluster"},
            "spec": {"registries": [{"prefix": text, "insecure": True} for text in TEXTS]},
        },
    )
    RegistryFiles(tmp_path).set(trust(settings.spec.registries))
    (file,) = tmp_path.glob("registries.conf.d/*")
    assert {each["location"] for each in tomllib.loads(file.read_text())["registry"]} == set(TEXTS)
