"""Realistic manifests, each with a sequence of updates to apply after it is created."""

from __future__ import annotations

from typing import Any, NamedTuple

from tests.kubernetes.comparison import MERGE
from tests.support.api.valid_objects import GOOD
from tests.support.apiserver.certificates import APPROVED, asks


class Change(NamedTuple):
    patch: Any
    subresource: str = ""
    content_type: str = MERGE


class Manifest(NamedTuple):
    kind: str
    body: dict[str, Any]
    changes: tuple[Change, ...] = ()


def good(kind: str, *changes: Change, **fields: Any) -> Manifest:
    """Return the valid object of a kind with some top-level fields replaced."""
    return Manifest(kind, {**GOOD[kind], "metadata": {}, **fields}, changes)


def with_spec(kind: str, *changes: Change, metadata: Any = None, **fields: Any) -> Manifest:
    return good(kind, *changes, metadata=metadata or {}, spec={**GOOD[kind]["spec"], **fields})


def container(**fields: Any) -> dict[str, Any]:
    return {"name": "main", "image": "web:1", **fields}


def pod(*changes: Change, metadata: Any = None, main: Any = None, **fields: Any) -> Manifest:
    return good("Pod", *changes, metadata=metadata or {}, spec={"containers": [container(**main or {})], **fields})


def template(annotations: Any = None, main: Any = None, **fields: Any) -> dict[str, Any]:
    spec = {"containers": [container(**main or {})], **fields}
    return {"metadata": {"labels": {"app": "web"}, "annotations": annotations}, "spec": spec}


def spec(**fields: Any) -> Change:
    return Change({"spec": fields})


def status(**fields: Any) -> Change:
    return Change({"status": fields}, "status")


def json_patch(*operations: Any) -> Change:
    return Change(list(operations), content_type="application/json-patch+json")


def annotated(key: str, value: str) -> dict[str, Any]:
    return {"annotations": {key: value}}


def pair(name: str) -> dict[str, str]:
    return {"key": name, "operator": "Exists"}


NOON = "2026-01-01T12:00:00Z"
TRUE = {"type": "Odd", "status": "True"}
CPU = {"resourceFieldRef": {"containerName": "main", "resource": "limits.cpu"}}
FILES = {"items": [{"path": "name", "fieldRef": {"fieldPath": "metadata.name"}}, {"path": "cpu", **CPU}]}
GATED = {"schedulingGates": [{"name": "a"}]}
NODE_TERMS = {"nodeSelectorTerms": [{"matchExpressions": [pair("a")]}]}
NODE_AFFINITY = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": NODE_TERMS}}
CLAIM = GOOD["PersistentVolumeClaim"]["spec"]
JOB = {"template": template(restartPolicy="Never")}
TARGET = {"type": "Utilization", "averageUtilization": 50}
APP_ARMOR = "container.apparmor.security.beta.kubernetes.io"
PROFILES = {"a": "unconfined", "b": "runtime/default", "c": "localhost/mine"}
PORT_80 = {"ports": [{"containerPort": 80}]}

MANIFESTS: dict[str, Manifest] = {
    "sys-admin": pod(
        main={"securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"add": ["SYS_ADMIN"]}}}
    ),
    "slips": pod(
        nodeSelector={"beta.kubernetes.io/os": "linux"},
        main={
            "env": [{"name": "MODE", "value": "a"}, {"name": "MODE", "value": "b"}],
            "ports": [{"containerPort": 80}, {"containerPort": 80}],
            "resources": {"limits": {"memory": "512m"}},
        },
    ),
    "overlapping-ports": pod(
        main={
            "ports": [
                {"containerPort": 80, "name": "a"},
                {"containerPort": 80, "hostPort": 8080},
                {"containerPort": 80, "hostPort": 8080, "hostIP": "127.0.0.1"},
            ]
        },
    ),
    "port-name-twice": pod(
        containers=[container(name=n, ports=[{"name": "a", "containerPort": p}]) for n, p in (("a", 1), ("b", 2))]
    ),
    "empty-pull-secret": with_spec("Deployment", template=template(imagePullSecrets=[{"name": ""}, {}])),
    "on-the-host": pod(hostNetwork=True, main=PORT_80),
    "template-on-the-host": with_spec("DaemonSet", template=template(hostNetwork=True, main=PORT_80)),
    "own-fields": pod(
        main={"env": [{"name": "A", "valueFrom": CPU}]},
        volumes=[
            {"name": "a", "downwardAPI": FILES},
            {"name": "b", "projected": {"sources": [{"downwardAPI": FILES}]}},
        ],
    ),
    "volumes": pod(
        volumes=[
            {"name": "a"},
            {"name": "b", "hostPath": {"path": "/srv"}},
            {"name": "c", "configMap": {"name": "c"}},
            {"name": "d", "secret": {"secretName": "d"}},
            {"name": "e", "ephemeral": {"volumeClaimTemplate": {"spec": CLAIM}}},
            {"name": "f", "nfs": {"server": "a", "path": "/"}},
            {"name": "g", "projected": {"sources": [{"serviceAccountToken": {"path": "t"}}]}},
            {"name": "h", "projected": {}},
        ]
    ),
    "tolerates-all": pod(tolerations=[{"operator": "Exists"}]),
    "tolerates-one": pod(tolerations=[pair("node.kubernetes.io/unreachable")]),
    "old-account-field": with_spec("Deployment", template=template(serviceAccount="app")),
    "old-annotations": with_spec(
        "Deployment",
        template=template(
            {
                "scheduler.alpha.kubernetes.io/critical-pod": "",
                "seccomp.security.alpha.kubernetes.io/pod": "runtime/default",
                "container.seccomp.security.alpha.kubernetes.io/main": "runtime/default",
                "container.apparmor.security.beta.kubernetes.io/main": "runtime/default",
                "security.alpha.kubernetes.io/sysctls": "a=b",
            }
        ),
    ),
    "negative-grace": with_spec("Deployment", template=template(terminationGracePeriodSeconds=-1)),
    "image-with-spaces": with_spec("Deployment", template=template(main={"image": " web:1 "})),
    "host-ports-of-init": pod(
        initContainers=[container(name="init", ports=[{"containerPort": 80, "hostPort": 8080}])],
        main={"ports": [{"containerPort": 80, "hostPort": 8080}]},
    ),
    "pod-changes": pod(
        spec(containers=[container(image="web:2")]),
        spec(activeDeadlineSeconds=50),
        spec(activeDeadlineSeconds=60),
        spec(hostname="a"),
        status(conditions=[TRUE], containerStatuses=[{"name": "main", "state": {"waiting": {}}}]),
        automountServiceAccountToken=False,
    ),
    "gated-pod": pod(
        spec(nodeSelector={"a": "b"}),
        spec(affinity=NODE_AFFINITY),
        spec(nodeSelector={"a": "c"}),
        spec(schedulingGates=None),
        **GATED,
    ),
    "with.dots": good("Deployment"),
    "deployment-changes": good(
        "Deployment",
        Change({"metadata": annotated("a", "b")}),
        spec(strategy={"type": "Recreate"}),
        spec(strategy={"type": "Recreate", "rollingUpdate": None}),
        spec(selector={"matchLabels": {"b": "c"}}),
        Change({"spec": {"replicas": 3}}, "scale"),
        status(conditions=[{}]),
    ),
    "stateful-changes": good("StatefulSet", spec(replicas=2), spec(serviceName="other"), status(replicas=1)),
    "job-changes": good(
        "Job", spec(parallelism=3), spec(backoffLimit=1), spec(suspend=True), spec(ttlSecondsAfterFinished=1), spec=JOB
    ),
    "job.with.dots": good("Job", spec=JOB),
    "macro-schedule": with_spec(
        "CronJob",
        spec(schedule="@every 2m"),
        spec(schedule="? * * * ?"),
        spec(schedule="0 0 30 2 *"),
        schedule="@daily",
    ),
    "affinity-ends": with_spec("Service", spec(sessionAffinity="None"), sessionAffinity="ClientIP"),
    "affinity-left-over": with_spec(
        "Service", sessionAffinity="None", sessionAffinityConfig={"clientIP": {"timeoutSeconds": 5}}
    ),
    "service-types": good(
        "Service",
        spec(type="NodePort"),
        spec(type="LoadBalancer", externalTrafficPolicy="Local"),
        status(loadBalancer={"ingress": [{"ip": "203.0.113.1"}]}),
        spec(type="ClusterIP"),
        spec(type="ExternalName", externalName="example.com."),
        spec(type="ClusterIP", externalName=None),
    ),
    "headless": with_spec("Service", clusterIP="None", sessionAffinity="ClientIP", loadBalancerIP="203.0.113.1"),
    "headless-without-ports": good("Service", spec={"clusterIP": "None"}),
    "old-topology-hints": with_spec(
        "Service", metadata=annotated("service.kubernetes.io/topology-aware-hints", "auto")
    ),
    "old-class": with_spec(
        "PersistentVolumeClaim", metadata=annotated("volume.beta.kubernetes.io/storage-class", "shared")
    ),
    "claim-changes": good(
        "PersistentVolumeClaim", spec(storageClassName="a"), spec(volumeName="a"), spec(volumeName="b")
    ),
    "old-ingress-class": with_spec(
        "Ingress", metadata=annotated("kubernetes.io/ingress.class", "nginx"), ingressClassName=None
    ),
    "wrapped-secret": good("Secret", data={"a": "ZWluIGdhbnog\nbm9ybWFs\r\n", "b": None}, stringData={"c": "d"}),
    "no-value": good(
        "ConfigMap",
        json_patch({"op": "add", "path": "/data/x"}),
        json_patch({"op": "replace", "path": "/data/x"}),
        json_patch({"op": "remove", "path": "/data/none"}),
    ),
    "missing-member": good(
        "ConfigMap",
        json_patch({"op": "test", "path": "/data/x", "value": None}),
        json_patch({"op": "test", "path": "/data/x", "value": "1"}),
        json_patch({"op": "replace", "path": "/metadata/annotations", "value": {"a": "b"}}),
        json_patch({"op": "replace", "path": "/binaryData/x", "value": "YQ=="}),
        json_patch({"op": "copy", "from": "/data/none", "path": "/data/y"}),
        json_patch({"op": "move", "from": "/data/none", "path": "/data/z"}),
    ),
    "whole-seconds": good(
        "Lease", spec(renewTime="2026-01-01T12:00:01.000000Z"), spec={"acquireTime": "2026-01-01T12:00:00.000000Z"}
    ),
    "copied": good(
        "ConfigMap", metadata={"uid": "a", "resourceVersion": "0", "creationTimestamp": NOON, "selfLink": "/a"}
    ),
    "finalizer": good("ConfigMap", metadata={"finalizers": ["example.com/a"]}),
    "quota-of-a-class": good(
        "ResourceQuota",
        spec={
            "hard": {"pods": "1", "requests.example.com/gpu": "1"},
            "scopeSelector": {"matchExpressions": [{"scopeName": "PriorityClass", "operator": "In", "values": ["a"]}]},
        },
    ),
    "autoscaler-changes": with_spec(
        "HorizontalPodAutoscaler",
        status(desiredReplicas=1),
        spec(metrics=[{"type": "Pods", "pods": {"metric": {"name": "a"}, "target": {**TARGET, "averageValue": "1"}}}]),
        spec(metrics=[{"type": "Resource", "resource": {"name": "cpu", "target": TARGET}, "pods": None}]),
        behavior=None,
    ),
    "node-changes": good("Node", spec(unschedulable=True), status(conditions=[TRUE], capacity={"example.com/a": "1"})),
    "budget-changes": good("PodDisruptionBudget", spec(minAvailable=None, maxUnavailable=0), status(expectedPods=1)),
    "other-conditions": good(
        "CertificateSigningRequest",
        Change({"metadata": annotated("a", "b"), "status": {"conditions": [TRUE]}}, "approval"),
        Change({"status": {"conditions": [{**TRUE, "status": "False"}, APPROVED]}}, "approval"),
        Change({"status": {"conditions": [APPROVED, {**APPROVED, "type": "Denied"}]}}, "approval"),
        Change({"status": {"conditions": [APPROVED, TRUE, TRUE]}}, "approval"),
        status(conditions=[APPROVED, {**TRUE, "type": "Signing", "lastUpdateTime": NOON, "lastTransitionTime": NOON}]),
        Change({"status": {"conditions": [APPROVED]}}, "approval"),
        spec=asks(signer="example.com/signer")["spec"],
    ),
    "old-drivers": pod(
        volumes=[
            {"name": "a", "iscsi": {"targetPortal": "a", "iqn": "iqn.2001-04.a:b", "lun": 0}},
            {"name": "b", "cephfs": {"monitors": ["a"]}},
            {"name": "c", "storageos": {"volumeName": "a"}},
        ]
    ),
    "profiles-by-annotation": pod(
        metadata={"annotations": {f"{APP_ARMOR}/{name}": text for name, text in PROFILES.items()}},
        containers=[container(name=name) for name in PROFILES],
    ),
    "no-certificate": good("Secret", type="kubernetes.io/tls", data={"tls.crt": "", "tls.key": ""}, stringData=None),
    "rolling-by-name": with_spec("StatefulSet", updateStrategy={"type": "RollingUpdate"}),
    "unsafe-sysctl": pod(securityContext={"sysctls": [{"name": "net.core.somaxconn", "value": "1024"}]}),
    "odd-medium": pod(volumes=[{"name": "a", "emptyDir": {"medium": "memory"}}]),
    "empty-projection": pod(volumes=[{"name": "a", "projected": {"sources": [{}]}}]),
    "two-words-for-dns": pod(dnsConfig={"options": [{"name": "ndots: 2"}]}),
    "every-few-seconds": with_spec("CronJob", spec(schedule="@every 90s"), schedule="@every 10s"),
    "external-address": with_spec("Service", externalIPs=["192.0.2.1"]),
    "raw-claim": with_spec("PersistentVolumeClaim", volumeMode="Block"),
    "cloned-claim": with_spec("PersistentVolumeClaim", dataSource={"kind": "PersistentVolumeClaim", "name": "a"}),
    "filled-claim": with_spec("PersistentVolumeClaim", dataSourceRef={"apiGroup": "a.b", "kind": "A", "name": "a"}),
    "policy-changes": good("NetworkPolicy", spec(egress=[{}])),
}
