{{- if .Values.shrinkGuard.admissionPolicy }}
{{- $name := include "exequatur.name" . }}
{{- /* These objects belong to no namespace. Neither part has a dot, so two regions never get the same name. */}}
{{- $policy := printf "%s.%s.shrink-guard" $name .Release.Namespace }}
{{- /* One commit may remove the policy and shrink the region. Argo CD must then meet the refusal first. */}}
{{- $pruneLast := dict "argocd.argoproj.io/sync-options" "PruneLast=true" }}
# A template cannot know how many pods the region has. The API server does, whichever tool asks it for fewer.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $policy }}
  {{- include "exequatur.metadata" (dict "root" . "annotations" (list $pruneLast)) | nindent 2 }}
spec:
  failurePolicy: Fail
  matchConstraints:
    matchPolicy: Equivalent
    namespaceSelector:
      matchLabels: { kubernetes.io/metadata.name: {{ quote .Release.Namespace }} }
    objectSelector: {}
    resourceRules:
      - apiGroups: [apps]
        apiVersions: [v1]
        operations: [UPDATE]
        resources: [statefulsets, statefulsets/scale]
        resourceNames: [{{ quote $name }}]
        scope: Namespaced
  variables:
    # A Scale omits the number 0, and has no annotations.
    - name: before
      expression: oldObject.?spec.?replicas.orValue(0)
    - name: after
      expression: object.?spec.?replicas.orValue(0)
    - name: sizeBefore
      expression: oldObject.metadata.?annotations[?'exequatur/replicas'].orValue('')
    - name: sizeAfter
      expression: object.metadata.?annotations[?'exequatur/replicas'].orValue('')
    - name: hasThree
      expression: variables.before >= 3 || variables.sizeBefore == '3'
    # Stopping all pods loses no vote, if the size is still known afterwards.
    - name: stops
      expression: variables.after == 0 && (request.kind.kind == 'Scale' || variables.sizeAfter == '3')
    - name: keepsSize
      expression: variables.after == variables.before && variables.sizeAfter == variables.sizeBefore
  validations:
    - expression: "!variables.hasThree || variables.after >= 3 || variables.stops || variables.keepsSize"
      message: >-
        the region has 3 pods, and with fewer it could lose its majority: set `replicas` to 3, or follow "Shrink a
        region" in operate/kubernetes-shrink.md
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $policy }}
  {{- include "exequatur.metadata" (dict "root" . "annotations" (list $pruneLast)) | nindent 2 }}
spec:
  policyName: {{ $policy }}
  validationActions: [Deny]
{{- end }}
