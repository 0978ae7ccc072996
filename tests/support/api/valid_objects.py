"""A valid object of every kind, and helpers that derive variants of it."""

from __future__ import annotations

import copy
from typing import Any

from orchestr8.api.encoding import codec
from orchestr8.api.machinery.defaults import apply_defaults

POD_SPEC: dict[str, Any] = {
    "containers": [
        {
            "name": "web",
            "image": "web:1",
            "ports": [{"name": "http", "containerPort": 80}],
            "env": [{"name": "N", "valueFrom": {"fieldRef": {"fieldPath": "metadata.labels['app']"}}}],
            "envFrom": [{"configMapRef": {"name": "c"}}],
            "resources": {"requests": {"cpu": "100m"}, "limits": {"cpu": "1", "memory": "64Mi"}},
            "readinessProbe": {"httpGet": {"port": "http"}},
            "volumeMounts": [{"name": "tmp", "mountPath": "/tmp"}],
        }
    ],
    "initContainers": [{"name": "init", "image": "web:1"}],
    "volumes": [{"name": "tmp", "emptyDir": {"sizeLimit": "1Gi"}}],
    "tolerations": [{"key": "a", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 5}],
    "nodeSelector": {"disk": "ssd"},
}
META = {"name": "web", "namespace": "default"}
ON_A = {"key": "a", "operator": "Exists"}
RULE = {"apiGroups": [""], "resources": ["pods/log"], "verbs": ["get"]}
WEBHOOK = {
    "name": "hook.example.com",
    "admissionReviewVersions": ["v1"],
    "sideEffects": "None",
    "clientConfig": {"service": {"name": "hook", "namespace": "default"}},
    "rules": [{"apiGroups": [""], "apiVersions": ["*"], "operations": ["CREATE"], "resources": ["pods", "pods/*"]}],
    "matchConditions": [{"name": "a", "expression": "has(object.spec)"}],
}
POLICY = {
    "matchConstraints": {"resourceRules": WEBHOOK["rules"]},
    "paramKind": {"apiVersion": "v1", "kind": "ConfigMap"},
    "variables": [{"name": "most", "expression": "int(params.data.most)"}],
    "validations": [{"expression": "object.spec.replicas <= variables.most", "messageExpression": "'too many'"}],
    "auditAnnotations": [{"key": "a", "valueExpression": "string(object.spec.replicas)"}],
}
DRIVER = "driver.example.com"
DEVICES = {
    "devices": {
        "requests": [{"name": "a", "exactly": {"deviceClassName": "gpu"}}],
        "constraints": [{"requests": ["a"], "matchAttribute": "example.com/model"}],
        "config": [{"opaque": {"driver": DRIVER, "parameters": {"fast": True}}}],
    }
}
GOOD: dict[str, dict[str, Any]] = {
    "APIService": {
        "metadata": {"name": "v1.a.example"},
        "spec": {"group": "a.example", "version": "v1", "groupPriorityMinimum": 100, "versionPriority": 1},
    },
    "ValidatingAdmissionPolicy": {"metadata": {"name": "a"}, "spec": POLICY},
    "ValidatingAdmissionPolicyBinding": {
        "metadata": {"name": "a"},
        "spec": {
            "policyName": "a",
            "validationActions": ["Deny", "Audit"],
            "paramRef": {"name": "a", "parameterNotFoundAction": "Deny"},
        },
    },
    "MutatingAdmissionPolicy": {
        "metadata": {"name": "a"},
        "spec": {
            **{name: POLICY[name] for name in ("matchConstraints", "paramKind", "variables")},
            "reinvocationPolicy": "Never",
            "mutations": [
                {
                    "patchType": "ApplyConfiguration",
                    "applyConfiguration": {"expression": "Object{spec: Object.spec{replicas: variables.most}}"},
                },
                {"patchType": "JSONPatch", "jsonPatch": {"expression": "[JSONPatch{op: 'remove', path: '/spec/a'}]"}},
            ],
        },
    },
    "MutatingAdmissionPolicyBinding": {"metadata": {"name": "a"}, "spec": {"policyName": "a"}},
    "ValidatingWebhookConfiguration": {"metadata": {"name": "a"}, "webhooks": [WEBHOOK]},
    "MutatingWebhookConfiguration": {"metadata": {"name": "a"}, "webhooks": [WEBHOOK]},
    "CustomResourceDefinition": {
        "metadata": {"name": "things.example.com"},
        "spec": {
            "group": "example.com",
            "scope": "Cluster",
            "names": {"plural": "things", "kind": "Thing"},
            "versions": [{"name": "v1", "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}],
        },
    },
    "Pod": {"metadata": META, "spec": POD_SPEC},
    "PriorityClass": {"metadata": {"name": "high"}, "value": 1000, "description": "d"},
    "LimitRange": {
        "metadata": META,
        "spec": {"limits": [{"type": "Container", "min": {"cpu": "100m"}, "max": {"cpu": "1", "memory": "1Gi"}}]},
    },
    "ResourceQuota": {"metadata": META, "spec": {"hard": {"pods": "5", "requests.cpu": "2", "count/jobs.batch": "3"}}},
    "NetworkPolicy": {
        "metadata": META,
        "spec": {
            "podSelector": {"matchLabels": {"app": "web"}},
            "ingress": [
                {
                    "from": [{"podSelector": {}}, {"ipBlock": {"cidr": "10.0.0.0/8", "except": ["10.1.0.0/16"]}}],
                    "ports": [{"port": 80, "endPort": 90}, {"port": "http", "protocol": "UDP"}, {}],
                }
            ],
        },
    },
    "Binding": {"metadata": META, "target": {"name": "w1"}},
    "ComponentStatus": {"metadata": {"name": "scheduler"}},
    "NodeMetrics": {"metadata": {"name": "w1"}},
    "PodMetrics": {"metadata": META},
    "Deployment": {
        "metadata": META,
        "spec": {
            "selector": {"matchLabels": {"app": "web"}},
            "template": {"metadata": {"labels": {"app": "web"}}, "spec": POD_SPEC},
        },
    },
    "ReplicaSet": {
        "metadata": META,
        "spec": {
            "selector": {"matchExpressions": [{"key": "app", "operator": "In", "values": ["web"]}]},
            "template": {"metadata": {"labels": {"app": "web"}}, "spec": POD_SPEC},
        },
    },
    "StatefulSet": {
        "metadata": META,
        "spec": {
            "serviceName": "web",
            "selector": {"matchLabels": {"app": "web"}},
            "template": {"metadata": {"labels": {"app": "web"}}, "spec": POD_SPEC},
            "volumeClaimTemplates": [
                {
                    "metadata": {"name": "data"},
                    "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
                }
            ],
        },
    },
    "Job": {
        "metadata": {**META, "uid": "u1"},
        "spec": {
            "completionMode": "Indexed",
            "completions": 5,
            "parallelism": 2,
            "backoffLimitPerIndex": 1,
            "podFailurePolicy": {
                "rules": [
                    {"action": "FailIndex", "onExitCodes": {"operator": "In", "values": [3, 42]}},
                    {"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget"}]},
                ]
            },
            "successPolicy": {"rules": [{"succeededIndexes": "0,2-4", "succeededCount": 2}]},
            "template": {"spec": {**POD_SPEC, "restartPolicy": "Never"}},
        },
    },
    "CronJob": {
        "metadata": META,
        "spec": {
            "schedule": "*/5 3 * * mon-fri",
            "timeZone": "Europe/Berlin",
            "jobTemplate": {"spec": {"template": {"spec": {**POD_SPEC, "restartPolicy": "OnFailure"}}}},
        },
    },
    "DaemonSet": {
        "metadata": META,
        "spec": {
            "selector": {"matchLabels": {"app": "web"}},
            "template": {"metadata": {"labels": {"app": "web"}}, "spec": POD_SPEC},
        },
    },
    "PodDisruptionBudget": {
        "metadata": META,
        "spec": {"minAvailable": "50%", "selector": {"matchLabels": {"app": "web"}}},
    },
    "HorizontalPodAutoscaler": {
        "metadata": META,
        "spec": {
            "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"},
            "maxReplicas": 5,
            "metrics": [
                {
                    "type": "Resource",
                    "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 50}},
                },
                {
                    "type": "Object",
                    "object": {
                        "describedObject": {"kind": "Ingress", "name": "web"},
                        "metric": {"name": "hits"},
                        "target": {"type": "Value", "value": "1k"},
                    },
                },
            ],
            "behavior": {"scaleUp": {"policies": [{"type": "Pods", "value": 1, "periodSeconds": 60}]}},
        },
    },
    "ReplicationController": {
        "metadata": META,
        "spec": {"template": {"metadata": {"labels": {"app": "web"}}, "spec": POD_SPEC}},
    },
    "PodTemplate": {"metadata": META, "template": {"metadata": {"labels": {"app": "web"}}, "spec": POD_SPEC}},
    "RuntimeClass": {"metadata": {"name": "plain"}, "handler": "crun", "overhead": {"podFixed": {"cpu": "10m"}}},
    "ControllerRevision": {"metadata": META, "data": {"spec": {}}, "revision": 1},
    "Service": {"metadata": META, "spec": {"ports": [{"port": 80}], "selector": {"app": "web"}}},
    "Endpoints": {"metadata": META, "subsets": [{"addresses": [{"ip": "10.0.0.1"}], "ports": [{"port": 80}]}]},
    "EndpointSlice": {
        "metadata": META,
        "addressType": "IPv4",
        "endpoints": [{"addresses": ["10.0.0.1"]}],
        "ports": [{"port": 80}],
    },
    "Namespace": {"metadata": {"name": "web"}},
    "LoadedImage": {
        "metadata": {"name": "image-a1"},
        "spec": {
            "names": ["registry.lab:5000/web:1"],
            "blobs": [
                {"digest": f"sha256:{'a' * 64}", "sizeBytes": 9},
                {"digest": f"sha256:{'b' * 64}", "sizeBytes": 9},
            ],
        },
    },
    "ClusterSettings": {"metadata": {"name": "cluster"}},
    "Node": {"metadata": {"name": "n1.example"}, "spec": {"taints": [{"key": "a", "effect": "NoSchedule"}]}},
    "ConfigMap": {"metadata": META, "data": {"a.b": "c"}},
    "Secret": {"metadata": META, "data": {"a": "eA=="}},
    "Event": {"metadata": META, "involvedObject": {"namespace": "default"}},
    "PersistentVolumeClaim": {
        "metadata": META,
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
    },
    "PersistentVolume": {
        "metadata": {"name": "disk-1"},
        "spec": {
            "accessModes": ["ReadWriteOnce"],
            "capacity": {"storage": "1Gi"},
            "local": {"path": "/srv/disk"},
            "nodeAffinity": {
                "required": {"nodeSelectorTerms": [{"matchExpressions": [{"key": "a", "operator": "Exists"}]}]}
            },
        },
    },
    "Ingress": {
        "metadata": META,
        "spec": {
            "ingressClassName": "orchestr8",
            "defaultBackend": {"service": {"name": "other", "port": {"name": "http"}}},
            "rules": [
                {
                    "host": "*.example.com",
                    "http": {
                        "paths": [
                            {
                                "path": "/a",
                                "pathType": "Prefix",
                                "backend": {"service": {"name": "web", "port": {"number": 80}}},
                            },
                            {"pathType": "ImplementationSpecific", "backend": {"resource": {"kind": "B", "name": "b"}}},
                        ]
                    },
                }
            ],
            "tls": [{"hosts": ["a.example.com"], "secretName": "a-tls"}],
        },
    },
    "IngressClass": {"metadata": {"name": "orchestr8"}, "spec": {"controller": "orchestr8.io/ingress"}},
    "StorageClass": {"metadata": {"name": "fast"}, "provisioner": "orchestr8.io/local"},
    "Lease": {"metadata": META, "spec": {"leaseDurationSeconds": 40}},
    "ServiceAccount": {"metadata": META},
    "SelfSubjectAccessReview": {"spec": {"resourceAttributes": {"verb": "get"}}},
    "SubjectAccessReview": {"spec": {"user": "u", "resourceAttributes": {"verb": "get"}}},
    "LocalSubjectAccessReview": {"spec": {"user": "u", "resourceAttributes": {"verb": "get", "namespace": "x"}}},
    "Role": {"metadata": {**META, "name": "system:web.Reader"}, "rules": [RULE]},
    "ClusterRole": {
        "metadata": {"name": "system:web"},
        "aggregationRule": {"clusterRoleSelectors": [{"matchLabels": {"a": "b"}}]},
        "rules": [RULE, {"nonResourceURLs": ["/metrics"], "verbs": ["get"]}],
    },
    "RoleBinding": {
        "metadata": META,
        "roleRef": {"kind": "Role", "name": "web"},
        "subjects": [
            {"kind": "User", "name": "CN=vera, OU=people"},
            {"kind": "Group", "name": "dev"},
            {"kind": "ServiceAccount", "name": "web", "namespace": "x"},
            {"kind": "ServiceAccount", "name": "local"},
        ],
    },
    "ClusterRoleBinding": {"metadata": {"name": "web"}, "roleRef": {"kind": "ClusterRole", "name": "view"}},
    "SelfSubjectRulesReview": {"spec": {"namespace": "default"}},
    "SelfSubjectReview": {},
    "CertificateSigningRequest": {
        "metadata": {"name": "jo"},
        "spec": {"request": "eA==", "signerName": "kubernetes.io/kube-apiserver-client", "usages": ["client auth"]},
    },
    "TokenReview": {"spec": {"token": "a.b.c"}},
    "CSIDriver": {"metadata": {"name": DRIVER}, "spec": {"tokenRequests": [{"audience": "a"}]}},
    "CSINode": {
        "metadata": {"name": "w1"},
        "spec": {"drivers": [{"name": DRIVER, "nodeID": "1", "topologyKeys": ["a"]}]},
    },
    "CSIStorageCapacity": {"metadata": META, "storageClassName": "fast", "capacity": "1Gi", "nodeTopology": {}},
    "VolumeAttachment": {
        "metadata": {"name": "a"},
        "spec": {"attacher": DRIVER, "nodeName": "w1", "source": {"persistentVolumeName": "a"}},
    },
    "VolumeAttributesClass": {"metadata": {"name": "a"}, "driverName": DRIVER, "parameters": {"iops": "500"}},
    "IPAddress": {
        "metadata": {"name": "192.0.2.1"},
        "spec": {"parentRef": {"group": "example.com", "resource": "gates", "namespace": "default", "name": "a"}},
    },
    "ServiceCIDR": {"metadata": {"name": "a"}, "spec": {"cidrs": ["192.0.2.0/24"]}},
    "FlowSchema": {
        "metadata": {"name": "a"},
        "spec": {
            "priorityLevelConfiguration": {"name": "a"},
            "distinguisherMethod": {"type": "ByUser"},
            "rules": [
                {
                    "subjects": [{"kind": "User", "user": {"name": "vera"}}],
                    "resourceRules": [{**RULE, "namespaces": ["*"]}],
                    "nonResourceRules": [{"verbs": ["*"], "nonResourceURLs": ["/healthz/*"]}],
                }
            ],
        },
    },
    "PriorityLevelConfiguration": {
        "metadata": {"name": "a"},
        "spec": {"type": "Limited", "limited": {"limitResponse": {"type": "Queue", "queuing": {}}}},
    },
    "DeviceClass": {
        "metadata": {"name": "gpu"},
        "spec": {"selectors": [{"cel": {"expression": f"device.driver == '{DRIVER}'"}}]},
    },
    "ResourceClaim": {"metadata": META, "spec": DEVICES},
    "ResourceClaimTemplate": {"metadata": META, "spec": {"metadata": {"labels": {"a": "b"}}, "spec": DEVICES}},
    "ResourceSlice": {
        "metadata": {"name": "a"},
        "spec": {
            "driver": DRIVER,
            "nodeName": "w1",
            "pool": {"name": "w1", "generation": 0, "resourceSliceCount": 1},
            "devices": [{"name": "a", "attributes": {"slot": {"int": 0}}, "capacity": {"memory": {"value": "1Gi"}}}],
        },
    },
    "DeviceTaintRule": {
        "metadata": {"name": "a"},
        "spec": {"deviceSelector": {"driver": DRIVER}, "taint": {"key": "a", "effect": "NoSchedule"}},
    },
    "ClusterTrustBundle": {"metadata": {"name": "a"}, "spec": {"trustBundle": "x"}},
    "PodCertificateRequest": {
        "metadata": META,
        "spec": {
            "signerName": "example.com/mesh",
            "podName": "web",
            "podUID": "1",
            "nodeName": "w1",
            "nodeUID": "2",
            "serviceAccountName": "default",
            "serviceAccountUID": "3",
            "stubPKCS10Request": "eA==",
        },
    },
    "StorageVersionMigration": {"metadata": {"name": "a"}, "spec": {"resource": {"group": "", "resource": "secrets"}}},
}
NONE: Any = object()
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
SPREADS = "spec.topologySpreadConstraints"
TERM = {"topologyKey": "zone", "labelSelector": {"matchLabels": {"app": "web"}}}
SPREAD = TERM | {"maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}


def changed(kind: str, path: str, value: Any) -> Any:
    return apply_defaults(codec.from_builtins(kind, changed_json(kind, path, value)))


def changed_json(kind: str, path: str, value: Any) -> Any:
    """Return the valid object of a kind with the value at a path (``a.b[0].c``) replaced, or removed if NONE."""
    whole = copy.deepcopy(GOOD[kind])
    place: Any = whole
    steps = [int(step) if step.isdigit() else step for step in path.replace("]", "").replace("[", ".").split(".")]
    for step in steps[:-1]:
        place = place[step] if isinstance(step, int) else place.setdefault(step, {})
    if value is NONE:
        del place[steps[-1]]
    else:
        place[steps[-1]] = value
    return whole


def good(kind: str) -> Any:
    return apply_defaults(codec.from_builtins(kind, copy.deepcopy(GOOD[kind])))
