# An application that is running before its namespace gets the label. Nothing in this file refers to Portolan.
apiVersion: v1
kind: Namespace
metadata: {name: shop}
---
apiVersion: v1
kind: Service
metadata: {name: stock, namespace: shop}
spec:
  selector: {app: stock}
  ports:
  - {name: http, port: 80, targetPort: 8080}
  - {name: grpc, port: 9090}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: stock, namespace: shop}
spec:
  replicas: 2
  selector: {matchLabels: {app: stock}}
  template:
    metadata:
      labels: {app: stock}
    spec:
      containers:
      - name: stock
        image: portolan/podserver:lab
        imagePullPolicy: Never
        command: [/usr/local/bin/podserver, serve, --name=$(POD), "http:8080", "h2:9090"]
        env:
        - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        readinessProbe: {tcpSocket: {port: 9090}, periodSeconds: 1}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: checkout, namespace: shop}
---
apiVersion: v1
kind: Pod
metadata:
  name: checkout
  namespace: shop
  labels: {app: checkout}
spec:
  serviceAccountName: checkout
  containers:
  - name: checkout
    image: portolan/podserver:lab
    imagePullPolicy: Never
    # It serves an unused port to keep the pod running.
    command: [/usr/local/bin/podserver, serve, "http:7000"]
