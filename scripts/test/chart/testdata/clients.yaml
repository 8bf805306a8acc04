# The callers of docs/reference/access-rules.md. They keep their connections open, and print their results when they terminate.
apiVersion: v1
kind: ServiceAccount
metadata: {name: reports, namespace: shop}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: reports, namespace: shop, labels: {role: load}}
spec:
  selector: {matchLabels: {app: reports, role: load}}
  template:
    metadata:
      labels: {app: reports, role: load}
    spec:
      serviceAccountName: reports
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
metadata: {name: checkout, namespace: shop, labels: {role: load}}
spec:
  selector: {matchLabels: {app: checkout, role: load}}
  template:
    metadata:
      labels: {app: checkout, role: load}
    spec:
      serviceAccountName: checkout
      containers:
      - name: load
        image: portolan/podserver:lab
        imagePullPolicy: Never
        command: [/usr/local/bin/podserver, get, -duration=1h, -c=4, -rate=20, -h2, "http://payments:9090/"]
        # The old pod outlasts the server's old pods, as in a slow rollout.
        lifecycle: {preStop: {sleep: {seconds: 12}}}
