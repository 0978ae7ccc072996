"""Well-known labels, taints, annotations and Secret types that several components use.

This module has no imports, so the CLI can use it cheaply. Source: Kubernetes, "Well-Known Labels, Annotations and
Taints".
"""

# The API group of orchestr8's own built-in kinds
GROUP = "orchestr8.io"

# Node labels
HOSTNAME_LABEL = "kubernetes.io/hostname"
OS_LABEL = "kubernetes.io/os"
ARCHITECTURE_LABEL = "kubernetes.io/arch"
INSTANCE_TYPE_LABEL = "node.kubernetes.io/instance-type"
ZONE_LABEL = "topology.kubernetes.io/zone"
REGION_LABEL = "topology.kubernetes.io/region"

# Label of the Ingress and Gateway proxies. In kube-system, a pod with this label belongs to its node.
PROXY_LABEL = "orchestr8.io/ingress"

# Annotation of a node that should be uncordoned after a reboot. The value is the boot ID before the reboot.
REBOOTS_FROM = "orchestr8.io/reboots-from"
# Annotation of a node that was cordoned for a reboot. The value is the Operation, or BY_USER if a user has cordoned the
# node again, in which case it stays cordoned.
CORDONED_BY, BY_USER = "orchestr8.io/cordoned-by", "user"

# Node conditions. The first is present only while it is true, and the second only while a maintenance window is set.
REBOOT_REQUIRED, AUTOMATIC_UPDATES = "RebootRequired", "AutomaticUpdates"

# Annotation of an Eviction. If it is "true", the eviction does not wait for the pod's replicated volumes.
IGNORE_REPLICATION = "orchestr8.io/ignore-replication"

# Node taints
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
BUNDLE_PART = "orchestr8.io/bundle-part"  # the type of a Secret with a part of a Compose project's files
DEPLOYMENT_REVISION = "deployment.kubernetes.io/revision"
SPARE_DISK = "orchestr8.io/spare-disk"  # node annotation: the bytes that volumes may still take from its disk
REVISION_HISTORY = "deployment.kubernetes.io/revision-history"
DESIRED_REPLICAS = "deployment.kubernetes.io/desired-replicas"
MAX_REPLICAS = "deployment.kubernetes.io/max-replicas"
COMPLETED_PODS = "orchestr8.io/completed-pods"  # on a ReplicaSet: comma-separated pods that count as replicas
# On a workload: a time and the images that will follow a migration. Each new value asks for a restore point.
BEFORE_MIGRATION = "orchestr8.io/before-migration"
RESTARTED_AT = "kubectl.kubernetes.io/restartedAt"  # on a pod template
HAS_SERVED = "orchestr8.io/has-served"  # on a ReplicaSet of an application, once one of its pods has been available
# On a ReplicaSet whose version failed on the next release's migrated data: its revision number at that time.
BROKEN_BY_MIGRATION = "orchestr8.io/broken-by-migration"
# Annotations that are not copied from a Deployment to its ReplicaSet, or back during a rollback
NON_REVISION_ANNOTATIONS = frozenset(
    {
        "kubectl.kubernetes.io/last-applied-configuration",
        "deprecated.deployment.rollback.to",
        DEPLOYMENT_REVISION,
        REVISION_HISTORY,
        DESIRED_REPLICAS,
        MAX_REPLICAS,
        COMPLETED_PODS,
        BEFORE_MIGRATION,
        HAS_SERVED,
        BROKEN_BY_MIGRATION,
    }
)
INGRESS_CONTROLLER = "orchestr8.io/ingress"  # spec.controller of the IngressClasses that we serve
HOST_APPROVALS = "ingress.orchestr8.io/approved-paths"  # written by admission; see policy/host_names/approvals.py
CHANGE_CAUSE = "kubernetes.io/change-cause"
DEFAULT_CONTAINER = "kubectl.kubernetes.io/default-container"
DNS_ALIASES = "orchestr8.io/dns-aliases"  # on a Service: comma-separated extra names in its namespace
FILL_FROM_IMAGE = "orchestr8.io/fill-from-image"  # on a pod: comma-separated volume names
ALL_PORTS = "orchestr8.io/all-ports"  # on a Service: if "true", its cluster IP forwards every port and protocol
RESOLVES_TO = "orchestr8.io/resolves-to"  # on a headless Service: the Service whose cluster IP its names resolve to
DOCKER_OPTIONS = "orchestr8.io/docker-options"  # on a pod; see pods/docker_options.py
NODE_DEBUGGER_PREFIX = "node-debugger-"  # of the pod that `debug node/NAME` creates, as with kubectl
INSPECT_IMAGES = "orchestr8.io/inspect-images"  # on a pod; see images/inspection.py
RESTART_POLICY = "orchestr8.io/restart-policy"  # on the pod template of a Deployment or ReplicaSet: OnFailure

# Annotation of a NetworkPolicy. If it is "true", the egress rules of its pods also apply to their own node, except DNS.
ISOLATE_FROM_NODE = "orchestr8.io/isolate-from-node"
ISOLATION_POLICY = "clone-isolation"  # the name of such a policy in the copy of a namespace
BUILD_POLICY = "clone-builds"  # the policy that lets the builds of a preview download packages

COPY_STATE = "compose.orchestr8.io/docker-copy"  # on a claim, for as long as Docker's volume has the current data
COPYING, USED = "copying", "used"  # USED: services have run on it, so it may have changes that Docker lacks

SOURCE_MARK = "orchestr8.io/source"  # annotation: the git source that manages an object

# Secret types
TLS_SECRET = "kubernetes.io/tls"
BASIC_AUTH_SECRET = "kubernetes.io/basic-auth"
DOCKER_CFG_SECRET = "kubernetes.io/dockercfg"
DOCKER_CONFIG_JSON_SECRET = "kubernetes.io/dockerconfigjson"
SERVICE_ACCOUNT_TOKEN_SECRET = "kubernetes.io/service-account-token"
BOOTSTRAP_TOKEN_SECRET = "bootstrap.kubernetes.io/token"
# Begins a warning of the API that every command and the dashboard (lib/api.js) show.
REVOCATION_NOT_COPIED = "the access is revoked, but the backups do not have that change yet"
DISK_FILLING_CONDITION = "DiskFilling"  # on a node that cannot keep a margin above its eviction thresholds
READ_ONLY_VOLUME_CONDITION = "VolumeReadOnly"  # on a node, until it has mounted such a volume again
DRIVER_PROBLEM_CONDITION = "DriverProblem"  # present only while a plugin, CDI file or NFS server has a problem
# Annotations of a claim.
# On the Namespace and the claims of a copy: its source. The leader trusts only its own record.
CLONE_OF = "orchestr8.io/clone-of"
AUTO_GROW = "orchestr8.io/auto-grow"  # "true" makes the volume grow as it fills
AUTO_GROW_LIMIT = "orchestr8.io/auto-grow-limit"  # the size at which it stops growing
