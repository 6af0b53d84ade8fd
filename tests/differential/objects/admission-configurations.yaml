# The webhooks match only a resource that does not exist, so they are never called.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: validating}
webhooks:
- name: url.example.com
  admissionReviewVersions: [v1, v1beta1]
  sideEffects: None
  failurePolicy: Ignore
  matchPolicy: Exact
  timeoutSeconds: 1
  clientConfig: {url: "https://localhost:1/validate"}
  namespaceSelector: {matchLabels: {admission: never}}
  objectSelector:
    matchExpressions: [{key: admission, operator: In, values: [never]}]
  matchConditions:
  - {name: not-a-node, expression: "!('system:nodes' in request.userInfo.groups)"}
  rules:
  - operations: [CREATE, UPDATE]
    apiGroups: [admission.example.com]
    apiVersions: [v1]
    resources: [absents, absents/status]
    scope: Namespaced
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata: {name: mutating}
webhooks:
- name: service.example.com
  admissionReviewVersions: [v1]
  sideEffects: NoneOnDryRun
  reinvocationPolicy: IfNeeded
  clientConfig:
    caBundle: Y2E=
    service: {namespace: absent, name: webhook, path: /mutate/v1, port: 8443}
  rules:
  - {operations: ["*"], apiGroups: [admission.example.com], apiVersions: ["*"], resources: [absents]}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: policy}
spec:
  failurePolicy: Ignore
  paramKind: {apiVersion: v1, kind: ConfigMap}
  matchConstraints:
    matchPolicy: Exact
    namespaceSelector: {matchLabels: {admission: never}}
    resourceRules:
    - {operations: [CREATE], apiGroups: [admission.example.com], apiVersions: [v1], resources: [absents]}
    excludeResourceRules:
    - operations: ["*"]
      apiGroups: ["*"]
      apiVersions: ["*"]
      resources: ["*"]
      resourceNames: [exempt]
      scope: Cluster
  matchConditions:
  - {name: may-not-scale, expression: "!authorizer.requestResource.subresource('scale').check('update').allowed()"}
  variables:
  - {name: limit, expression: "int(params.data.limit)"}
  validations:
  - expression: object.spec.replicas <= variables.limit
    message: too many replicas
    messageExpression: "'at most ' + string(variables.limit)"
    reason: Forbidden
  auditAnnotations:
  - {key: replicas, valueExpression: "string(object.spec.replicas)"}
status:
  observedGeneration: 1
  typeChecking:
    expressionWarnings: [{fieldRef: "spec.validations[0].expression", warning: undefined field}]
  conditions:
  - {type: Ready, status: "True", reason: Checked, message: checked, lastTransitionTime: "2024-01-01T00:00:00Z"}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: by-name}
spec:
  policyName: absent
  validationActions: [Deny, Audit]
  paramRef: {name: limits, namespace: default, parameterNotFoundAction: Allow}
  matchResources:
    objectSelector: {matchLabels: {admission: never}}
    resourceRules:
    - {operations: [UPDATE], apiGroups: [admission.example.com], apiVersions: [v1], resources: [absents]}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: by-selector}
spec:
  policyName: absent
  validationActions: [Warn]
  paramRef:
    selector: {matchLabels: {limits: replicas}}
    parameterNotFoundAction: Deny
