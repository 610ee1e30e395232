# A region of one node: `kubectl apply --kustomize .` in this folder. node/docs/install.md lists what to prepare.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - statefulset.yaml
  - services.yaml
  - disruption-budget.yaml
  - network-policy.yaml
# The name stays the same, so that the pods apply a changed file without a restart.
configMapGenerator:
  - name: exequatur
    options: { disableNameSuffixHash: true }
    files:
      - region.toml
images:
  - name: exequatur
    newName: registry.example/exequatur # CHANGE
    newTag: 0.1.0
