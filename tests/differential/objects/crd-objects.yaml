apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: ships.example.com
  annotations: {differential/install: "true"}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: ships, kind: Ship}
  versions:
  - name: v1
    served: true
    storage: true
    subresources:
      status: {}
      scale: {specReplicasPath: .spec.size, statusReplicasPath: .status.size, labelSelectorPath: .status.selector}
    schema:
      openAPIV3Schema:
        type: object
        required: [spec]
        properties:
          spec:
            type: object
            required: [name]
            x-kubernetes-validations:
            - {rule: "!has(self.size) || self.size != 0", message: must not be zero, fieldPath: .size}
            properties:
              name: {type: string, pattern: '^[a-z]+\d?$', minLength: 2, maxLength: 20}
              class: {type: string, enum: [Cargo, Cruise], default: Cargo, x-kubernetes-validations: [{rule: self == oldSelf}]}
              size: {type: integer}
              decks: {type: integer, minimum: 1, maximum: 10, exclusiveMaximum: true, multipleOf: 2}
              draft: {type: number, minimum: 0.5, exclusiveMinimum: true, multipleOf: 0.25}
              note: {type: string, nullable: true}
              port: {x-kubernetes-int-or-string: true, anyOf: [{type: integer}, {type: string}], pattern: '^\d+%$'}
              tags: {type: array, x-kubernetes-list-type: set, minItems: 1, maxItems: 3, items: {type: string}}
              crew:
                type: array
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys: [name, deck]
                items:
                  type: object
                  required: [name]
                  properties: {name: {type: string}, deck: {type: integer, default: 1}, awake: {type: boolean}}
              cargo: {type: object, minProperties: 1, maxProperties: 2, additionalProperties: {type: integer, minimum: 1}}
              engine:
                type: object
                properties: {diesel: {type: string}, sail: {type: string}, power: {type: integer}}
                oneOf: [{required: [diesel]}, {required: [sail]}]
                allOf: [{properties: {power: {minimum: 1}}}]
                anyOf: [{required: [power]}, {properties: {diesel: {maxLength: 1}}}]
                not: {properties: {power: {enum: [0]}}, required: [power]}
              tender: {type: object, x-kubernetes-embedded-resource: true, x-kubernetes-preserve-unknown-fields: true}
              formats:
                type: object
                properties:
                  bson: {type: string, format: bsonobjectid}
                  uri: {type: string, format: uri}
                  email: {type: string, format: email}
                  hostname: {type: string, format: hostname}
                  ipv4: {type: string, format: ipv4}
                  ipv6: {type: string, format: ipv6}
                  cidr: {type: string, format: cidr}
                  mac: {type: string, format: mac}
                  uuid: {type: string, format: uuid4}
                  isbn: {type: string, format: isbn}
                  card: {type: string, format: creditcard}
                  ssn: {type: string, format: ssn}
                  hex: {type: string, format: hexcolor}
                  rgb: {type: string, format: rgbcolor}
                  byte: {type: string, format: byte}
                  date: {type: string, format: date}
                  duration: {type: string, format: duration}
                  time: {type: string, format: date-time}
          status:
            type: object
            properties:
              size: {type: integer}
              selector: {type: string}
              phase: {type: string, enum: [Moored, Sailing]}
              ports: {type: array, x-kubernetes-list-type: set, items: {type: string, minLength: 2}}
---
apiVersion: example.com/v1
kind: Ship
metadata: {name: scalars, finalizers: [example.com/keep]}
spec: {name: ada1, class: Cruise, size: 2, decks: 4, draft: 1.25, note: new, port: 50%}
status: {size: 1, selector: a=b, phase: Moored, ports: [oslo, riga]}
---
apiVersion: example.com/v1
kind: Ship
metadata: {name: containers}
spec:
  name: bea
  tags: [red, green]
  crew: [{name: ann, deck: 2, awake: true}, {name: bob}]
  cargo: {tea: 3, rum: 4}
  engine: {diesel: marine, power: 5}
  tender:
    apiVersion: v1
    kind: Pod
    metadata: {name: small, namespace: default, labels: {app: tender}}
    spec: {anything: 1}
---
apiVersion: example.com/v1
kind: Ship
metadata: {name: formats}
spec:
  name: cyd
  formats:
    bson: 507f1f77bcf86cd799439011
    uri: https://example.com/a
    email: jo@example.com
    hostname: my-host.example.com
    ipv4: 10.0.0.1
    ipv6: 2001:db8::1
    cidr: 10.0.0.0/8
    mac: 00:00:5e:00:53:01
    uuid: 025b0d74-00a2-4048-bf57-227c5111bb34
    isbn: 978-0321751041
    card: 4111-1111-1111-1111
    ssn: 111-11-1111
    hex: "#ffffff"
    rgb: rgb(0,10,255)
    byte: YWJjZA==
    date: "2024-02-29"
    duration: 1h30m
    time: "2024-02-29T01:02:03Z"
