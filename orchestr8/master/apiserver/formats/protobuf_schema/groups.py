"""Messages of the remaining API groups, including RBAC, networking and custom resource definitions."""

from __future__ import annotations

TABLES = {
    "authentication.k8s.io/v1": """
BoundObjectReference: 1 kind text, 2 apiVersion text, 3 name text, 4 uid text
SelfSubjectReview: 1 metadata ObjectMeta, 2 status SelfSubjectReviewStatus
SelfSubjectReviewStatus: 1 userInfo UserInfo
TokenRequest: 1 metadata ObjectMeta, 2 spec TokenRequestSpec, 3 status TokenRequestStatus
TokenRequestSpec: 1 audiences *text, 3 boundObjectRef BoundObjectReference, 4 expirationSeconds integer?,
    5 attestations {ExtraValue}
TokenRequestStatus: 1 token text, 2 expirationTimestamp Time
TokenReview: 1 metadata ObjectMeta, 2 spec TokenReviewSpec, 3 status TokenReviewStatus
TokenReviewSpec: 1 token text, 2 audiences *text
TokenReviewStatus: 1 authenticated flag, 2 user UserInfo, 3 error text, 4 audiences *text
UserInfo: 1 username text, 2 uid text, 3 groups *text, 4 extra {ExtraValue}
""",
    "authorization.k8s.io/v1": """
FieldSelectorAttributes: 1 rawSelector text, 2 requirements *FieldSelectorRequirement
LabelSelectorAttributes: 1 rawSelector text, 2 requirements *LabelSelectorRequirement
LocalSubjectAccessReview: 1 metadata ObjectMeta, 2 spec SubjectAccessReviewSpec, 3 status SubjectAccessReviewStatus
NonResourceAttributes: 1 path text, 2 verb text
NonResourceRule: 1 verbs *text, 2 nonResourceURLs *text
ResourceAttributes: 1 namespace text, 2 verb text, 3 group text, 4 version text, 5 resource text, 6 subresource text,
    7 name text, 8 fieldSelector FieldSelectorAttributes, 9 labelSelector LabelSelectorAttributes
ResourceRule: 1 verbs *text, 2 apiGroups *text, 3 resources *text, 4 resourceNames *text
SelfSubjectAccessReview: 1 metadata ObjectMeta, 2 spec SelfSubjectAccessReviewSpec, 3 status SubjectAccessReviewStatus
SelfSubjectAccessReviewSpec: 1 resourceAttributes ResourceAttributes, 2 nonResourceAttributes NonResourceAttributes
SelfSubjectRulesReview: 1 metadata ObjectMeta, 2 spec SelfSubjectRulesReviewSpec, 3 status SubjectRulesReviewStatus
SelfSubjectRulesReviewSpec: 1 namespace text
SubjectAccessReview: 1 metadata ObjectMeta, 2 spec SubjectAccessReviewSpec, 3 status SubjectAccessReviewStatus
SubjectAccessReviewSpec: 1 resourceAttributes ResourceAttributes, 2 nonResourceAttributes NonResourceAttributes,
    3 user text, 4 groups *text, 5 extra {ExtraValue}, 6 uid text
SubjectAccessReviewStatus: 1 allowed flag, 2 reason text, 3 evaluationError text, 4 denied flag
SubjectRulesReviewStatus: 1 resourceRules *ResourceRule, 2 nonResourceRules *NonResourceRule, 3 incomplete flag,
    4 evaluationError text
""",
    "rbac.authorization.k8s.io/v1": """
AggregationRule: 1 clusterRoleSelectors *LabelSelector
ClusterRole: 1 metadata ObjectMeta, 2 rules *PolicyRule, 3 aggregationRule AggregationRule
ClusterRoleBinding: 1 metadata ObjectMeta, 2 subjects *Subject, 3 roleRef RoleRef
PolicyRule: 1 verbs *text, 2 apiGroups *text, 3 resources *text, 4 resourceNames *text, 5 nonResourceURLs *text
Role: 1 metadata ObjectMeta, 2 rules *PolicyRule
RoleBinding: 1 metadata ObjectMeta, 2 subjects *Subject, 3 roleRef RoleRef
RoleRef: 1 apiGroup text, 2 kind text, 3 name text
Subject: 1 kind text, 2 apiGroup text, 3 name text, 4 namespace text
""",
    "certificates.k8s.io/v1": """
CertificateSigningRequest: 1 metadata ObjectMeta, 2 spec CertificateSigningRequestSpec,
    3 status CertificateSigningRequestStatus
CertificateSigningRequestCondition: 1 type text, 2 reason text, 3 message text, 4 lastUpdateTime Time,
    5 lastTransitionTime Time, 6 status text
CertificateSigningRequestSpec: 1 request bytes, 2 username text, 3 uid text, 4 groups *text, 5 usages *text,
    6 extra {ExtraValue}, 7 signerName text, 8 expirationSeconds integer?
CertificateSigningRequestStatus: 1 conditions *CertificateSigningRequestCondition, 2 certificate bytes
ClusterTrustBundle: 1 metadata ObjectMeta, 2 spec ClusterTrustBundleSpec
ClusterTrustBundleSpec: 1 signerName text, 2 trustBundle text
PodCertificateRequest: 1 metadata ObjectMeta, 2 spec PodCertificateRequestSpec, 3 status PodCertificateRequestStatus
PodCertificateRequestSpec: 1 signerName text, 2 podName text, 3 podUID text, 4 serviceAccountName text,
    5 serviceAccountUID text, 6 nodeName text, 7 nodeUID text, 8 maxExpirationSeconds integer?,
    11 unverifiedUserAnnotations {text}, 12 stubPKCS10Request bytes
PodCertificateRequestStatus: 1 conditions *Condition, 2 certificateChain text, 4 notBefore Time, 5 beginRefreshAt Time,
    6 notAfter Time
""",
    "networking.k8s.io/v1": """
HTTPIngressPath: 1 path text, 2 backend IngressBackend, 3 pathType text?
HTTPIngressRuleValue: 1 paths *HTTPIngressPath
IPAddress: 1 metadata ObjectMeta, 2 spec IPAddressSpec
IPAddressSpec: 1 parentRef ParentReference
IPBlock: 1 cidr text, 2 except *text
Ingress: 1 metadata ObjectMeta, 2 spec IngressSpec, 3 status IngressStatus
IngressBackend: 3 resource TypedLocalObjectReference, 4 service IngressServiceBackend
IngressClass: 1 metadata ObjectMeta, 2 spec IngressClassSpec
IngressClassParametersReference: 1 apiGroup text?, 2 kind text, 3 name text, 4 scope text?, 5 namespace text?
IngressClassSpec: 1 controller text, 2 parameters IngressClassParametersReference
IngressLoadBalancerIngress: 1 ip text, 2 hostname text, 4 ports *IngressPortStatus
IngressLoadBalancerStatus: 1 ingress *IngressLoadBalancerIngress
IngressPortStatus: 1 port integer, 2 protocol text, 3 error text?
IngressRule: 1 host text, 2 +ingressRuleValue IngressRuleValue
IngressRuleValue: 1 http HTTPIngressRuleValue
IngressServiceBackend: 1 name text, 2 port ServiceBackendPort
IngressSpec: 1 defaultBackend IngressBackend, 2 tls *IngressTLS, 3 rules *IngressRule, 4 ingressClassName text?
IngressStatus: 1 loadBalancer IngressLoadBalancerStatus
IngressTLS: 1 hosts *text, 2 secretName text
NetworkPolicy: 1 metadata ObjectMeta, 2 spec NetworkPolicySpec
NetworkPolicyEgressRule: 1 ports *NetworkPolicyPort, 2 to *NetworkPolicyPeer
NetworkPolicyIngressRule: 1 ports *NetworkPolicyPort, 2 from *NetworkPolicyPeer
NetworkPolicyPeer: 1 podSelector LabelSelector, 2 namespaceSelector LabelSelector, 3 ipBlock IPBlock
NetworkPolicyPort: 1 protocol text?, 2 port IntOrString?, 3 endPort integer?
NetworkPolicySpec: 1 podSelector LabelSelector, 2 ingress *NetworkPolicyIngressRule, 3 egress *NetworkPolicyEgressRule,
    4 policyTypes *text
ParentReference: 1 group text, 2 resource text, 3 namespace text, 4 name text
ServiceBackendPort: 1 name text, 2 number integer
ServiceCIDR: 1 metadata ObjectMeta, 2 spec ServiceCIDRSpec, 3 status ServiceCIDRStatus
ServiceCIDRSpec: 1 cidrs *text
ServiceCIDRStatus: 1 conditions *Condition
""",
    "discovery.k8s.io/v1": """
Endpoint: 1 addresses *text, 2 conditions EndpointConditions, 3 hostname text?, 4 targetRef ObjectReference,
    5 deprecatedTopology {text}, 6 nodeName text?, 7 zone text?, 8 hints EndpointHints
EndpointConditions: 1 ready flag?, 2 serving flag?, 3 terminating flag?
EndpointHints: 1 forZones *ForZone, 2 forNodes *ForNode
EndpointPort: 1 name text?, 2 protocol text?, 3 port integer?, 4 appProtocol text?
EndpointSlice: 1 metadata ObjectMeta, 2 endpoints *Endpoint, 3 ports *EndpointPort, 4 addressType text
ForNode: 1 name text
ForZone: 1 name text
""",
    "storage.k8s.io/v1": """
StorageClass: 1 metadata ObjectMeta, 2 provisioner text, 3 parameters {text}, 4 reclaimPolicy text?,
    5 mountOptions *text, 6 allowVolumeExpansion flag?, 7 volumeBindingMode text?,
    8 allowedTopologies *TopologySelectorTerm
""",
    "storagemigration.k8s.io/v1": """
StorageVersionMigration: 1 metadata ObjectMeta, 2 spec StorageVersionMigrationSpec,
    3 status StorageVersionMigrationStatus
StorageVersionMigrationSpec: 1 resource GroupResource
StorageVersionMigrationStatus: 1 conditions *Condition, 2 resourceVersion text
""",
    "flowcontrol.apiserver.k8s.io/v1": """
ExemptPriorityLevelConfiguration: 1 nominalConcurrencyShares integer?, 2 lendablePercent integer?
FlowDistinguisherMethod: 1 type text
FlowSchema: 1 metadata ObjectMeta, 2 spec FlowSchemaSpec, 3 status FlowSchemaStatus
FlowSchemaCondition: 1 type text, 2 status text, 3 lastTransitionTime Time, 4 reason text, 5 message text
FlowSchemaSpec: 1 priorityLevelConfiguration PriorityLevelConfigurationReference, 2 matchingPrecedence integer,
    3 distinguisherMethod FlowDistinguisherMethod, 4 rules *PolicyRulesWithSubjects
FlowSchemaStatus: 1 conditions *FlowSchemaCondition
GroupSubject: 1 name text
LimitResponse: 1 type text, 2 queuing QueuingConfiguration
LimitedPriorityLevelConfiguration: 1 nominalConcurrencyShares integer?, 2 limitResponse LimitResponse,
    3 lendablePercent integer?, 4 borrowingLimitPercent integer?
NonResourcePolicyRule: 1 verbs *text, 6 nonResourceURLs *text
PolicyRulesWithSubjects: 1 subjects *Subject, 2 resourceRules *ResourcePolicyRule,
    3 nonResourceRules *NonResourcePolicyRule
PriorityLevelConfiguration: 1 metadata ObjectMeta, 2 spec PriorityLevelConfigurationSpec,
    3 status PriorityLevelConfigurationStatus
PriorityLevelConfigurationCondition: 1 type text, 2 status text, 3 lastTransitionTime Time, 4 reason text,
    5 message text
PriorityLevelConfigurationReference: 1 name text
PriorityLevelConfigurationSpec: 1 type text, 2 limited LimitedPriorityLevelConfiguration,
    3 exempt ExemptPriorityLevelConfiguration
PriorityLevelConfigurationStatus: 1 conditions *PriorityLevelConfigurationCondition
QueuingConfiguration: 1 queues integer, 2 handSize integer, 3 queueLengthLimit integer
ResourcePolicyRule: 1 verbs *text, 2 apiGroups *text, 3 resources *text, 4 clusterScope flag, 5 namespaces *text
ServiceAccountSubject: 1 namespace text, 2 name text
Subject: 1 kind text, 2 user UserSubject, 3 group GroupSubject, 4 serviceAccount ServiceAccountSubject
UserSubject: 1 name text
""",
    "scheduling.k8s.io/v1": """
PriorityClass: 1 metadata ObjectMeta, 2 value integer, 3 globalDefault flag, 4 description text,
    5 preemptionPolicy text?
""",
    "node.k8s.io/v1": """
Overhead: 1 podFixed {Quantity}
RuntimeClass: 1 metadata ObjectMeta, 2 handler text, 3 overhead Overhead, 4 scheduling Scheduling
Scheduling: 1 nodeSelector {text}, 2 tolerations *Toleration
""",
    "coordination.k8s.io/v1": """
Lease: 1 metadata ObjectMeta, 2 spec LeaseSpec
LeaseSpec: 1 holderIdentity text?, 2 leaseDurationSeconds integer?, 3 acquireTime MicroTime, 4 renewTime MicroTime,
    5 leaseTransitions integer?, 6 strategy text?, 7 preferredHolder text?
""",
    "events.k8s.io/v1": """
Event: 1 metadata ObjectMeta, 2 eventTime MicroTime, 3 series EventSeries, 4 reportingController text,
    5 reportingInstance text, 6 action text, 7 reason text, 8 regarding ObjectReference, 9 related ObjectReference,
    10 note text, 11 type text, 12 deprecatedSource EventSource, 13 deprecatedFirstTimestamp Time,
    14 deprecatedLastTimestamp Time, 15 deprecatedCount integer
EventSeries: 1 count integer, 2 lastObservedTime MicroTime
""",
    "admissionregistration.k8s.io/v1": """
ApplyConfiguration: 1 expression text
AuditAnnotation: 1 key text, 2 valueExpression text
ExpressionWarning: 2 fieldRef text, 3 warning text
JSONPatch: 1 expression text
MatchCondition: 1 name text, 2 expression text
MatchResources: 1 namespaceSelector LabelSelector, 2 objectSelector LabelSelector,
    3 resourceRules *NamedRuleWithOperations, 4 excludeResourceRules *NamedRuleWithOperations, 7 matchPolicy text?
MutatingAdmissionPolicy: 1 metadata ObjectMeta, 2 spec MutatingAdmissionPolicySpec
MutatingAdmissionPolicyBinding: 1 metadata ObjectMeta, 2 spec MutatingAdmissionPolicyBindingSpec
MutatingAdmissionPolicyBindingSpec: 1 policyName text, 2 paramRef ParamRef, 3 matchResources MatchResources
MutatingAdmissionPolicySpec: 1 paramKind ParamKind, 2 matchConstraints MatchResources, 3 variables *Variable,
    4 mutations *Mutation, 5 failurePolicy text?, 6 matchConditions *MatchCondition, 7 reinvocationPolicy text
MutatingWebhook: 1 name text, 2 clientConfig WebhookClientConfig, 3 rules *RuleWithOperations, 4 failurePolicy text?,
    5 namespaceSelector LabelSelector, 6 sideEffects text?, 7 timeoutSeconds integer?, 8 admissionReviewVersions *text,
    9 matchPolicy text?, 10 reinvocationPolicy text?, 11 objectSelector LabelSelector,
    12 matchConditions *MatchCondition
MutatingWebhookConfiguration: 1 metadata ObjectMeta, 2 webhooks *MutatingWebhook
Mutation: 2 patchType text, 3 applyConfiguration ApplyConfiguration, 4 jsonPatch JSONPatch
NamedRuleWithOperations: 1 resourceNames *text, 2 +ruleWithOperations RuleWithOperations
ParamKind: 1 apiVersion text, 2 kind text
ParamRef: 1 name text, 2 namespace text, 3 selector LabelSelector, 4 parameterNotFoundAction text?
Rule: 1 apiGroups *text, 2 apiVersions *text, 3 resources *text, 4 scope text?
RuleWithOperations: 1 operations *text, 2 +rule Rule
ServiceReference: 1 namespace text, 2 name text, 3 path text?, 4 port integer?
TypeChecking: 1 expressionWarnings *ExpressionWarning
ValidatingAdmissionPolicy: 1 metadata ObjectMeta, 2 spec ValidatingAdmissionPolicySpec,
    3 status ValidatingAdmissionPolicyStatus
ValidatingAdmissionPolicyBinding: 1 metadata ObjectMeta, 2 spec ValidatingAdmissionPolicyBindingSpec
ValidatingAdmissionPolicyBindingSpec: 1 policyName text, 2 paramRef ParamRef, 3 matchResources MatchResources,
    4 validationActions *text
ValidatingAdmissionPolicySpec: 1 paramKind ParamKind, 2 matchConstraints MatchResources, 3 validations *Validation,
    4 failurePolicy text?, 5 auditAnnotations *AuditAnnotation, 6 matchConditions *MatchCondition,
    7 variables *Variable
ValidatingAdmissionPolicyStatus: 1 observedGeneration integer, 2 typeChecking TypeChecking, 3 conditions *Condition
ValidatingWebhook: 1 name text, 2 clientConfig WebhookClientConfig, 3 rules *RuleWithOperations, 4 failurePolicy text?,
    5 namespaceSelector LabelSelector, 6 sideEffects text?, 7 timeoutSeconds integer?, 8 admissionReviewVersions *text,
    9 matchPolicy text?, 10 objectSelector LabelSelector, 11 matchConditions *MatchCondition
ValidatingWebhookConfiguration: 1 metadata ObjectMeta, 2 webhooks *ValidatingWebhook
Validation: 1 expression text, 2 message text, 3 reason text?, 4 messageExpression text
Variable: 1 name text, 2 expression text
WebhookClientConfig: 1 service ServiceReference, 2 caBundle bytes, 3 url text?
""",
    "apiextensions.k8s.io/v1": """
CustomResourceColumnDefinition: 1 name text, 2 type text, 3 format text, 4 description text, 5 priority integer,
    6 jsonPath text
CustomResourceConversion: 1 strategy text, 2 webhook WebhookConversion
CustomResourceDefinition: 1 metadata ObjectMeta, 2 spec CustomResourceDefinitionSpec,
    3 status CustomResourceDefinitionStatus
CustomResourceDefinitionCondition: 1 type text, 2 status text, 3 lastTransitionTime Time, 4 reason text,
    5 message text, 6 observedGeneration integer
CustomResourceDefinitionNames: 1 plural text, 2 singular text, 3 shortNames *text, 4 kind text, 5 listKind text,
    6 categories *text
CustomResourceDefinitionSpec: 1 group text, 3 names CustomResourceDefinitionNames, 4 scope text,
    7 versions *CustomResourceDefinitionVersion, 9 conversion CustomResourceConversion, 10 preserveUnknownFields flag
CustomResourceDefinitionStatus: 1 conditions *CustomResourceDefinitionCondition,
    2 acceptedNames CustomResourceDefinitionNames, 3 storedVersions *text, 4 observedGeneration integer
CustomResourceDefinitionVersion: 1 name text, 2 served flag, 3 storage flag, 4 schema CustomResourceValidation,
    5 subresources CustomResourceSubresources, 6 additionalPrinterColumns *CustomResourceColumnDefinition,
    7 deprecated flag, 8 deprecationWarning text?, 9 selectableFields *SelectableField
CustomResourceSubresourceScale: 1 specReplicasPath text, 2 statusReplicasPath text, 3 labelSelectorPath text?
CustomResourceSubresourceStatus:
CustomResourceSubresources: 1 status CustomResourceSubresourceStatus, 2 scale CustomResourceSubresourceScale
CustomResourceValidation: 1 openAPIV3Schema JSONSchemaProps
ExternalDocumentation: 1 description text, 2 url text
JSON: 1 =raw json
JSONSchemaProps: 1 id text, 2 $schema text, 3 $ref text?, 4 description text, 5 type text, 6 format text, 7 title text,
    8 default JSON, 9 maximum number?, 10 exclusiveMaximum flag, 11 minimum number?, 12 exclusiveMinimum flag,
    13 maxLength integer?, 14 minLength integer?, 15 pattern text, 16 maxItems integer?, 17 minItems integer?,
    18 uniqueItems flag, 19 multipleOf number?, 20 enum *JSON, 21 maxProperties integer?, 22 minProperties integer?,
    23 required *text, 24 items JSONSchemaPropsOrArray, 25 allOf *JSONSchemaProps, 26 oneOf *JSONSchemaProps,
    27 anyOf *JSONSchemaProps, 28 not JSONSchemaProps, 29 properties {JSONSchemaProps},
    30 additionalProperties JSONSchemaPropsOrBool, 31 patternProperties {JSONSchemaProps},
    32 dependencies {JSONSchemaPropsOrStringArray}, 33 additionalItems JSONSchemaPropsOrBool,
    34 definitions {JSONSchemaProps}, 35 externalDocs ExternalDocumentation, 36 example JSON, 37 nullable flag,
    38 x-kubernetes-preserve-unknown-fields flag?, 39 x-kubernetes-embedded-resource flag,
    40 x-kubernetes-int-or-string flag, 41 x-kubernetes-list-map-keys *text, 42 x-kubernetes-list-type text?,
    43 x-kubernetes-map-type text?, 44 x-kubernetes-validations *ValidationRule
JSONSchemaPropsOrArray: 1 =schema JSONSchemaProps, 2 =jSONSchemas *JSONSchemaProps
JSONSchemaPropsOrBool: 1 =allows flag, 2 =schema JSONSchemaProps
JSONSchemaPropsOrStringArray: 1 =schema JSONSchemaProps, 2 =property *text
SelectableField: 1 jsonPath text
ServiceReference: 1 namespace text, 2 name text, 3 path text?, 4 port integer?
ValidationRule: 1 rule text, 2 message text, 3 messageExpression text, 4 reason text?, 5 fieldPath text,
    6 optionalOldSelf flag?
WebhookClientConfig: 1 service ServiceReference, 2 caBundle bytes, 3 url text?
WebhookConversion: 2 clientConfig WebhookClientConfig, 3 conversionReviewVersions *text
""",
    "apiregistration.k8s.io/v1": """
APIService: 1 metadata ObjectMeta, 2 spec APIServiceSpec, 3 status APIServiceStatus
APIServiceCondition: 1 type text, 2 status text, 3 lastTransitionTime Time, 4 reason text, 5 message text
APIServiceSpec: 1 service ServiceReference, 2 group text, 3 version text, 4 insecureSkipTLSVerify flag,
    5 caBundle bytes, 7 groupPriorityMinimum integer, 8 versionPriority integer
APIServiceStatus: 1 conditions *APIServiceCondition
ServiceReference: 1 namespace text, 2 name text, 3 port integer?
""",
}
