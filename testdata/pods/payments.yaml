# The service payments: HTTP on 8080, gRPC on 9090, raw TCP on 5432.
apiVersion: v1
kind: ServiceAccount
metadata: {name: payments}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: payments}
spec:
  replicas: 2
  selector: {matchLabels: {app: payments}}
  template:
    metadata:
      labels: {app: payments}
      annotations: {endpoint.aether.io/ports: "8080,9090=h2,5432=tcp"}
    spec:
      serviceAccountName: payments # also the service's name
      topologySpreadConstraints: # one on each node that takes pods
      - maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: DoNotSchedule
        nodeTaintsPolicy: Honor
        labelSelector: {matchLabels: {app: payments}}
      containers:
      - name: payments
        image: portolan/podserver:lab
        imagePullPolicy: Never
        command: [/usr/local/bin/podserver, serve, --name=$(POD), "http:8080", "h2:9090", "tcp:5432"]
        env:
        - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        readinessProbe: {tcpSocket: {port: 9090}, periodSeconds: 1}
        lifecycle: {preStop: {sleep: {seconds: 1}}}
