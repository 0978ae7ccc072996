"""Messages of pods, workloads, autoscalers and disruption budgets. Source: the API groups named below."""

from __future__ import annotations

TABLES = {
    "v1": """
Affinity: 1 nodeAffinity NodeAffinity, 2 podAffinity PodAffinity, 3 podAntiAffinity PodAntiAffinity
AppArmorProfile: 1 type text, 2 localhostProfile text?
Binding: 1 metadata ObjectMeta, 2 target ObjectReference
Capabilities: 1 add *text, 2 drop *text
ConfigMapEnvSource: 1 +localObjectReference LocalObjectReference, 2 optional flag?
ConfigMapKeySelector: 1 +localObjectReference LocalObjectReference, 2 key text, 3 optional flag?
Container: 1 name text, 2 image text, 3 command *text, 4 args *text, 5 workingDir text, 6 ports *ContainerPort,
    7 env *EnvVar, 8 resources ResourceRequirements, 9 volumeMounts *VolumeMount, 10 livenessProbe Probe,
    11 readinessProbe Probe, 12 lifecycle Lifecycle, 13 terminationMessagePath text, 14 imagePullPolicy text,
    15 securityContext SecurityContext, 16 stdin flag, 17 stdinOnce flag, 18 tty flag, 19 envFrom *EnvFromSource,
    20 terminationMessagePolicy text, 21 volumeDevices *VolumeDevice, 22 startupProbe Probe,
    23 resizePolicy *ContainerResizePolicy, 24 restartPolicy text?, 25 restartPolicyRules *ContainerRestartRule
ContainerExtendedResourceRequest: 1 containerName text, 2 resourceName text, 3 requestName text
ContainerPort: 1 name text, 2 hostPort integer, 3 containerPort integer, 4 protocol text, 5 hostIP text
ContainerResizePolicy: 1 resourceName text, 2 restartPolicy text
ContainerRestartRule: 1 action text, 2 exitCodes ContainerRestartRuleOnExitCodes
ContainerRestartRuleOnExitCodes: 1 operator text, 2 values *integer
ContainerState: 1 waiting ContainerStateWaiting, 2 running ContainerStateRunning, 3 terminated ContainerStateTerminated
ContainerStateRunning: 1 startedAt Time
ContainerStateTerminated: 1 exitCode integer, 2 signal integer, 3 reason text, 4 message text, 5 startedAt Time,
    6 finishedAt Time, 7 containerID text
ContainerStateWaiting: 1 reason text, 2 message text
ContainerStatus: 1 name text, 2 state ContainerState, 3 lastState ContainerState, 4 ready flag, 5 restartCount integer,
    6 image text, 7 imageID text, 8 containerID text, 9 started flag?, 10 allocatedResources {Quantity},
    11 resources ResourceRequirements, 12 volumeMounts *VolumeMountStatus, 13 user ContainerUser,
    14 allocatedResourcesStatus *ResourceStatus, 15 stopSignal text?
ContainerUser: 1 linux LinuxContainerUser
EnvFromSource: 1 prefix text, 2 configMapRef ConfigMapEnvSource, 3 secretRef SecretEnvSource
EnvVar: 1 name text, 2 value text, 3 valueFrom EnvVarSource
EnvVarSource: 1 fieldRef ObjectFieldSelector, 2 resourceFieldRef ResourceFieldSelector,
    3 configMapKeyRef ConfigMapKeySelector, 4 secretKeyRef SecretKeySelector, 5 fileKeyRef FileKeySelector
EphemeralContainer: 1 +ephemeralContainerCommon EphemeralContainerCommon, 2 targetContainerName text
EphemeralContainerCommon: 1 name text, 2 image text, 3 command *text, 4 args *text, 5 workingDir text,
    6 ports *ContainerPort, 7 env *EnvVar, 8 resources ResourceRequirements, 9 volumeMounts *VolumeMount,
    10 livenessProbe Probe, 11 readinessProbe Probe, 12 lifecycle Lifecycle, 13 terminationMessagePath text,
    14 imagePullPolicy text, 15 securityContext SecurityContext, 16 stdin flag, 17 stdinOnce flag, 18 tty flag,
    19 envFrom *EnvFromSource, 20 terminationMessagePolicy text, 21 volumeDevices *VolumeDevice, 22 startupProbe Probe,
    23 resizePolicy *ContainerResizePolicy, 24 restartPolicy text?, 25 restartPolicyRules *ContainerRestartRule
EvictionResponder: 1 name text, 2 priority integer?
ExecAction: 1 command *text
FileKeySelector: 1 volumeName text, 2 path text, 3 key text, 4 optional flag?
GRPCAction: 1 port integer, 2 service text?, 3 mode text?
HTTPGetAction: 1 path text, 2 port IntOrString, 3 host text, 4 scheme text, 5 httpHeaders *HTTPHeader, 6 protocol text?
HTTPHeader: 1 name text, 2 value text
HostAlias: 1 ip text, 2 hostnames *text
HostIP: 1 ip text
ImageVolumeStatus: 1 imageRef text
Lifecycle: 1 postStart LifecycleHandler, 2 preStop LifecycleHandler, 3 stopSignal text?
LifecycleHandler: 1 exec ExecAction, 2 httpGet HTTPGetAction, 3 tcpSocket TCPSocketAction, 4 sleep SleepAction
LinuxContainerUser: 1 uid integer, 2 gid integer, 3 supplementalGroups *integer
NodeAffinity: 1 requiredDuringSchedulingIgnoredDuringExecution NodeSelector,
    2 preferredDuringSchedulingIgnoredDuringExecution *PreferredSchedulingTerm
NodeAllocatableMappedResources: 1 name text, 2 quantity Quantity?
NodeAllocatableOverheadResources: 1 name text, 2 perPod Quantity?, 3 perContainer Quantity?
NodeAllocatableResourceClaimStatus: 1 resourceClaimName text, 2 containers *text,
    4 mapping *NodeAllocatableMappedResources, 5 overhead *NodeAllocatableOverheadResources
Pod: 1 metadata ObjectMeta, 2 spec PodSpec, 3 status PodStatus
PodAffinity: 1 requiredDuringSchedulingIgnoredDuringExecution *PodAffinityTerm,
    2 preferredDuringSchedulingIgnoredDuringExecution *WeightedPodAffinityTerm
PodAffinityTerm: 1 labelSelector LabelSelector, 2 namespaces *text, 3 topologyKey text,
    4 namespaceSelector LabelSelector, 5 matchLabelKeys *text, 6 mismatchLabelKeys *text
PodAntiAffinity: 1 requiredDuringSchedulingIgnoredDuringExecution *PodAffinityTerm,
    2 preferredDuringSchedulingIgnoredDuringExecution *WeightedPodAffinityTerm
PodCondition: 1 type text, 2 status text, 3 lastProbeTime Time, 4 lastTransitionTime Time, 5 reason text,
    6 message text, 7 observedGeneration integer
PodDNSConfig: 1 nameservers *text, 2 searches *text, 3 options *PodDNSConfigOption
PodDNSConfigOption: 1 name text, 2 value text?
PodExtendedResourceClaimStatus: 1 requestMappings *ContainerExtendedResourceRequest, 2 resourceClaimName text
PodIP: 1 ip text
PodOS: 1 name text
PodReadinessGate: 1 conditionType text
PodResourceClaim: 1 name text, 3 resourceClaimName text?, 4 resourceClaimTemplateName text?
PodResourceClaimStatus: 1 name text, 2 resourceClaimName text?
PodSchedulingGate: 1 name text
PodSchedulingGroup: 1 podGroupName text?
PodSecurityContext: 1 seLinuxOptions SELinuxOptions, 2 runAsUser integer?, 3 runAsNonRoot flag?,
    4 supplementalGroups *integer, 5 fsGroup integer?, 6 runAsGroup integer?, 7 sysctls *Sysctl,
    8 windowsOptions WindowsSecurityContextOptions, 9 fsGroupChangePolicy text?, 10 seccompProfile SeccompProfile,
    11 appArmorProfile AppArmorProfile, 12 supplementalGroupsPolicy text?, 13 seLinuxChangePolicy text?
PodSpec: 1 volumes *Volume, 2 containers *Container, 3 restartPolicy text, 4 terminationGracePeriodSeconds integer?,
    5 activeDeadlineSeconds integer?, 6 dnsPolicy text, 7 nodeSelector {text}, 8 serviceAccountName text,
    9 serviceAccount text, 10 nodeName text, 11 hostNetwork flag, 12 hostPID flag, 13 hostIPC flag,
    14 securityContext PodSecurityContext, 15 imagePullSecrets *LocalObjectReference, 16 hostname text,
    17 subdomain text, 18 affinity Affinity, 19 schedulerName text, 20 initContainers *Container,
    21 automountServiceAccountToken flag?, 22 tolerations *Toleration, 23 hostAliases *HostAlias,
    24 priorityClassName text, 25 priority integer?, 26 dnsConfig PodDNSConfig, 27 shareProcessNamespace flag?,
    28 readinessGates *PodReadinessGate, 29 runtimeClassName text?, 30 enableServiceLinks flag?,
    31 preemptionPolicy text?, 32 overhead {Quantity}, 33 topologySpreadConstraints *TopologySpreadConstraint,
    34 ephemeralContainers *EphemeralContainer, 35 setHostnameAsFQDN flag?, 36 os PodOS, 37 hostUsers flag?,
    38 schedulingGates *PodSchedulingGate, 39 resourceClaims *PodResourceClaim, 40 resources ResourceRequirements,
    41 hostnameOverride text?, 43 schedulingGroup PodSchedulingGroup, 44 evictionResponders *EvictionResponder
PodStatus: 1 phase text, 2 conditions *PodCondition, 3 message text, 4 reason text, 5 hostIP text, 6 podIP text,
    7 startTime Time, 8 containerStatuses *ContainerStatus, 9 qosClass text, 10 initContainerStatuses *ContainerStatus,
    11 nominatedNodeName text, 12 podIPs *PodIP, 13 ephemeralContainerStatuses *ContainerStatus, 14 resize text,
    15 resourceClaimStatuses *PodResourceClaimStatus, 16 hostIPs *HostIP, 17 observedGeneration integer,
    18 extendedResourceClaimStatus PodExtendedResourceClaimStatus, 19 allocatedResources {Quantity},
    20 resources ResourceRequirements, 21 nodeAllocatableResourceClaimStatuses *NodeAllocatableResourceClaimStatus,
    22 volumeHealth *PodVolumeHealth
PodTemplate: 1 metadata ObjectMeta, 2 template PodTemplateSpec
PodTemplateSpec: 1 metadata ObjectMeta, 2 spec PodSpec
PodVolumeHealth: 1 name text, 2 healthConditions *VolumeHealthCondition, 3 lastTransitionTime Time
PreferredSchedulingTerm: 1 weight integer, 2 preference NodeSelectorTerm
Probe: 1 +handler ProbeHandler, 2 initialDelaySeconds integer, 3 timeoutSeconds integer, 4 periodSeconds integer,
    5 successThreshold integer, 6 failureThreshold integer, 7 terminationGracePeriodSeconds integer?
ProbeHandler: 1 exec ExecAction, 2 httpGet HTTPGetAction, 3 tcpSocket TCPSocketAction, 4 grpc GRPCAction
ResourceHealth: 1 resourceID text, 2 health text, 6 message text?
ResourceStatus: 1 name text, 2 resources *ResourceHealth
SELinuxOptions: 1 user text, 2 role text, 3 type text, 4 level text
SeccompProfile: 1 type text, 2 localhostProfile text?
SecretEnvSource: 1 +localObjectReference LocalObjectReference, 2 optional flag?
SecretKeySelector: 1 +localObjectReference LocalObjectReference, 2 key text, 3 optional flag?
SecurityContext: 1 capabilities Capabilities, 2 privileged flag?, 3 seLinuxOptions SELinuxOptions,
    4 runAsUser integer?, 5 runAsNonRoot flag?, 6 readOnlyRootFilesystem flag?, 7 allowPrivilegeEscalation flag?,
    8 runAsGroup integer?, 9 procMount text?, 10 windowsOptions WindowsSecurityContextOptions,
    11 seccompProfile SeccompProfile, 12 appArmorProfile AppArmorProfile
SleepAction: 1 seconds integer
Sysctl: 1 name text, 2 value text
TCPSocketAction: 1 port IntOrString, 2 host text
Toleration: 1 key text, 2 operator text, 3 value text, 4 effect text, 5 tolerationSeconds integer?
TopologySpreadConstraint: 1 maxSkew integer, 2 topologyKey text, 3 whenUnsatisfiable text,
    4 labelSelector LabelSelector, 5 minDomains integer?, 6 nodeAffinityPolicy text?, 7 nodeTaintsPolicy text?,
    8 matchLabelKeys *text
VolumeDevice: 1 name text, 2 devicePath text
VolumeMount: 1 name text, 2 readOnly flag, 3 mountPath text, 4 subPath text, 5 mountPropagation text?,
    6 subPathExpr text, 7 recursiveReadOnly text?, 8 bindMountOptions *text
VolumeMountStatus: 1 name text, 2 mountPath text, 3 readOnly flag, 4 recursiveReadOnly text?,
    5 volumeStatus VolumeStatus
VolumeStatus: 1 image ImageVolumeStatus
WeightedPodAffinityTerm: 1 weight integer, 2 podAffinityTerm PodAffinityTerm
WindowsSecurityContextOptions: 1 gmsaCredentialSpecName text?, 2 gmsaCredentialSpec text?, 3 runAsUserName text?,
    4 hostProcess flag?
""",
    "apps/v1": """
ControllerRevision: 1 metadata ObjectMeta, 2 data RawExtension, 3 revision integer
DaemonSet: 1 metadata ObjectMeta, 2 spec DaemonSetSpec, 3 status DaemonSetStatus
DaemonSetCondition: 1 type text, 2 status text, 3 lastTransitionTime Time, 4 reason text, 5 message text
DaemonSetSpec: 1 selector LabelSelector, 2 template PodTemplateSpec, 3 updateStrategy DaemonSetUpdateStrategy,
    4 minReadySeconds integer, 6 revisionHistoryLimit integer?
DaemonSetStatus: 1 currentNumberScheduled integer, 2 numberMisscheduled integer, 3 desiredNumberScheduled integer,
    4 numberReady integer, 5 observedGeneration integer, 6 updatedNumberScheduled integer, 7 numberAvailable integer,
    8 numberUnavailable integer, 9 collisionCount integer?, 10 conditions *DaemonSetCondition
DaemonSetUpdateStrategy: 1 type text, 2 rollingUpdate RollingUpdateDaemonSet
Deployment: 1 metadata ObjectMeta, 2 spec DeploymentSpec, 3 status DeploymentStatus
DeploymentCondition: 1 type text, 2 status text, 4 reason text, 5 message text, 6 lastUpdateTime Time,
    7 lastTransitionTime Time
DeploymentSpec: 1 replicas integer?, 2 selector LabelSelector, 3 template PodTemplateSpec,
    4 strategy DeploymentStrategy, 5 minReadySeconds integer, 6 revisionHistoryLimit integer?, 7 paused flag,
    9 progressDeadlineSeconds integer?
DeploymentStatus: 1 observedGeneration integer, 2 replicas integer, 3 updatedReplicas integer,
    4 availableReplicas integer, 5 unavailableReplicas integer, 6 conditions *DeploymentCondition,
    7 readyReplicas integer, 8 collisionCount integer?, 9 terminatingReplicas integer?
DeploymentStrategy: 1 type text, 2 rollingUpdate RollingUpdateDeployment
ReplicaSet: 1 metadata ObjectMeta, 2 spec ReplicaSetSpec, 3 status ReplicaSetStatus
ReplicaSetCondition: 1 type text, 2 status text, 3 lastTransitionTime Time, 4 reason text, 5 message text
ReplicaSetSpec: 1 replicas integer?, 2 selector LabelSelector, 3 template PodTemplateSpec, 4 minReadySeconds integer
ReplicaSetStatus: 1 replicas integer, 2 fullyLabeledReplicas integer, 3 observedGeneration integer,
    4 readyReplicas integer, 5 availableReplicas integer, 6 conditions *ReplicaSetCondition,
    7 terminatingReplicas integer?
RollingUpdateDaemonSet: 1 maxUnavailable IntOrString?, 2 maxSurge IntOrString?
RollingUpdateDeployment: 1 maxUnavailable IntOrString?, 2 maxSurge IntOrString?
RollingUpdateStatefulSetStrategy: 1 partition integer?, 2 maxUnavailable IntOrString?
StatefulSet: 1 metadata ObjectMeta, 2 spec StatefulSetSpec, 3 status StatefulSetStatus
StatefulSetCondition: 1 type text, 2 status text, 3 lastTransitionTime Time, 4 reason text, 5 message text
StatefulSetOrdinals: 1 start integer
StatefulSetPersistentVolumeClaimRetentionPolicy: 1 whenDeleted text, 2 whenScaled text
StatefulSetSpec: 1 replicas integer?, 2 selector LabelSelector, 3 template PodTemplateSpec,
    4 volumeClaimTemplates *PersistentVolumeClaim, 5 serviceName text, 6 podManagementPolicy text,
    7 updateStrategy StatefulSetUpdateStrategy, 8 revisionHistoryLimit integer?, 9 minReadySeconds integer,
    10 persistentVolumeClaimRetentionPolicy StatefulSetPersistentVolumeClaimRetentionPolicy,
    11 ordinals StatefulSetOrdinals
StatefulSetStatus: 1 observedGeneration integer, 2 replicas integer, 3 readyReplicas integer,
    4 currentReplicas integer, 5 updatedReplicas integer, 6 currentRevision text, 7 updateRevision text,
    9 collisionCount integer?, 10 conditions *StatefulSetCondition, 11 availableReplicas integer
StatefulSetUpdateStrategy: 1 type text, 2 rollingUpdate RollingUpdateStatefulSetStrategy
""",
    "batch/v1": """
CronJob: 1 metadata ObjectMeta, 2 spec CronJobSpec, 3 status CronJobStatus
CronJobSpec: 1 schedule text, 2 startingDeadlineSeconds integer?, 3 concurrencyPolicy text, 4 suspend flag?,
    5 jobTemplate JobTemplateSpec, 6 successfulJobsHistoryLimit integer?, 7 failedJobsHistoryLimit integer?,
    8 timeZone text?
CronJobStatus: 1 active *ObjectReference, 4 lastScheduleTime Time, 5 lastSuccessfulTime Time
Job: 1 metadata ObjectMeta, 2 spec JobSpec, 3 status JobStatus
JobCondition: 1 type text, 2 status text, 3 lastProbeTime Time, 4 lastTransitionTime Time, 5 reason text,
    6 message text
JobSchedulingConfiguration: 1 schedulingPolicy WorkloadPodGroupSchedulingPolicy,
    2 schedulingConstraints WorkloadPodGroupSchedulingConstraints, 3 disruptionMode WorkloadPodGroupDisruptionMode,
    4 resourceClaims *WorkloadPodGroupResourceClaim
JobSpec: 1 parallelism integer?, 2 completions integer?, 3 activeDeadlineSeconds integer?, 4 selector LabelSelector,
    5 manualSelector flag?, 6 template PodTemplateSpec, 7 backoffLimit integer?, 8 ttlSecondsAfterFinished integer?,
    9 completionMode text?, 10 suspend flag?, 11 podFailurePolicy PodFailurePolicy, 12 backoffLimitPerIndex integer?,
    13 maxFailedIndexes integer?, 14 podReplacementPolicy text?, 15 managedBy text?, 16 successPolicy SuccessPolicy,
    17 scheduling JobSchedulingConfiguration
JobStatus: 1 conditions *JobCondition, 2 startTime Time, 3 completionTime Time, 4 active integer, 5 succeeded integer,
    6 failed integer, 7 completedIndexes text, 8 uncountedTerminatedPods UncountedTerminatedPods, 9 ready integer?,
    10 failedIndexes text?, 11 terminating integer?
JobTemplateSpec: 1 metadata ObjectMeta, 2 spec JobSpec
PodFailurePolicy: 1 rules *PodFailurePolicyRule
PodFailurePolicyOnExitCodesRequirement: 1 containerName text?, 2 operator text, 3 values *integer
PodFailurePolicyOnPodConditionsPattern: 1 type text, 2 status text
PodFailurePolicyRule: 1 action text, 2 onExitCodes PodFailurePolicyOnExitCodesRequirement,
    3 onPodConditions *PodFailurePolicyOnPodConditionsPattern
SuccessPolicy: 1 rules *SuccessPolicyRule
SuccessPolicyRule: 1 succeededIndexes text?, 2 succeededCount integer?
TopologyConstraint: 1 key text
UncountedTerminatedPods: 1 succeeded *text, 2 failed *text
WorkloadPodGroupAllDisruptionMode:
WorkloadPodGroupBasicSchedulingPolicy:
WorkloadPodGroupDisruptionMode: 1 single WorkloadPodGroupSingleDisruptionMode, 2 all WorkloadPodGroupAllDisruptionMode
WorkloadPodGroupGangSchedulingPolicy: 1 minCount integer?
WorkloadPodGroupResourceClaim: 1 name text, 2 resourceClaimName text?, 3 resourceClaimTemplateName text?
WorkloadPodGroupSchedulingConstraints: 1 topology *TopologyConstraint
WorkloadPodGroupSchedulingPolicy: 1 basic WorkloadPodGroupBasicSchedulingPolicy,
    2 gang WorkloadPodGroupGangSchedulingPolicy
WorkloadPodGroupSingleDisruptionMode:
""",
    "autoscaling/v1": """
CrossVersionObjectReference: 1 kind text, 2 name text, 3 apiVersion text
HorizontalPodAutoscaler: 1 metadata ObjectMeta, 2 spec HorizontalPodAutoscalerSpec,
    3 status HorizontalPodAutoscalerStatus
HorizontalPodAutoscalerSpec: 1 scaleTargetRef CrossVersionObjectReference, 2 minReplicas integer?,
    3 maxReplicas integer, 4 targetCPUUtilizationPercentage integer?
HorizontalPodAutoscalerStatus: 1 observedGeneration integer?, 2 lastScaleTime Time, 3 currentReplicas integer,
    4 desiredReplicas integer, 5 currentCPUUtilizationPercentage integer?
Scale: 1 metadata ObjectMeta, 2 spec ScaleSpec, 3 status ScaleStatus
ScaleSpec: 1 replicas integer
ScaleStatus: 1 replicas integer, 2 selector text
""",
    "autoscaling/v2": """
ContainerResourceMetricSource: 1 name text, 2 target MetricTarget, 3 container text
ContainerResourceMetricStatus: 1 name text, 2 current MetricValueStatus, 3 container text
CrossVersionObjectReference: 1 kind text, 2 name text, 3 apiVersion text
ExternalMetricSource: 1 metric MetricIdentifier, 2 target MetricTarget
ExternalMetricStatus: 1 metric MetricIdentifier, 2 current MetricValueStatus
HPAScalingPolicy: 1 type text, 2 value integer, 3 periodSeconds integer
HPAScalingRules: 1 selectPolicy text?, 2 policies *HPAScalingPolicy, 3 stabilizationWindowSeconds integer?,
    4 tolerance Quantity?
HorizontalPodAutoscaler: 1 metadata ObjectMeta, 2 spec HorizontalPodAutoscalerSpec,
    3 status HorizontalPodAutoscalerStatus
HorizontalPodAutoscalerBehavior: 1 scaleUp HPAScalingRules, 2 scaleDown HPAScalingRules
HorizontalPodAutoscalerCondition: 1 type text, 2 status text, 3 lastTransitionTime Time, 4 reason text, 5 message text,
    6 observedGeneration integer?
HorizontalPodAutoscalerSpec: 1 scaleTargetRef CrossVersionObjectReference, 2 minReplicas integer?,
    3 maxReplicas integer, 4 metrics *MetricSpec, 5 behavior HorizontalPodAutoscalerBehavior
HorizontalPodAutoscalerStatus: 1 observedGeneration integer?, 2 lastScaleTime Time, 3 currentReplicas integer,
    4 desiredReplicas integer, 5 currentMetrics *MetricStatus, 6 conditions *HorizontalPodAutoscalerCondition
MetricIdentifier: 1 name text, 2 selector LabelSelector
MetricSpec: 1 type text, 2 object ObjectMetricSource, 3 pods PodsMetricSource, 4 resource ResourceMetricSource,
    5 external ExternalMetricSource, 7 containerResource ContainerResourceMetricSource
MetricStatus: 1 type text, 2 object ObjectMetricStatus, 3 pods PodsMetricStatus, 4 resource ResourceMetricStatus,
    5 external ExternalMetricStatus, 7 containerResource ContainerResourceMetricStatus
MetricTarget: 1 type text, 2 value Quantity?, 3 averageValue Quantity?, 4 averageUtilization integer?
MetricValueStatus: 1 value Quantity?, 2 averageValue Quantity?, 3 averageUtilization integer?
ObjectMetricSource: 1 describedObject CrossVersionObjectReference, 2 target MetricTarget, 3 metric MetricIdentifier
ObjectMetricStatus: 1 metric MetricIdentifier, 2 current MetricValueStatus,
    3 describedObject CrossVersionObjectReference
PodsMetricSource: 1 metric MetricIdentifier, 2 target MetricTarget
PodsMetricStatus: 1 metric MetricIdentifier, 2 current MetricValueStatus
ResourceMetricSource: 1 name text, 2 target MetricTarget
ResourceMetricStatus: 1 name text, 2 current MetricValueStatus
""",
    "policy/v1": """
Eviction: 1 metadata ObjectMeta, 2 deleteOptions DeleteOptions
PodDisruptionBudget: 1 metadata ObjectMeta, 2 spec PodDisruptionBudgetSpec, 3 status PodDisruptionBudgetStatus
PodDisruptionBudgetSpec: 1 minAvailable IntOrString?, 2 selector LabelSelector, 3 maxUnavailable IntOrString?,
    4 unhealthyPodEvictionPolicy text?
PodDisruptionBudgetStatus: 1 observedGeneration integer, 2 disruptedPods {Time}, 3 disruptionsAllowed integer,
    4 currentHealthy integer, 5 desiredHealthy integer, 6 expectedPods integer, 7 conditions *Condition
""",
}
