"""Messages of the kinds that storage and device drivers use."""

from __future__ import annotations

TABLES = {
    "storage.k8s.io/v1": """
CSIDriver: 1 metadata ObjectMeta, 2 spec CSIDriverSpec
CSIDriverSpec: 1 attachRequired flag?, 2 podInfoOnMount flag?, 3 volumeLifecycleModes *text, 4 storageCapacity flag?,
    5 fsGroupPolicy text?, 6 tokenRequests *TokenRequest, 7 requiresRepublish flag?, 8 seLinuxMount flag?,
    9 nodeAllocatableUpdatePeriodSeconds integer?, 10 serviceAccountTokenInSecrets flag?,
    11 preventPodSchedulingIfMissing flag?
CSINode: 1 metadata ObjectMeta, 2 spec CSINodeSpec, 3 status CSINodeStatus
CSINodeDriver: 1 name text, 2 nodeID text, 3 topologyKeys *text, 4 allocatable VolumeNodeResources
CSINodeSpec: 1 drivers *CSINodeDriver
CSINodeStatus: 1 storageHealth *StorageHealth
CSIStorageCapacity: 1 metadata ObjectMeta, 2 nodeTopology LabelSelector, 3 storageClassName text, 4 capacity Quantity?,
    5 maximumVolumeSize Quantity?
StorageHealth: 1 name text, 2 healthConditions *StorageHealthCondition
StorageHealthCondition: 1 status text, 2 reason text, 3 message text, 4 accessMode text?, 5 volumeMode text?,
    6 lastTransitionTime Time
TokenRequest: 1 audience text, 2 expirationSeconds integer?
VolumeAttachment: 1 metadata ObjectMeta, 2 spec VolumeAttachmentSpec, 3 status VolumeAttachmentStatus
VolumeAttachmentSource: 1 persistentVolumeName text?, 2 inlineVolumeSpec PersistentVolumeSpec
VolumeAttachmentSpec: 1 attacher text, 2 source VolumeAttachmentSource, 3 nodeName text
VolumeAttachmentStatus: 1 attached flag, 2 attachmentMetadata {text}, 3 attachError VolumeError,
    4 detachError VolumeError
VolumeAttributesClass: 1 metadata ObjectMeta, 2 driverName text, 3 parameters {text}
VolumeError: 1 time Time, 2 message text, 3 errorCode integer?
VolumeNodeResources: 1 count integer?
""",
    "resource.k8s.io/v1": """
AllocatedDeviceStatus: 1 driver text, 2 pool text, 3 device text, 4 conditions *Condition, 5 data RawExtension,
    6 networkData NetworkDeviceData, 7 shareID text?
AllocationResult: 1 devices DeviceAllocationResult, 3 nodeSelector NodeSelector, 5 allocationTimestamp Time
CELDeviceSelector: 1 expression text
CapacityRequestPolicy: 1 default Quantity?, 3 validValues *Quantity, 4 validRange CapacityRequestPolicyRange
CapacityRequestPolicyRange: 1 min Quantity?, 2 max Quantity?, 3 step Quantity?
CapacityRequirements: 1 requests {Quantity}
Counter: 1 value Quantity
CounterSet: 1 name text, 2 counters {Counter}
Device: 1 name text, 2 attributes {DeviceAttribute}, 3 capacity {DeviceCapacity},
    4 consumesCounters *DeviceCounterConsumption, 5 nodeName text?, 6 nodeSelector NodeSelector, 7 allNodes flag?,
    8 taints *DeviceTaint, 9 bindsToNode flag?, 10 bindingConditions *text, 11 bindingFailureConditions *text,
    12 allowMultipleAllocations flag?, 14 nodeAllocatableResources {NodeAllocatableResource}
DeviceAllocationConfiguration: 1 source text, 2 requests *text, 3 +deviceConfiguration DeviceConfiguration
DeviceAllocationResult: 1 results *DeviceRequestAllocationResult, 2 config *DeviceAllocationConfiguration
DeviceAttribute: 2 int integer?, 3 bool flag?, 4 string text?, 5 version text?, 6 ints *integer, 7 bools *flag,
    8 strings *text, 9 versions *text
DeviceCapacity: 1 value Quantity, 2 requestPolicy CapacityRequestPolicy
DeviceClaim: 1 requests *DeviceRequest, 2 constraints *DeviceConstraint, 3 config *DeviceClaimConfiguration
DeviceClaimConfiguration: 1 requests *text, 2 +deviceConfiguration DeviceConfiguration
DeviceClass: 1 metadata ObjectMeta, 2 spec DeviceClassSpec
DeviceClassConfiguration: 1 +deviceConfiguration DeviceConfiguration
DeviceClassSpec: 1 selectors *DeviceSelector, 2 config *DeviceClassConfiguration, 4 extendedResourceName text?
DeviceConfiguration: 1 opaque OpaqueDeviceConfiguration
DeviceConstraint: 1 requests *text, 2 matchAttribute text?, 3 distinctAttribute text?
DeviceCounterConsumption: 1 counterSet text, 2 counters {Counter}, 3 compatibilityGroups *text
DeviceDerivedAttribute: 1 name text, 2 expression text
DeviceRequest: 1 name text, 2 exactly ExactDeviceRequest, 3 firstAvailable *DeviceSubRequest
DeviceRequestAllocationResult: 1 request text, 2 driver text, 3 pool text, 4 device text, 5 adminAccess flag?,
    6 tolerations *DeviceToleration, 7 bindingConditions *text, 8 bindingFailureConditions *text, 9 shareID text?,
    10 consumedCapacity {Quantity}, 11 skipNodeOperations *text
DeviceSelector: 1 cel CELDeviceSelector
DeviceSubRequest: 1 name text, 2 deviceClassName text, 3 selectors *DeviceSelector, 4 allocationMode text,
    5 count integer, 6 tolerations *DeviceToleration, 7 capacity CapacityRequirements,
    8 derivedAttributes *DeviceDerivedAttribute
DeviceTaint: 1 key text, 2 value text, 3 effect text, 4 timeAdded Time
DeviceTaintRule: 1 metadata ObjectMeta, 2 spec DeviceTaintRuleSpec, 3 status DeviceTaintRuleStatus
DeviceTaintRuleSpec: 1 deviceSelector DeviceTaintSelector, 2 taint DeviceTaint
DeviceTaintRuleStatus: 1 conditions *Condition
DeviceTaintSelector: 2 driver text?, 3 pool text?, 4 device text?
DeviceToleration: 1 key text, 2 operator text, 3 value text, 4 effect text, 5 tolerationSeconds integer?
ExactDeviceRequest: 1 deviceClassName text, 2 selectors *DeviceSelector, 3 allocationMode text, 4 count integer,
    5 adminAccess flag?, 6 tolerations *DeviceToleration, 7 capacity CapacityRequirements,
    8 derivedAttributes *DeviceDerivedAttribute
NetworkDeviceData: 1 interfaceName text, 2 ips *text, 3 hardwareAddress text
NodeAllocatableMapping: 1 capacityKey text?, 2 capacityMultiplier Quantity?, 3 deviceMultiplier Quantity?
NodeAllocatableOverhead: 1 perPod Quantity?, 2 perContainer Quantity?
NodeAllocatableResource: 3 mapping NodeAllocatableMapping, 4 overhead NodeAllocatableOverhead
OpaqueDeviceConfiguration: 1 driver text, 2 parameters RawExtension
ResourceClaim: 1 metadata ObjectMeta, 2 spec ResourceClaimSpec, 3 status ResourceClaimStatus
ResourceClaimConsumerReference: 1 apiGroup text, 3 resource text, 4 name text, 5 uid text
ResourceClaimSpec: 1 devices DeviceClaim
ResourceClaimStatus: 1 allocation AllocationResult, 2 reservedFor *ResourceClaimConsumerReference,
    4 devices *AllocatedDeviceStatus
ResourceClaimTemplate: 1 metadata ObjectMeta, 2 spec ResourceClaimTemplateSpec
ResourceClaimTemplateSpec: 1 metadata ObjectMeta, 2 spec ResourceClaimSpec
ResourcePool: 1 name text, 2 generation integer, 3 resourceSliceCount integer
ResourceSlice: 1 metadata ObjectMeta, 2 spec ResourceSliceSpec
ResourceSliceSpec: 1 driver text, 2 pool ResourcePool, 3 nodeName text?, 4 nodeSelector NodeSelector, 5 allNodes flag?,
    6 devices *Device, 7 perDeviceNodeSelection flag?, 8 sharedCounters *CounterSet, 9 partitionTypeAttribute text?,
    10 skipNodeOperations *text
""",
}
