# The callers of docs/guides/restrict-callers.md. They keep their connections open, and print their results when they terminate.
apiVersion: v1
kind: ServiceAccount
metadata: {name: web, namespace: shop}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop, labels: {role: load}}
spec:
  selector: {matchLabels: {app: web, role: load}}
  template:
    metadata:
      labels: {app: web, role: load}
    spec:
      serviceAccountName: web
      containers:
      - name: load
        image: portolan/podserver:lab
        imagePullPolicy: Never
        command: [/usr/local/bin/podserver, get, -duration=1h, -c=4, -rate=20, "http://payments:8080/"]
        # The old pod outlasts the server's old pods, as in a slow rollout.
        lifecycle: {preStop: {sleep: {seconds: 12}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web-grpc, namespace: shop, labels: {role: load}}
spec:
  selector: {matchLabels: {app: web-grpc, role: load}}
  template:
    metadata:
      labels: {app: web-grpc, role: load}
    spec:
      serviceAccountName: web
      containers:
      - name: load
        image: portolan/podserver:lab
        imagePullPolicy: Never
        command: [/usr/local/bin/podserver, get, -duration=1h, -c=4, -rate=20, -h2, "http://payments:9090/"]
        # The old pod outlasts the server's old pods, as in a slow rollout.
        lifecycle: {preStop: {sleep: {seconds: 12}}}
