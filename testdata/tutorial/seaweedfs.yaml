# The application of docs/guides/stateful-applications.md. Nothing in this file refers to the mesh.
#
#   client -> s3 -> filer -> master
#               \-> volume -> master
#
# The labels, the four headless Services and their ports' names follow the conventions of SeaweedFS's Helm chart. Each server has an
# HTTP port, and a gRPC port that is 10000 higher. The data is lost with the pods.
apiVersion: v1
kind: ServiceAccount
metadata: {name: seaweedfs}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: seaweedfs}
data:
  masters: seaweedfs-master-0.seaweedfs-master:9333,seaweedfs-master-1.seaweedfs-master:9333,seaweedfs-master-2.seaweedfs-master:9333
---
apiVersion: v1
kind: Service
metadata: {name: seaweedfs-master}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: seaweedfs, app.kubernetes.io/component: master}
  ports:
  - {name: swfs-master, port: 9333}
  - {name: swfs-master-grpc, port: 19333}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: seaweedfs-master}
spec:
  replicas: 3
  serviceName: seaweedfs-master
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: seaweedfs, app.kubernetes.io/component: master}
  template:
    metadata:
      labels: {app.kubernetes.io/name: seaweedfs, app.kubernetes.io/component: master}
    spec:
      serviceAccountName: seaweedfs
      containers:
      - name: seaweedfs
        image: chrislusf/seaweedfs:4.18
        imagePullPolicy: IfNotPresent
        command:
        - weed
        - master
        - -ip=$(POD_NAME).seaweedfs-master
        - -ip.bind=0.0.0.0
        - -peers=$(MASTERS)
        - -mdir=/data
        - -volumeSizeLimitMB=64
        env:
        - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
        - {name: MASTERS, valueFrom: {configMapKeyRef: {name: seaweedfs, key: masters}}}
        ports:
        - {name: swfs-master, containerPort: 9333}
        - {name: swfs-mas-grpc, containerPort: 19333}
        readinessProbe: {httpGet: {path: /cluster/status, port: 9333}, periodSeconds: 2, timeoutSeconds: 5}
        volumeMounts:
        - {name: data, mountPath: /data}
        - {name: tmp, mountPath: /tmp}
      volumes:
      - {name: data, emptyDir: {}}
      - {name: tmp, emptyDir: {}}
---
apiVersion: v1
kind: Service
metadata: {name: seaweedfs-volume}
spec:
  clusterIP: None
  selector: {app.kubernetes.io/name: seaweedfs, app.kubernetes.io/component: volume}
  ports:
  - {name: swfs-volume, port: 8080}
  - {name: swfs-volume-grpc, port: 18080}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: seaweedfs-volume}
spec:
  replicas: 2
  serviceName: seaweedfs-volume
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: seaweedfs, app.kubernetes.io/component: volume}
  template:
    metadata:
      labels: {app.kubernetes.io/name: seaweedfs, app.kubernetes.io/component: volume}
    spec:
      serviceAccountName: seaweedfs
      containers:
      - name: seaweedfs
        image: chrislusf/seaweedfs:4.18
        imagePullPolicy: IfNotPresent
        command:
        - weed
        - volume
        - -ip=$(POD_NAME).seaweedfs-volume
        - -ip.bind=0.0.0.0
        - -master=$(MASTERS)
        - -dir=/data
        - -max=16
        - -preStopSeconds=1
        env:
        - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
        - {name: MASTERS, valueFrom: {configMapKeyRef: {name: seaweedfs, key: masters}}}
        ports:
        - {name: swfs-volume, containerPort: 8080}
        - {name: swfs-vol-grpc, containerPort: 18080}
        readinessProbe: {httpGet: {path: /status, port: 8080}, periodSeconds: 2, timeoutSeconds: 5}
        volumeMounts:
        - {name: data, mountPath: /data}
        - {name: tmp, mountPath: /tmp}
      volumes:
      - {name: data, emptyDir: {}}
      - {name: tmp, emptyDir: {}}
---
apiVersion: v1
kind: Service
metadata: {name: seaweedfs-filer}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: seaweedfs, app.kubernetes.io/component: filer}
  ports:
  - {name: swfs-filer, port: 8888}
  - {name: swfs-filer-grpc, port: 18888}
---
apiVersion: v1
kind: Service
metadata: {name: seaweedfs-filer-client}
spec:
  clusterIP: None
  selector: {app.kubernetes.io/name: seaweedfs, app.kubernetes.io/component: filer}
  ports:
  - {name: swfs-filer, port: 8888}
  - {name: swfs-filer-grpc, port: 18888}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: seaweedfs-filer}
spec:
  replicas: 1
  serviceName: seaweedfs-filer
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: seaweedfs, app.kubernetes.io/component: filer}
  template:
    metadata:
      labels: {app.kubernetes.io/name: seaweedfs, app.kubernetes.io/component: filer}
    spec:
      serviceAccountName: seaweedfs
      containers:
      - name: seaweedfs
        image: chrislusf/seaweedfs:4.18
        imagePullPolicy: IfNotPresent
        command:
        - weed
        - filer
        - -ip=$(POD_IP)
        - -ip.bind=0.0.0.0
        - -master=$(MASTERS)
        - -defaultStoreDir=/data
        env:
        - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
        - {name: MASTERS, valueFrom: {configMapKeyRef: {name: seaweedfs, key: masters}}}
        ports:
        - {name: swfs-filer, containerPort: 8888}
        - {name: swfs-filer-grpc, containerPort: 18888}
        readinessProbe: {httpGet: {path: /healthz, port: 8888}, periodSeconds: 2, timeoutSeconds: 5}
        volumeMounts:
        - {name: data, mountPath: /data}
        - {name: tmp, mountPath: /tmp}
      volumes:
      - {name: data, emptyDir: {}}
      - {name: tmp, emptyDir: {}}
---
apiVersion: v1
kind: Service
metadata: {name: seaweedfs-s3}
spec:
  selector: {app.kubernetes.io/name: seaweedfs, app.kubernetes.io/component: s3}
  ports:
  - {name: swfs-s3, port: 8333}
  - {name: swfs-s3-grpc, port: 18333}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: seaweedfs-s3}
spec:
  replicas: 1
  selector:
    matchLabels: {app.kubernetes.io/name: seaweedfs, app.kubernetes.io/component: s3}
  template:
    metadata:
      labels: {app.kubernetes.io/name: seaweedfs, app.kubernetes.io/component: s3}
    spec:
      serviceAccountName: seaweedfs
      containers:
      - name: seaweedfs
        image: chrislusf/seaweedfs:4.18
        imagePullPolicy: IfNotPresent
        command:
        - weed
        - s3
        - -ip.bind=0.0.0.0
        - -filer=seaweedfs-filer-client:8888
        - -port.iceberg=0
        - -iam=false
        ports:
        - {name: swfs-s3, containerPort: 8333}
        - {name: swfs-s3-grpc, containerPort: 18333}
        readinessProbe: {httpGet: {path: /status, port: 8333}, periodSeconds: 2, timeoutSeconds: 5}
        volumeMounts:
        - {name: data, mountPath: /data}
        - {name: tmp, mountPath: /tmp}
      volumes:
      - {name: data, emptyDir: {}}
      - {name: tmp, emptyDir: {}}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: client}
---
# client stores an object twice per second, reads it back, and asks the filer and a master for their state. It logs a line for each object.
apiVersion: apps/v1
kind: Deployment
metadata: {name: client}
spec:
  replicas: 1
  selector: {matchLabels: {app: client}}
  template:
    metadata:
      labels: {app: client}
    spec:
      serviceAccountName: client
      containers:
      - name: client
        image: ghcr.io/stefanprodan/podinfo:6.9.2
        imagePullPolicy: IfNotPresent
        command:
        - sh
        - -c
        - |
          trap exit TERM
          call() { curl -fsS --max-time 20 "$@"; }
          until call -X PUT http://seaweedfs-s3:8333/photos; do sleep 1; done
          n=0
          while sleep 0.5; do
            n=$((n + 1)) url=http://seaweedfs-s3:8333/photos/$((n % 100))
            data=$(seq $n $((n + 1000)))
            if call -X PUT --data-binary "$data" $url && [ "$(call $url)" = "$data" ] &&
              call -o /dev/null http://seaweedfs-filer-client:8888/buckets/ -o /dev/null http://seaweedfs-master:9333/dir/status
            then echo "stored $n"; else echo "failed $n"; fi
          done
