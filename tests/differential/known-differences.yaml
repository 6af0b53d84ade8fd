# Why Skiff's answer differs from the reference's. `matches` is a regular expression on the report of a case, which
# begins with its kind and ID. The first entry that matches counts.

# Kubernetes 1.36 differs from the reference, 1.34, and Skiff follows 1.36's source.
newer:
- reason: 1.36 resizes pods with pod-level resources.
  matches: '^Pod \S+:resize:.*pods with pod-level resources cannot be resized'
- reason: 1.36 resizes init containers.
  matches: '^Pod \S+:resize:.*resources for non-sidecar init containers are immutable'
- reason: 1.36 counts requestName in the key of a request mapping.
  matches: '^Pod \S+:status:status\.extendedResourceClaimStatus\.requestMappings.*requestName'
- reason: 1.34 reports an invalid resourceClaimName at `name`.
  matches: 'want[^\n]*resourceClaimStatuses\[\d+\]\.name FieldValueInvalid[^\n]*got[^\n]*resourceClaimName'
- reason: 1.36 warns about a CSIDriver with tokenRequests and without serviceAccountTokenInSecrets.
  matches: 'serviceAccountTokenInSecrets is unset'
- reason: An empty CSI or DRA driver name is only Required in 1.36; 1.34 adds Invalid.
  matches: 'want \[[^\n]*"(\S+\.(?:driver|attacher)|spec\.drivers\[\d+\]\.name) FieldValueInvalid", "\1 FieldValueRequired"'
- reason: A changed field of a StorageClass is Invalid in 1.36, and Forbidden in 1.34.
  matches: '^StorageClass \S+:update:.*updates to \w+ are forbidden'
- reason: 1.36 validates a VolumeAttachment's attacher and persistentVolumeName on update too.
  matches: '^VolumeAttachment \S+:update:spec\.(attacher|source\.persistentVolumeName):\S+\s+causes'
- reason: On an update of a ResourceClaim, 1.36 checks only that the spec is unchanged.
  matches: '^ResourceClaim \S+:update:.*got \["spec FieldValueInvalid"\]'
- reason: 1.36 reports a duplicate in a list of resource.k8s.io at the item, and 1.34 at its key.
  matches: '^Resource(Claim|Slice)\w* .*want [^\n]*\]\.\w+ FieldValueDuplicate'
- reason: A device attribute without a value is Invalid in 1.36, and Required in 1.34.
  matches: '^ResourceSlice .*attributes\[\S+\] FieldValueRequired'
- reason: 1.36 omits an empty `devices` of a ResourceSlice.
  matches: '^ResourceSlice .*spec\.devices: want null, got "\(absent\)"'
- reason: In 1.36 a ResourceSlice may not have both sharedCounters and devices.
  matches: 'only one of `sharedCounters` or `devices` is allowed'
- reason: 1.36 reports a missing maxReplicas as Required.
  matches: '^HorizontalPodAutoscaler .*spec\.maxReplicas FieldValueRequired'
- reason: 1.36 lets the resources of a suspended Job change, and reports other changes at `spec.template.spec`.
  matches: '^Job \S+:update:.*got [^\n]*"spec\.template\.spec FieldValueInvalid"'
- reason: 1.34 repeats `tolerations` in the paths of a RuntimeClass.
  matches: 'scheduling\.tolerations\.tolerations'
- reason: 1.36 warns about an unrecognized format on a type other than string too.
  matches: '^CustomResourceDefinition .*want null, got [^\n]*unrecognized format'

other:
- reason: The reference panics and drops the connection; Skiff answers 422.
  matches: 'code: want 0, got 422'
- reason: The reference writes a PersistentVolumeClaim on an unchanged second apply; Skiff does not.
  matches: '^PersistentVolumeClaim \S+:apply.*want [^\n]*"the second apply wrote"\], got'
- reason: Upstream leaves a container's claims out of one side when it compares a resize; Skiff compares them.
  matches: '^Pod \S+:resize:.*(claims\[\d+\] FieldValueNotFound|want 422, got 200.*only cpu and memory resources are mutable)'
- reason: A resize that changes other fields, which both ignore, takes them from their manager upstream.
  matches: '^Pod \S+:resize:spec\.volumes\S+\s+object\.metadata\.managedFields'
- reason: An empty `spec.resources` makes any pod BestEffort upstream; Skiff goes by the containers.
  matches: '^Pod \S+:create:spec\.resources.*qosClass: want "BestEffort"'
- reason: An empty string where a value is required is Required in Skiff, whose structs cannot tell it from none.
  matches: ':empty\n[^\n]*want [^\n]*(pathType|sideEffects) FieldValueNotSupported'
- reason: Upstream names a LimitRange that has no name by a UUID; Skiff refuses it.
  matches: '^LimitRange \S+:create:metadata\.name:\S+\s+code: want 201, got 422'
- reason: Upstream prunes the metadata in a CRD's default as it validates it; Skiff stores the CRD as sent.
  matches: '^CustomResourceDefinition \S+\.default\.metadata.*object\.spec'
- reason: Both refuse a CRD whose type or rule is invalid, and differ in what they say of its defaults and rules.
  matches: '^CustomResourceDefinition \S+\.(type|rule):\S+\s+causes[^\n]*(\.default FieldValue| InternalError)'
- reason: A value of the wrong type in an embedded resource's kind is 400 upstream, and 422 in Skiff.
  matches: 'want 400, got 422.*cannot be handled as a \w+: \S+\.(kind|apiVersion): Invalid value'
- reason: Upstream drops all managedFields when an item of a map list lacks its key; Skiff passes over the item.
  matches: '^ServiceAccount \S+:(secrets|imagePullSecrets)\[\S+\s+object\.metadata\.managedFields: want \[\]'
- reason: The reference records no manager for the creator of a ServiceCIDR.
  matches: '^ServiceCIDR \S+\s+object\.metadata\.managedFields'
- reason: An update of an ExternalName Service keeps the manager of its dropped internalTrafficPolicy in Skiff.
  matches: '^Service \S+:update\S*\s+[^\n]*f:internalTrafficPolicy: want "\(absent\)"'
- reason: Of too many binding conditions, Skiff does not also report the duplicates.
  matches: '^Resource\w+ \S+binding\w*Conditions:many\s+causes'
- reason: Both refuse an invalid name of a counter; upstream's path has the name, and Skiff's does not.
  matches: '^ResourceSlice \S+\.counters:bad-key\s+causes'
- reason: Both refuse an empty key in a PersistentVolume's node affinity; Skiff also says that it is immutable.
  matches: '^PersistentVolume \S+:update:spec\.nodeAffinity.*got \["nodeAffinity FieldValueInvalid"'
- reason: The reference ignores pod-level resources that a resize adds; Skiff refuses the change of QoS class.
  matches: '^Pod \S+:resize:spec\.resources:added.*want 200, got 422.*QOS Class'
- reason: Skiff gives an autoscaler's empty list of policies the default; upstream refuses it.
  matches: '^HorizontalPodAutoscaler \S+\.policies\S+\s+code: want 422, got 20'
- reason: Both refuse a label value that is too long; Skiff does not merge it into selectors, and has one cause fewer.
  matches: '^Pod \S+:create:metadata\.labels\S+:long\w*\s+causes[^\n]*labelSelector'
