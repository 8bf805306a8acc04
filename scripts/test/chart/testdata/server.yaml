# The server of docs/guides/restrict-callers.md.
apiVersion: v1
kind: Service
metadata: {name: payments, namespace: shop}
spec:
  selector: {app: payments}
  ports: [{name: http, port: 8080}, {name: raw, port: 9090}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: payments, namespace: shop}
spec:
  replicas: 2
  selector: {matchLabels: {app: payments}}
  template:
    metadata:
      labels: {app: payments}
      annotations: {inbound.aether.io/strict: "true"}
    spec:
      containers:
      - name: payments
        image: portolan/podserver:lab
        imagePullPolicy: Never
        command: [/usr/local/bin/podserver, serve, --name=payments-shop, "http:8080", "h2:9090"]
        readinessProbe: {tcpSocket: {port: 9090}, periodSeconds: 1}
        lifecycle: {preStop: {sleep: {seconds: 5}}}
