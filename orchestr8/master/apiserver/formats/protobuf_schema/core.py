"""Messages shared by all objects, and those of the core group except pods. Source: meta/v1, core/v1."""

from __future__ import annotations

TABLES = {
    "meta.k8s.io/v1": """
ApplyOptions: 1 dryRun *text, 2 force flag, 3 fieldManager text
Condition: 1 type text, 2 status text, 3 observedGeneration integer, 4 lastTransitionTime Time, 5 reason text,
    6 message text
CreateOptions: 1 dryRun *text, 3 fieldManager text, 4 fieldValidation text
DeleteOptions: 1 gracePeriodSeconds integer?, 2 preconditions Preconditions, 3 orphanDependents flag?,
    4 propagationPolicy text?, 5 dryRun *text, 6 ignoreStoreReadErrorWithClusterBreakingPotential flag?
ExtraValue: 1 =items *text
FieldSelectorRequirement: 1 key text, 2 operator text, 3 values *text
FieldsV1: 1 =Raw json
GroupResource: 1 group text, 2 resource text
LabelSelector: 1 matchLabels {text}, 2 matchExpressions *LabelSelectorRequirement
LabelSelectorRequirement: 1 key text, 2 operator text, 3 values *text
ListMeta: 1 selfLink text, 2 resourceVersion text, 3 continue text, 4 remainingItemCount integer?,
    5 shardInfo ShardInfo
ManagedFieldsEntry: 1 manager text, 2 operation text, 3 apiVersion text, 4 time Time, 6 fieldsType text,
    7 fieldsV1 FieldsV1, 8 subresource text
ObjectMeta: 1 name text, 2 generateName text, 3 namespace text, 4 selfLink text, 5 uid text, 6 resourceVersion text,
    7 generation integer, 8 creationTimestamp Time, 9 deletionTimestamp Time, 10 deletionGracePeriodSeconds integer?,
    11 labels {text}, 12 annotations {text}, 13 ownerReferences *OwnerReference, 14 finalizers *text,
    17 managedFields *ManagedFieldsEntry
OwnerReference: 1 kind text, 3 name text, 4 uid text, 5 apiVersion text, 6 controller flag?, 7 blockOwnerDeletion flag?
PartialObjectMetadata: 1 metadata ObjectMeta
PatchOptions: 1 dryRun *text, 2 force flag?, 3 fieldManager text, 4 fieldValidation text
Preconditions: 1 uid text?, 2 resourceVersion text?
RawExtension: 1 =raw json
ShardInfo: 1 selector text
Status: 1 metadata ListMeta, 2 status text, 3 message text, 4 reason text, 5 details StatusDetails, 6 code integer
StatusCause: 1 reason text, 2 message text, 3 field text
StatusDetails: 1 name text, 2 group text, 3 kind text, 4 causes *StatusCause, 5 retryAfterSeconds integer, 6 uid text
TypeMeta: 1 apiVersion text, 2 kind text
UpdateOptions: 1 dryRun *text, 2 fieldManager text, 3 fieldValidation text
""",
    "v1": """
AWSElasticBlockStoreVolumeSource: 1 volumeID text, 2 fsType text, 3 partition integer, 4 readOnly flag
AttachedVolume: 1 name text, 2 devicePath text
AzureDiskVolumeSource: 1 diskName text, 2 diskURI text, 3 cachingMode text?, 4 fsType text?, 5 readOnly flag?,
    6 kind text?
AzureFilePersistentVolumeSource: 1 secretName text, 2 shareName text, 3 readOnly flag, 4 secretNamespace text?
AzureFileVolumeSource: 1 secretName text, 2 shareName text, 3 readOnly flag
CSIPersistentVolumeSource: 1 driver text, 2 volumeHandle text, 3 readOnly flag, 4 fsType text,
    5 volumeAttributes {text}, 6 controllerPublishSecretRef SecretReference, 7 nodeStageSecretRef SecretReference,
    8 nodePublishSecretRef SecretReference, 9 controllerExpandSecretRef SecretReference,
    10 nodeExpandSecretRef SecretReference
CSIVolumeSource: 1 driver text, 2 readOnly flag?, 3 fsType text?, 4 volumeAttributes {text},
    5 nodePublishSecretRef LocalObjectReference
CephFSPersistentVolumeSource: 1 monitors *text, 2 path text, 3 user text, 4 secretFile text,
    5 secretRef SecretReference, 6 readOnly flag
CephFSVolumeSource: 1 monitors *text, 2 path text, 3 user text, 4 secretFile text, 5 secretRef LocalObjectReference,
    6 readOnly flag
CinderPersistentVolumeSource: 1 volumeID text, 2 fsType text, 3 readOnly flag, 4 secretRef SecretReference
CinderVolumeSource: 1 volumeID text, 2 fsType text, 3 readOnly flag, 4 secretRef LocalObjectReference
ClientIPConfig: 1 timeoutSeconds integer?
ClusterTrustBundleProjection: 1 name text?, 2 signerName text?, 3 labelSelector LabelSelector, 4 path text,
    5 optional flag?, 6 user integer?
ComponentCondition: 1 type text, 2 status text, 3 message text, 4 error text
ComponentStatus: 1 metadata ObjectMeta, 2 conditions *ComponentCondition
ConfigMap: 1 metadata ObjectMeta, 2 data {text}, 3 binaryData {bytes}, 4 immutable flag?
ConfigMapNodeConfigSource: 1 namespace text, 2 name text, 3 uid text, 4 resourceVersion text, 5 kubeletConfigKey text
ConfigMapProjection: 1 +localObjectReference LocalObjectReference, 2 items *KeyToPath, 4 optional flag?
ConfigMapVolumeSource: 1 +localObjectReference LocalObjectReference, 2 items *KeyToPath, 3 defaultMode integer?,
    4 optional flag?, 5 defaultUser integer?
ContainerImage: 1 names *text, 2 sizeBytes integer
DaemonEndpoint: 1 Port integer
DownwardAPIProjection: 1 items *DownwardAPIVolumeFile
DownwardAPIVolumeFile: 1 path text, 2 fieldRef ObjectFieldSelector, 3 resourceFieldRef ResourceFieldSelector,
    4 mode integer?, 5 user integer?
DownwardAPIVolumeSource: 1 items *DownwardAPIVolumeFile, 2 defaultMode integer?, 3 defaultUser integer?
EmptyDirVolumeSource: 1 medium text, 2 sizeLimit Quantity?, 3 mode integer?
EndpointAddress: 1 ip text, 2 targetRef ObjectReference, 3 hostname text, 4 nodeName text?
EndpointPort: 1 name text, 2 port integer, 3 protocol text, 4 appProtocol text?
EndpointSubset: 1 addresses *EndpointAddress, 2 notReadyAddresses *EndpointAddress, 3 ports *EndpointPort
Endpoints: 1 metadata ObjectMeta, 2 subsets *EndpointSubset
EphemeralVolumeSource: 1 volumeClaimTemplate PersistentVolumeClaimTemplate
Event: 1 metadata ObjectMeta, 2 involvedObject ObjectReference, 3 reason text, 4 message text, 5 source EventSource,
    6 firstTimestamp Time, 7 lastTimestamp Time, 8 count integer, 9 type text, 10 eventTime MicroTime,
    11 series EventSeries, 12 action text, 13 related ObjectReference, 14 reportingComponent text,
    15 reportingInstance text
EventSeries: 1 count integer, 2 lastObservedTime MicroTime
EventSource: 1 component text, 2 host text
FCVolumeSource: 1 targetWWNs *text, 2 lun integer?, 3 fsType text, 4 readOnly flag, 5 wwids *text
FlexPersistentVolumeSource: 1 driver text, 2 fsType text, 3 secretRef SecretReference, 4 readOnly flag,
    5 options {text}
FlexVolumeSource: 1 driver text, 2 fsType text, 3 secretRef LocalObjectReference, 4 readOnly flag, 5 options {text}
FlockerVolumeSource: 1 datasetName text, 2 datasetUUID text
GCEPersistentDiskVolumeSource: 1 pdName text, 2 fsType text, 3 partition integer, 4 readOnly flag
GitRepoVolumeSource: 1 repository text, 2 revision text, 3 directory text
GlusterfsPersistentVolumeSource: 1 endpoints text, 2 path text, 3 readOnly flag, 4 endpointsNamespace text?
GlusterfsVolumeSource: 1 endpoints text, 2 path text, 3 readOnly flag
HostPathVolumeSource: 1 path text, 2 type text?
ISCSIPersistentVolumeSource: 1 targetPortal text, 2 iqn text, 3 lun integer, 4 iscsiInterface text, 5 fsType text,
    6 readOnly flag, 7 portals *text, 8 chapAuthDiscovery flag, 10 secretRef SecretReference, 11 chapAuthSession flag,
    12 initiatorName text?
ISCSIVolumeSource: 1 targetPortal text, 2 iqn text, 3 lun integer, 4 iscsiInterface text, 5 fsType text,
    6 readOnly flag, 7 portals *text, 8 chapAuthDiscovery flag, 10 secretRef LocalObjectReference,
    11 chapAuthSession flag, 12 initiatorName text?
ImageVolumeSource: 1 reference text, 2 pullPolicy text
KeyToPath: 1 key text, 2 path text, 3 mode integer?, 4 user integer?
LimitRange: 1 metadata ObjectMeta, 2 spec LimitRangeSpec
LimitRangeItem: 1 type text, 2 max {Quantity}, 3 min {Quantity}, 4 default {Quantity}, 5 defaultRequest {Quantity},
    6 maxLimitRequestRatio {Quantity}
LimitRangeSpec: 1 limits *LimitRangeItem
List: 1 metadata ListMeta, 2 items *RawExtension
LoadBalancerIngress: 1 ip text, 2 hostname text, 3 ipMode text?, 4 ports *PortStatus
LoadBalancerStatus: 1 ingress *LoadBalancerIngress
LocalObjectReference: 1 name text
LocalVolumeSource: 1 path text, 2 fsType text?
ModifyVolumeStatus: 1 targetVolumeAttributesClassName text, 2 status text
NFSVolumeSource: 1 server text, 2 path text, 3 readOnly flag
Namespace: 1 metadata ObjectMeta, 2 spec NamespaceSpec, 3 status NamespaceStatus
NamespaceCondition: 1 type text, 2 status text, 4 lastTransitionTime Time, 5 reason text, 6 message text
NamespaceSpec: 1 finalizers *text
NamespaceStatus: 1 phase text, 2 conditions *NamespaceCondition
Node: 1 metadata ObjectMeta, 2 spec NodeSpec, 3 status NodeStatus
NodeAddress: 1 type text, 2 address text
NodeCondition: 1 type text, 2 status text, 3 lastHeartbeatTime Time, 4 lastTransitionTime Time, 5 reason text,
    6 message text
NodeConfigSource: 2 configMap ConfigMapNodeConfigSource
NodeConfigStatus: 1 assigned NodeConfigSource, 2 active NodeConfigSource, 3 lastKnownGood NodeConfigSource,
    4 error text
NodeDaemonEndpoints: 1 kubeletEndpoint DaemonEndpoint
NodeFeatures: 1 supplementalGroupsPolicy flag?
NodePodPreemptionPolicy: 1 disableResizePreemption *text
NodeRuntimeHandler: 1 name text, 2 features NodeRuntimeHandlerFeatures
NodeRuntimeHandlerFeatures: 1 recursiveReadOnlyMounts flag?, 2 userNamespaces flag?
NodeSelector: 1 nodeSelectorTerms *NodeSelectorTerm
NodeSelectorRequirement: 1 key text, 2 operator text, 3 values *text
NodeSelectorTerm: 1 matchExpressions *NodeSelectorRequirement, 2 matchFields *NodeSelectorRequirement
NodeSpec: 1 podCIDR text, 2 externalID text, 3 providerID text, 4 unschedulable flag, 5 taints *Taint,
    6 configSource NodeConfigSource, 7 podCIDRs *text, 8 podPreemptionPolicy NodePodPreemptionPolicy
NodeStatus: 1 capacity {Quantity}, 2 allocatable {Quantity}, 3 phase text, 4 conditions *NodeCondition,
    5 addresses *NodeAddress, 6 daemonEndpoints NodeDaemonEndpoints, 7 nodeInfo NodeSystemInfo,
    8 images *ContainerImage, 9 volumesInUse *text, 10 volumesAttached *AttachedVolume, 11 config NodeConfigStatus,
    12 runtimeHandlers *NodeRuntimeHandler, 13 features NodeFeatures, 14 declaredFeatures *text
NodeSwapStatus: 1 capacity integer?
NodeSystemInfo: 1 machineID text, 2 systemUUID text, 3 bootID text, 4 kernelVersion text, 5 osImage text,
    6 containerRuntimeVersion text, 7 kubeletVersion text, 8 kubeProxyVersion text, 9 operatingSystem text,
    10 architecture text, 11 swap NodeSwapStatus, 12 runningInUserNamespace flag?
ObjectFieldSelector: 1 apiVersion text, 2 fieldPath text
ObjectReference: 1 kind text, 2 namespace text, 3 name text, 4 uid text, 5 apiVersion text, 6 resourceVersion text,
    7 fieldPath text
PersistentVolume: 1 metadata ObjectMeta, 2 spec PersistentVolumeSpec, 3 status PersistentVolumeStatus
PersistentVolumeClaim: 1 metadata ObjectMeta, 2 spec PersistentVolumeClaimSpec, 3 status PersistentVolumeClaimStatus
PersistentVolumeClaimCondition: 1 type text, 2 status text, 3 lastProbeTime Time, 4 lastTransitionTime Time,
    5 reason text, 6 message text
PersistentVolumeClaimSpec: 1 accessModes *text, 2 resources VolumeResourceRequirements, 3 volumeName text,
    4 selector LabelSelector, 5 storageClassName text?, 6 volumeMode text?, 7 dataSource TypedLocalObjectReference,
    8 dataSourceRef TypedObjectReference, 9 volumeAttributesClassName text?
PersistentVolumeClaimStatus: 1 phase text, 2 accessModes *text, 3 capacity {Quantity},
    4 conditions *PersistentVolumeClaimCondition, 5 allocatedResources {Quantity}, 7 allocatedResourceStatuses {text},
    8 currentVolumeAttributesClassName text?, 9 modifyVolumeStatus ModifyVolumeStatus,
    10 healthStatus VolumeHealthStatus
PersistentVolumeClaimTemplate: 1 metadata ObjectMeta, 2 spec PersistentVolumeClaimSpec
PersistentVolumeClaimVolumeSource: 1 claimName text, 2 readOnly flag
PersistentVolumeSource: 1 gcePersistentDisk GCEPersistentDiskVolumeSource,
    2 awsElasticBlockStore AWSElasticBlockStoreVolumeSource, 3 hostPath HostPathVolumeSource,
    4 glusterfs GlusterfsPersistentVolumeSource, 5 nfs NFSVolumeSource, 6 rbd RBDPersistentVolumeSource,
    7 iscsi ISCSIPersistentVolumeSource, 8 cinder CinderPersistentVolumeSource, 9 cephfs CephFSPersistentVolumeSource,
    10 fc FCVolumeSource, 11 flocker FlockerVolumeSource, 12 flexVolume FlexPersistentVolumeSource,
    13 azureFile AzureFilePersistentVolumeSource, 14 vsphereVolume VsphereVirtualDiskVolumeSource,
    15 quobyte QuobyteVolumeSource, 16 azureDisk AzureDiskVolumeSource,
    17 photonPersistentDisk PhotonPersistentDiskVolumeSource, 18 portworxVolume PortworxVolumeSource,
    19 scaleIO ScaleIOPersistentVolumeSource, 20 local LocalVolumeSource, 21 storageos StorageOSPersistentVolumeSource,
    22 csi CSIPersistentVolumeSource
PersistentVolumeSpec: 1 capacity {Quantity}, 2 +persistentVolumeSource PersistentVolumeSource, 3 accessModes *text,
    4 claimRef ObjectReference, 5 persistentVolumeReclaimPolicy text, 6 storageClassName text, 7 mountOptions *text,
    8 volumeMode text?, 9 nodeAffinity VolumeNodeAffinity, 10 volumeAttributesClassName text?
PersistentVolumeStatus: 1 phase text, 2 message text, 3 reason text, 4 lastPhaseTransitionTime Time
PhotonPersistentDiskVolumeSource: 1 pdID text, 2 fsType text
PodCertificateProjection: 1 signerName text, 2 keyType text, 3 maxExpirationSeconds integer?,
    4 credentialBundlePath text, 5 keyPath text, 6 certificateChainPath text, 7 userAnnotations {text}, 8 user integer?
PortStatus: 1 port integer, 2 protocol text, 3 error text?
PortworxVolumeSource: 1 volumeID text, 2 fsType text, 3 readOnly flag
ProjectedVolumeSource: 1 sources *VolumeProjection, 2 defaultMode integer?, 3 defaultUser integer?
QuobyteVolumeSource: 1 registry text, 2 volume text, 3 readOnly flag, 4 user text, 5 group text, 6 tenant text
RBDPersistentVolumeSource: 1 monitors *text, 2 image text, 3 fsType text, 4 pool text, 5 user text, 6 keyring text,
    7 secretRef SecretReference, 8 readOnly flag
RBDVolumeSource: 1 monitors *text, 2 image text, 3 fsType text, 4 pool text, 5 user text, 6 keyring text,
    7 secretRef LocalObjectReference, 8 readOnly flag
ReplicationController: 1 metadata ObjectMeta, 2 spec ReplicationControllerSpec, 3 status ReplicationControllerStatus
ReplicationControllerCondition: 1 type text, 2 status text, 3 lastTransitionTime Time, 4 reason text, 5 message text
ReplicationControllerSpec: 1 replicas integer?, 2 selector {text}, 3 template PodTemplateSpec,
    4 minReadySeconds integer
ReplicationControllerStatus: 1 replicas integer, 2 fullyLabeledReplicas integer, 3 observedGeneration integer,
    4 readyReplicas integer, 5 availableReplicas integer, 6 conditions *ReplicationControllerCondition
ResourceClaim: 1 name text, 2 request text
ResourceFieldSelector: 1 containerName text, 2 resource text, 3 divisor Quantity
ResourceQuota: 1 metadata ObjectMeta, 2 spec ResourceQuotaSpec, 3 status ResourceQuotaStatus
ResourceQuotaSpec: 1 hard {Quantity}, 2 scopes *text, 3 scopeSelector ScopeSelector
ResourceQuotaStatus: 1 hard {Quantity}, 2 used {Quantity}
ResourceRequirements: 1 limits {Quantity}, 2 requests {Quantity}, 3 claims *ResourceClaim
ScaleIOPersistentVolumeSource: 1 gateway text, 2 system text, 3 secretRef SecretReference, 4 sslEnabled flag,
    5 protectionDomain text, 6 storagePool text, 7 storageMode text, 8 volumeName text, 9 fsType text, 10 readOnly flag
ScaleIOVolumeSource: 1 gateway text, 2 system text, 3 secretRef LocalObjectReference, 4 sslEnabled flag,
    5 protectionDomain text, 6 storagePool text, 7 storageMode text, 8 volumeName text, 9 fsType text, 10 readOnly flag
ScopeSelector: 1 matchExpressions *ScopedResourceSelectorRequirement
ScopedResourceSelectorRequirement: 1 scopeName text, 2 operator text, 3 values *text
Secret: 1 metadata ObjectMeta, 2 data {bytes}, 3 type text, 4 stringData {text}, 5 immutable flag?
SecretProjection: 1 +localObjectReference LocalObjectReference, 2 items *KeyToPath, 4 optional flag?
SecretReference: 1 name text, 2 namespace text
SecretVolumeSource: 1 secretName text, 2 items *KeyToPath, 3 defaultMode integer?, 4 optional flag?,
    5 defaultUser integer?
Service: 1 metadata ObjectMeta, 2 spec ServiceSpec, 3 status ServiceStatus
ServiceAccount: 1 metadata ObjectMeta, 2 secrets *ObjectReference, 3 imagePullSecrets *LocalObjectReference,
    4 automountServiceAccountToken flag?
ServiceAccountTokenProjection: 1 audience text, 2 expirationSeconds integer?, 3 path text, 4 user integer?
ServicePort: 1 name text, 2 protocol text, 3 port integer, 4 targetPort IntOrString, 5 nodePort integer,
    6 appProtocol text?
ServiceSpec: 1 ports *ServicePort, 2 selector {text}, 3 clusterIP text, 4 type text, 5 externalIPs *text,
    7 sessionAffinity text, 8 loadBalancerIP text, 9 loadBalancerSourceRanges *text, 10 externalName text,
    11 externalTrafficPolicy text, 12 healthCheckNodePort integer, 13 publishNotReadyAddresses flag,
    14 sessionAffinityConfig SessionAffinityConfig, 17 ipFamilyPolicy text?, 18 clusterIPs *text, 19 ipFamilies *text,
    20 allocateLoadBalancerNodePorts flag?, 21 loadBalancerClass text?, 22 internalTrafficPolicy text?,
    23 trafficDistribution text?
ServiceStatus: 1 loadBalancer LoadBalancerStatus, 2 conditions *Condition
SessionAffinityConfig: 1 clientIP ClientIPConfig
StorageOSPersistentVolumeSource: 1 volumeName text, 2 volumeNamespace text, 3 fsType text, 4 readOnly flag,
    5 secretRef ObjectReference
StorageOSVolumeSource: 1 volumeName text, 2 volumeNamespace text, 3 fsType text, 4 readOnly flag,
    5 secretRef LocalObjectReference
Taint: 1 key text, 2 value text, 3 effect text, 4 timeAdded Time
TopologySelectorLabelRequirement: 1 key text, 2 values *text
TopologySelectorTerm: 1 matchLabelExpressions *TopologySelectorLabelRequirement
TypedLocalObjectReference: 1 apiGroup text?, 2 kind text, 3 name text
TypedObjectReference: 1 apiGroup text?, 2 kind text, 3 name text, 4 namespace text?
Volume: 1 name text, 2 +volumeSource VolumeSource
VolumeHealthCondition: 1 status text, 2 reason text, 3 message text
VolumeHealthStatus: 1 healthConditions *VolumeHealthCondition, 2 lastTransitionTime Time
VolumeNodeAffinity: 1 required NodeSelector
VolumeProjection: 1 secret SecretProjection, 2 downwardAPI DownwardAPIProjection, 3 configMap ConfigMapProjection,
    4 serviceAccountToken ServiceAccountTokenProjection, 5 clusterTrustBundle ClusterTrustBundleProjection,
    6 podCertificate PodCertificateProjection
VolumeResourceRequirements: 1 limits {Quantity}, 2 requests {Quantity}
VolumeSource: 1 hostPath HostPathVolumeSource, 2 emptyDir EmptyDirVolumeSource,
    3 gcePersistentDisk GCEPersistentDiskVolumeSource, 4 awsElasticBlockStore AWSElasticBlockStoreVolumeSource,
    5 gitRepo GitRepoVolumeSource, 6 secret SecretVolumeSource, 7 nfs NFSVolumeSource, 8 iscsi ISCSIVolumeSource,
    9 glusterfs GlusterfsVolumeSource, 10 persistentVolumeClaim PersistentVolumeClaimVolumeSource,
    11 rbd RBDVolumeSource, 12 flexVolume FlexVolumeSource, 13 cinder CinderVolumeSource, 14 cephfs CephFSVolumeSource,
    15 flocker FlockerVolumeSource, 16 downwardAPI DownwardAPIVolumeSource, 17 fc FCVolumeSource,
    18 azureFile AzureFileVolumeSource, 19 configMap ConfigMapVolumeSource,
    20 vsphereVolume VsphereVirtualDiskVolumeSource, 21 quobyte QuobyteVolumeSource,
    22 azureDisk AzureDiskVolumeSource, 23 photonPersistentDisk PhotonPersistentDiskVolumeSource,
    24 portworxVolume PortworxVolumeSource, 25 scaleIO ScaleIOVolumeSource, 26 projected ProjectedVolumeSource,
    27 storageos StorageOSVolumeSource, 28 csi CSIVolumeSource, 29 ephemeral EphemeralVolumeSource,
    30 image ImageVolumeSource
VsphereVirtualDiskVolumeSource: 1 volumePath text, 2 fsType text, 3 storagePolicyName text, 4 storagePolicyID text
""",
}
