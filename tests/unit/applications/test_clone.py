"""The objects of a namespace's copy."""

from __future__ import annotations

import base64
import json

import pytest
from msgspec.structs import replace

from orchestr8.api.application import WorkerSpec
from orchestr8.applications.clone import SKIP, CloneOptions, build_policy, copy_namespace, plan_clone
from orchestr8.applications.edited_objects import follower_object
from orchestr8.applications.followers import is_up_to_date
from orchestr8.applications.hosts import HostChange, ingress_hosts, redirected_hosts, updated_ingress
from orchestr8.applications.objects import DeployOptions, application_objects, https_ingress
from orchestr8.errors import BadRequest

OPTIONS = CloneOptions(source="shop", copy="test", host="test.org", own_classes=frozenset({"disk", "local"}))
NO_BACKUPS = {"orchestr8.io/backup": "false"}


def obj(kind, metadata=None, **fields):
    return {
        "apiVersion": "v1",
        "kind": kind,
        "metadata": {"name": "a", "namespace": "shop", **(metadata or {})},
    } | fields


def workload(**pod):
    return {"template": {"spec": {"containers": [{"name": "a"}], **pod}}}


def copied(document):
    return next(iter(plan_clone([document], OPTIONS).objects), None)


@pytest.mark.parametrize(
    ("pod", "named"),
    [
        ({"hostNetwork": True}, "hostNetwork"),
        ({"volumes": [{"name": "v", "hostPath": {"path": "/srv"}}]}, "hostPath"),
        ({"volumes": [{"name": "v", "nfs": {"server": "nas", "path": "/shop"}}]}, "nfs"),
        ({"volumes": [{"name": "v", "csi": {"driver": "s3"}}]}, "csi"),
        ({"initContainers": [{"name": "b", "securityContext": {"privileged": True}}]}, "privileged"),
    ],
)
def test_pod_that_could_reach_production_is_refused_unless_it_is_left_out(pod, named):
    spec = {"jobTemplate": {"spec": workload(**pod)}}
    with pytest.raises(BadRequest, match=f"cronjob/a cannot be copied safely.*{named}.*{SKIP}=true"):
        copied(obj("CronJob", spec=spec))
    assert copied(obj("CronJob", {"annotations": {SKIP: "true"}}, spec=spec)) is None


def test_nothing_runs_again_and_no_pod_displaces_production():
    assert copied(obj("CronJob", spec={"jobTemplate": {"spec": workload()}}))["spec"]["suspend"]
    assert copied(obj("Pod", spec={"restartPolicy": "OnFailure", "containers": []})) is None
    containers = [{"name": "a", "ports": [{"containerPort": 80, "hostPort": 80}]}]
    spec = copied(obj("Deployment", spec=workload(containers=containers, priorityClassName="high")))["spec"]
    assert spec == workload(containers=[{"name": "a", "ports": [{"containerPort": 80}]}])


@pytest.mark.parametrize(("original", "expected"), [("disk", "disk"), ("nas", "local"), ("", "local")])
def test_claims_and_their_templates_get_new_local_volumes_without_backups(original, expected):
    spec = {"storageClassName": original, "accessModes": ["ReadWriteOnce"], "volumeName": "live", "selector": {}}
    claim = obj("PersistentVolumeClaim", {"annotations": {"orchestr8.io/undelete": "live"}}, spec=spec)
    (template,) = copied(obj("StatefulSet", spec=workload() | {"volumeClaimTemplates": [claim]}))["spec"][
        "volumeClaimTemplates"
    ]
    for each in (copied(claim), template):
        assert each["spec"] == {"storageClassName": expected, "accessModes": ["ReadWriteOnce"]}
        assert each["metadata"]["annotations"] == NO_BACKUPS | {"orchestr8.io/clone-of": "shop"}


@pytest.mark.parametrize(("is_own", "expected"), [(True, None), (False, "local")])
def test_claim_without_a_class_keeps_the_default_only_if_that_is_on_a_nodes_disk(is_own, expected):
    options = replace(OPTIONS, is_default_class_own=is_own)
    (claim,) = plan_clone([obj("PersistentVolumeClaim", spec={})], options).objects
    assert claim["spec"].get("storageClassName") == expected


@pytest.mark.parametrize(("owner", "is_copied"), [("StatefulSet", True), ("PersistentVolumeClaim", False)])
def test_only_temporary_claims_are_left_out(owner, is_copied):
    reference = {"apiVersion": "v1", "kind": owner, "controller": True}
    claim = obj("PersistentVolumeClaim", {"ownerReferences": [reference]}, spec={})
    assert (copied(claim) is not None) == is_copied


def test_services_take_no_address_of_production():
    spec = {
        "type": "LoadBalancer",
        "clusterIP": "10.96.0.9",
        "loadBalancerIP": "192.0.2.1",
        "externalIPs": ["192.0.2.2"],
    }
    marks = {"annotations": {"orchestr8.io/load-balancer-ips": "192.0.2.1", "orchestr8.io/source": "shop/shop"}}
    service = copied(obj("Service", marks, spec=spec | {"ports": [{"port": 80, "nodePort": 30080}]}))
    assert service["spec"] == {"type": "ClusterIP", "ports": [{"port": 80}]} and not service["metadata"]["annotations"]
    assert copied(obj("Service", spec={"type": "ExternalName", "externalName": "db.shop.svc"})) is None


def test_policies_lose_their_egress_rules_except_for_the_builds_of_previews():
    rules = [{"to": [{"ipBlock": {"cidr": "192.0.2.0/24"}}]}]
    policy = obj("NetworkPolicy", spec={"podSelector": {}, "policyTypes": ["Ingress", "Egress"], "egress": rules})
    assert copied(policy)["spec"] == {"podSelector": {}, "policyTypes": ["Ingress"]}
    assert build_policy([policy], ["10.70.0.0/16"])["spec"]["egress"] == rules
    (rule,) = build_policy([], ["10.70.0.0/16", "fd00:70::/48"])["spec"]["egress"]
    assert rule["to"][0] == {"ipBlock": {"cidr": "0.0.0.0/0", "except": ["10.70.0.0/16"]}}
    assert rule["to"][1] == {"ipBlock": {"cidr": "::/0", "except": ["fd00:70::/48"]}}


def test_bindings_name_only_the_accounts_of_the_copy():
    others = [{"kind": "User", "name": "ann"}, {"kind": "ServiceAccount", "name": "ci", "namespace": "tools"}]
    own = {"kind": "ServiceAccount", "name": "app", "namespace": "shop"}
    assert copied(obj("RoleBinding", subjects=[own, *others]))["subjects"] == [own | {"namespace": "test"}]
    assert copied(obj("RoleBinding", subjects=others)) is None


def test_namespace_has_none_of_the_labels_that_grant_access():
    labels = copy_namespace(OPTIONS, {"tier": "production"})["metadata"]["labels"]
    assert labels == {"pod-security.kubernetes.io/enforce": "baseline"}


def test_every_host_name_is_replaced():
    hosts = {"shop.org": "test.org", "api.shop.org": "api.test.org", "other.example": "other-example.test.org"}
    ingresses = [https_ingress(f"a{index}", "shop", host, 80, {}) for index, host in enumerate(hosts)]
    ingresses[0]["spec"] |= {"defaultBackend": {}, "rules": [*ingresses[0]["spec"]["rules"], {"http": {}}]}
    plan = plan_clone(ingresses, OPTIONS)
    assert plan.hosts == hosts and "defaultBackend" not in plan.objects[0]["spec"]
    assert [rule["host"] for each in plan.objects for rule in each["spec"]["rules"]] == list(hosts.values())
    assert [each["spec"]["tls"][0]["hosts"] for each in plan.objects] == [[host] for host in hosts.values()]
    assert not plan_clone(ingresses, CloneOptions(source="shop", copy="test")).objects
    with pytest.raises(BadRequest, match=r"already serves api\.shop\.org"):
        plan_clone(ingresses, CloneOptions(source="shop", copy="test", host="api.shop.org"))


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        ("https://shop.org/a?next=https://SHOP.org:8443", "https://test.org/a?next=https://test.org:8443"),
        ("shop.org,www.shop.org localhost", "test.org,www.test.org localhost"),
        *((each, each) for each in ("ann@shop.org", "cdn.shop.org", "myshop.org", "shop.org.uk", "shop")),
    ],
)
def test_variables_and_probes_get_the_host_names_of_the_copy(value, expected):
    def secret(name, text):
        return obj("Secret", {"name": name}, data={"SECRET": base64.b64encode(b"\xff " + text.encode()).decode()})

    def objects(text, host):
        container = {
            "name": "a",
            "env": [
                {"name": "PLAIN", "value": text},
                {"name": "KEY", "valueFrom": {"configMapKeyRef": {"name": "a", "key": "KEY"}}},
            ],
            "envFrom": [{"secretRef": {"name": "variables"}}],
            "readinessProbe": {"httpGet": {"httpHeaders": [{"name": "Host", "value": host}]}},
        }
        configuration = obj("ConfigMap", data={"KEY": text, "file": value})
        deployment = obj("Deployment", spec=workload(containers=[container]))
        return [secret("variables", text), secret("file", value), configuration, deployment]

    def contents(documents):
        return {json.dumps(each.get("data") or each["spec"]) for each in documents if each["kind"] != "Ingress"}

    hosts = ("shop.org", "www.shop.org", "shop")
    sites = [https_ingress(f"site{index}", "shop", host, 80, {}) for index, host in enumerate(hosts)]
    plan = plan_clone([*objects(value, "shop.org"), *sites], replace(OPTIONS, main_host="shop.org"))
    assert contents(plan.objects) == contents(objects(expected, "test.org"))
    assert plan.variables == ([] if value == expected else ["KEY", "PLAIN", "SECRET"])


def test_redirect_stays_within_the_copy():
    new = https_ingress("a", "shop", "www.shop.org", 80, {})
    ingress = copied(updated_ingress(new, None, HostChange("www.shop.org", redirected=("shop.org",))))
    assert (ingress_hosts(ingress), redirected_hosts(ingress)) == (
        ["test.org", "shop-org.test.org"],
        ["shop-org.test.org"],
    )


def mounting(path, *read_only):
    """Return a Deployment with a container for each of these settings of ``readOnly``."""
    containers = [
        {"name": f"c{index}", "volumeMounts": [{"name": "v", "mountPath": "/m", "readOnly": each}]}
        for index, each in enumerate(read_only)
    ]
    volumes = [{"name": "v", "hostPath": {"path": path}}]
    return obj("Deployment", spec=workload(containers=containers[:1], initContainers=containers[1:], volumes=volumes))


@pytest.mark.parametrize("path", ["/etc/localtime", "/etc/timezone", "/usr/share/zoneinfo/UTC", "/etc/ssl/certs/"])
def test_copy_runs_without_read_only_system_files(path):
    plan = plan_clone([mounting(path, True, True)], OPTIONS)
    pod = plan.objects[0]["spec"]["template"]["spec"]
    assert (pod["volumes"], pod["containers"][0]["volumeMounts"], pod["initContainers"][0]["volumeMounts"]) == (
        [],
        [],
        [],
    )
    assert plan.notes == [f"deployment/a runs without the node's {path} in the copy"]


@pytest.mark.parametrize(
    ("path", "read_only"),
    [
        *((each, [True]) for each in ("/run/podman/podman.sock", "/srv/blog", "/", "/etc", "/etc/ssl/private")),
        *((each, [True]) for each in ("/etc/localtime.d", "/etc/ssl/certs/../private")),
        ("/etc/localtime", [False]),
        ("/etc/localtime", [True, False]),
    ],
)
def test_every_other_mount_of_the_node_is_refused(path, read_only):
    with pytest.raises(BadRequest, match="cannot be copied safely: it uses hostPath"):
        copied(mounting(path, *read_only))


def test_each_application_gets_its_own_host_name_and_url():
    def variables(objects, options):
        plan = plan_clone(objects, options)
        pods = {each["metadata"]["name"]: each["spec"] for each in plan.objects if each["kind"] == "Deployment"}
        found = {name: each["template"]["spec"]["containers"][0].get("env", ()) for name, each in pods.items()}
        return plan.objects, {name: [(each["name"], each["value"]) for each in env] for name, env in found.items()}

    def both(host, url):
        return [("ORCHESTR8_COPY_HOST", host), ("ORCHESTR8_COPY_URL", url)]

    sites = {"shop": "shop.org", "blog": "blog.shop.org", "api": ""}
    objects = [
        each
        for name, host in sites.items()
        for each in application_objects(DeployOptions(name=name, image="a", port=80, host=host))
    ]
    objects.append(follower_object(WorkerSpec("mail", ("send",)), objects[0], None))
    first, found = variables(objects, OPTIONS)
    assert found == {
        "shop": both("test.org", "https://test.org"),
        "mail": both("test.org", "https://test.org"),
        "blog": both("blog.test.org", "https://blog.test.org"),
        "api": both("api.test.svc", "http://api.test.svc:80"),
    }
    by_name = {each["metadata"]["name"]: each for each in first if each["kind"] == "Deployment"}
    assert is_up_to_date(by_name["mail"], by_name["shop"])
    _, found = variables(first, CloneOptions(source="test", copy="second"))
    assert found["shop"] == found["mail"] == both("shop.second.svc", "http://shop.second.svc:80")
