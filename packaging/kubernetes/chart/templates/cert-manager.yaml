{{- include "highwater.inspect" . }}
{{- if eq .cluster.source "cert-manager" }}
{{- $values := .Values.security.certManager }}
{{- $service := printf "highwater.%s.svc" .Release.Namespace }}
{{- if not $values.issuerRef }}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  {{- include "highwater.metadata" (dict "root" $ "name" "highwater-self-signed") | nindent 2 }}
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "highwater.metadata" (dict "root" $ "name" "highwater-nodes-ca") | nindent 2 }}
spec:
  secretName: highwater-nodes-ca
  issuerRef: { name: highwater-self-signed }
  isCA: true
  commonName: Highwater nodes
  duration: 87600h
  # After a renewal with a new key, brokers with old and new certificates would refuse each other.
  privateKey: { algorithm: ECDSA, rotationPolicy: Never }
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  {{- include "highwater.metadata" (dict "root" $ "name" "highwater-nodes") | nindent 2 }}
spec:
  ca: { secretName: highwater-nodes-ca }
{{- end }}
{{- range $number := until (int .Values.replicas) }}
{{- $pod := printf "highwater-%d" $number }}
{{- $certified := include "highwater.certified" (list $ $pod) | fromJson }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "highwater.metadata" (dict "root" $ "name" $pod) | nindent 2 }}
spec:
  secretName: {{ $pod }}-tls
  issuerRef: {{ $values.issuerRef | default (dict "name" "highwater-nodes") | toJson }}
  commonName: {{ $pod }}
  # The node id. Brokers accept each other only if the part before it is the same.
  uris: ["highwater://{{ $service }}/node/{{ index $.cluster.ids $number }}"]
  dnsNames: {{ toJson $certified.names }}
  ipAddresses: {{ toJson $certified.addresses }}
  usages: [digital signature, server auth, client auth]
  duration: {{ $values.duration }}
  privateKey: {{ merge (dict "rotationPolicy" "Always") $values.privateKey | toJson }}
{{- end }}
{{- end }}
