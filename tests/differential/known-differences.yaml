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
- reason: 1.36 validates a VolumeAttachment's persistentVolumeName on update too.
  matches: '^VolumeAttachment \S+:update:spec\.source\.persistentVolumeName'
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
  matches: '^PersistentVolumeClaim \S+:apply.*want \["the second apply wrote"\], got null'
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
- reason: Both refuse a CRD whose type or rule is invalid, and differ in what they say of its default.
  matches: '^CustomResourceDefinition \S+\.(type|rule):\S+\s+causes[^\n]*\.default FieldValue'
