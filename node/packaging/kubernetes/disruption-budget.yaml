# Lets the node drain one machine after the other.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: exequatur
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app.kubernetes.io/name: exequatur }
