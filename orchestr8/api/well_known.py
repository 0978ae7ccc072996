"""Name labels, taints, annotations and types of Secrets that several parts of the program write or read.

This module loads nothing, so that the command line can use it. Source: Kubernetes, "Well-Known Labels, Annotations and
Taints".
"""

# Labels of nodes
HOSTNAME_LABEL = "kubernetes.io/hostname"
OS_LABEL = "kubernetes.io/os"
ARCHITECTURE_LABEL = "kubernetes.io/arch"
INSTANCE_TYPE_LABEL = "node.kubernetes.io/instance-type"
ZONE_LABEL = "topology.kubernetes.io/zone"
REGION_LABEL = "topology.kubernetes.io/region"

# Label of the proxies for Ingresses and Gateways. In kube-system, a pod that has it belongs to its node.
PROXY_LABEL = "orchestr8.io/ingress"

# Annotation of a node that is to be uncordoned after a reboot: the boot ID that it had before
REBOOTS_FROM = "orchestr8.io/reboots-from"

# Taints of nodes
NOT_READY_TAINT = "node.kubernetes.io/not-ready"
UNREACHABLE_TAINT = "node.kubernetes.io/unreachable"
UNSCHEDULABLE_TAINT = "node.kubernetes.io/unschedulable"
NETWORK_UNAVAILABLE_TAINT = "node.kubernetes.io/network-unavailable"
MEMORY_PRESSURE_TAINT = "node.kubernetes.io/memory-pressure"
DISK_PRESSURE_TAINT = "node.kubernetes.io/disk-pressure"
PID_PRESSURE_TAINT = "node.kubernetes.io/pid-pressure"
OUT_OF_SERVICE_TAINT = "node.kubernetes.io/out-of-service"

# Labels and annotations of other objects
POD_TEMPLATE_HASH = "pod-template-hash"
DEPLOYMENT_REVISION = "deployment.kubernetes.io/revision"
REVISION_HISTORY = "deployment.kubernetes.io/revision-history"
DESIRED_REPLICAS = "deployment.kubernetes.io/desired-replicas"
MAX_REPLICAS = "deployment.kubernetes.io/max-replicas"
# Annotations that pass neither from a Deployment to its ReplicaSet, nor back in a rollback
NOT_OF_A_REVISION = frozenset(
    {
        "kubectl.kubernetes.io/last-applied-configuration",
        "deprecated.deployment.rollback.to",
        DEPLOYMENT_REVISION,
        REVISION_HISTORY,
        DESIRED_REPLICAS,
        MAX_REPLICAS,
    }
)
CHANGE_CAUSE = "kubernetes.io/change-cause"
DEFAULT_CONTAINER = "kubectl.kubernetes.io/default-container"
DNS_ALIASES = "orchestr8.io/dns-aliases"  # of a Service: more names in its namespace, separated by commas
FILL_FROM_IMAGE = "orchestr8.io/fill-from-image"  # of a pod: names of its volumes, separated by commas

# Types of Secrets
TLS_SECRET = "kubernetes.io/tls"
BASIC_AUTH_SECRET = "kubernetes.io/basic-auth"
DOCKER_CFG_SECRET = "kubernetes.io/dockercfg"
DOCKER_CONFIG_JSON_SECRET = "kubernetes.io/dockerconfigjson"
SERVICE_ACCOUNT_TOKEN_SECRET = "kubernetes.io/service-account-token"
BOOTSTRAP_TOKEN_SECRET = "bootstrap.kubernetes.io/token"
