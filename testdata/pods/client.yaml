# A client in the mesh that serves nothing.
apiVersion: v1
kind: ServiceAccount
metadata: {name: client}
---
apiVersion: v1
kind: Pod
metadata:
  name: client
  labels: {app: client}
  annotations: {endpoint.aether.io/ports: "none"}
spec:
  serviceAccountName: client
  containers:
  - name: client
    image: portolan/podserver:lab
    imagePullPolicy: Never
    # It serves an unused port to keep the pod running.
    command: [/usr/local/bin/podserver, serve, "http:7000"]
