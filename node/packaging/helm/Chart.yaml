apiVersion: v2
name: exequatur
description: A region of Exequatur, the regional OAuth token service
version: 0.4.0
appVersion: 0.4.0
# The `sleep` action of `preStop` needs this version.
kubeVersion: ">=1.30.0-0"
