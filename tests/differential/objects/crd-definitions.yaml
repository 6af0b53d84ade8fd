apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: ferries.spec.example.com
  annotations: {differential/keep-name: "true"}
spec:
  group: spec.example.com
  scope: Namespaced
  names: {plural: ferries, singular: ferry, kind: Ferry, listKind: FerryList, shortNames: [fy], categories: [all]}
  conversion: {strategy: None}
  versions:
  - name: v1
    served: true
    storage: true
    subresources:
      status: {}
      scale: {specReplicasPath: .spec.size, statusReplicasPath: .status.size, labelSelectorPath: .status.selector}
    additionalPrinterColumns:
    - {name: Size, type: integer, format: int32, jsonPath: .spec.size, priority: 1, description: The size.}
    selectableFields: [{jsonPath: .spec.size}]
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec: {type: object, properties: {size: {type: integer}}}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: barges.versions.k8s.io
  annotations: {differential/keep-name: "true", api-approved.kubernetes.io: "https://example.com/pull/1"}
spec:
  group: versions.k8s.io
  scope: Cluster
  names: {plural: barges, kind: Barge}
  conversion:
    strategy: Webhook
    webhook:
      conversionReviewVersions: [v1, v1beta1]
      clientConfig:
        service: {namespace: default, name: converter, path: /convert, port: 8443}
  versions:
  - name: v1
    served: false
    storage: true
    subresources: {status: {}}
    additionalPrinterColumns: [{name: Age, type: date, jsonPath: .metadata.creationTimestamp}]
    selectableFields: [{jsonPath: .color}]
    schema: {openAPIV3Schema: {type: object, properties: {color: {type: string}}}}
  - name: v1beta1
    served: false
    storage: false
    deprecated: true
    deprecationWarning: Use v1.
    schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: yachts.values.example.com
  annotations: {differential/keep-name: "true"}
spec:
  group: values.example.com
  scope: Namespaced
  names: {plural: yachts, kind: Yacht}
  versions:
  - name: v1
    served: true
    storage: true
    schema:
      openAPIV3Schema:
        type: object
        required: [name]
        oneOf: [{required: [name]}, {properties: {size: {minimum: 1}}}]
        properties:
          metadata: {type: object, properties: {name: {type: string, maxLength: 20}}}
          name: {type: string, pattern: '^[a-z]+\d?$', minLength: 1, maxLength: 9, default: ab, enum: [ab, cd], title: Name}
          size: {type: integer, format: int64, minimum: 1, maximum: 9, exclusiveMaximum: true, multipleOf: 2, default: 4}
          since: {type: string, format: date, nullable: true, default: "2024-01-02", not: {maxLength: 1}}
          port: {x-kubernetes-int-or-string: true, anyOf: [{type: integer}, {type: string}]}
          sail: {type: object, default: {area: 1}, properties: {area: {type: number}}, x-kubernetes-map-type: atomic}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: tankers.lists.example.com
  annotations: {differential/keep-name: "true"}
spec:
  group: lists.example.com
  scope: Namespaced
  names: {plural: tankers, kind: Tanker}
  versions:
  - name: v1
    served: true
    storage: true
    schema:
      openAPIV3Schema:
        type: object
        properties:
          tags: {type: array, x-kubernetes-list-type: set, items: {type: string}, default: [a], minItems: 1}
          crew:
            type: array
            x-kubernetes-list-type: map
            x-kubernetes-list-map-keys: [name, deck]
            items:
              type: object
              required: [name]
              properties: {name: {type: string}, deck: {type: integer, default: 1}}
          cargo: {type: object, maxProperties: 4, additionalProperties: {type: boolean}}
          tender:
            type: object
            x-kubernetes-embedded-resource: true
            x-kubernetes-preserve-unknown-fields: true
            default: {apiVersion: v1, kind: Pod, metadata: {name: a}}
            properties: {kind: {type: string, default: Pod}}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: tugs.rules.example.com
  annotations: {differential/keep-name: "true"}
spec:
  group: rules.example.com
  scope: Namespaced
  names: {plural: tugs, kind: Tug}
  versions:
  - name: v1
    served: true
    storage: true
    schema:
      openAPIV3Schema:
        type: object
        x-kubernetes-validations:
        - {rule: self.size < 10, message: too large, reason: FieldValueForbidden, fieldPath: .size}
        - {rule: "!oldSelf.hasValue() || self.size >= oldSelf.value().size", optionalOldSelf: true, messageExpression: "'it shrinks'"}
        properties:
          size: {type: integer, default: 2, x-kubernetes-validations: [{rule: self > 0}]}
          ropes:
            type: array
            maxItems: 10
            x-kubernetes-validations: [{rule: "self.all(a, self.exists_one(b, a == b))"}]
            items: {type: string, maxLength: 20, x-kubernetes-validations: [{rule: "self.matches('^[a-z]+$')"}]}
