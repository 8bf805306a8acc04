# The service orders: HTTP on 8080 for its callers, and on 8081 for its operators.
apiVersion: v1
kind: ServiceAccount
metadata: {name: orders}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: orders}
spec:
  replicas: 1
  selector: {matchLabels: {app: orders}}
  template:
    metadata:
      labels: {app: orders}
      annotations: {endpoint.aether.io/ports: "8080,8081"}
    spec:
      serviceAccountName: orders
      containers:
      - name: orders
        image: portolan/podserver:lab
        imagePullPolicy: Never
        command: [/usr/local/bin/podserver, serve, --name=$(POD), "http:8080", "http:8081"]
        env:
        - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        readinessProbe: {tcpSocket: {port: 8081}, periodSeconds: 1}
        lifecycle: {preStop: {sleep: {seconds: 1}}}
