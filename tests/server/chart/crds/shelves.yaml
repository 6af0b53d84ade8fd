apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: shelves.example.com
spec:
  group: example.com
  scope: Namespaced
  names: {kind: Shelf, plural: shelves}
  versions:
  - name: v1
    served: true
    storage: true
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec:
            type: object
            properties:
              image: {type: string, maxLength: 100}
              rows:
                type: array
                items:
                  type: object
                  properties:
                    name: {type: string}
                    height: {type: integer, default: 30}
            x-kubernetes-validations: [{rule: "self.image.contains(':')"}]
