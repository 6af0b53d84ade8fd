apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
spec:
  clusterIP: None
  selector: {app: {{ .Release.Name }}}
  ports:
    - {name: http, port: 8080}
---
# Each replica has a volume of its own; the notes are on the first.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-first
spec:
  selector: {statefulset.kubernetes.io/pod-name: {{ .Release.Name }}-0}
  ports:
    - {name: http, port: 8080}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ .Release.Name }}
spec:
  tls:
    - hosts: [{{ .Values.host | quote }}]
      secretName: {{ .Release.Name }}-tls
  rules:
    - host: {{ .Values.host | quote }}
      http:
        paths:
          - path: /cgi-bin/notes
            pathType: Exact
            backend:
              service: {name: {{ .Release.Name }}-first, port: {name: http}}
          - path: /cgi-bin/work
            pathType: Exact
            backend:
              service: {name: {{ .Release.Name }}, port: {name: http}}
---
{{- /* A certificate from a CA of its own, which upgrades keep. */}}
{{- $name := print .Release.Name "-tls" }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
type: kubernetes.io/tls
{{- with lookup "v1" "Secret" .Release.Namespace $name }}
data: {{ toJson .data }}
{{- else }}
{{- $ca := genCA "notes CA" 365 }}
{{- $certificate := genSignedCert .Values.host nil (list .Values.host) 365 $ca }}
data:
  ca.crt: {{ b64enc $ca.Cert }}
  tls.crt: {{ b64enc $certificate.Cert }}
  tls.key: {{ b64enc $certificate.Key }}
{{- end }}
