# One instance of a service that uses Millpond. Its directory is on a volume that a single pod can have at a time, so a rolling
# update first stops the old pod. Do not use a Deployment: its new pod would wait for the directory of the old one forever.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: word-count
  labels: { app: word-count }
spec:
  serviceName: word-count
  replicas: 1
  selector:
    matchLabels: { app: word-count }
  template:
    metadata:
      labels: { app: word-count }
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "4040"
    spec:
      # Longer than the graceful stop, which takes up to 10 s by default.
      terminationGracePeriodSeconds: 30
      securityContext: { runAsNonRoot: true, runAsUser: 65532, fsGroup: 65532 }
      containers:
        - name: word-count
          image: registry.example/word-count:1.0.0
          env:
            - { name: MILLPOND_CONSOLE, value: "0.0.0.0:4040" }
            - name: MILLPOND_CONSOLE_TOKEN
              valueFrom:
                secretKeyRef: { name: word-count, key: console-token }
          ports:
            - { name: console, containerPort: 4040 }
          volumeMounts:
            - { name: directory, mountPath: /var/lib/word-count }
          # A start waits up to 5 minutes for a broker, and longer for a large backlog.
          startupProbe:
            httpGet: { path: /readyz, port: console }
            periodSeconds: 5
            failureThreshold: 120
          # Fails only if a restart can help: not for a missing broker or a full disk.
          livenessProbe:
            httpGet: { path: /livez, port: console }
            periodSeconds: 20
          readinessProbe:
            httpGet: { path: /readyz, port: console }
          resources:
            requests: { cpu: "1", memory: 1Gi }
            # By default, the pipeline uses half of this limit.
            limits: { memory: 2Gi }
  volumeClaimTemplates:
    - metadata:
        name: directory
      spec:
        accessModes: [ReadWriteOncePod]
        resources:
          requests: { storage: 20Gi }
---
# So that Prometheus and people find the console.
apiVersion: v1
kind: Service
metadata:
  name: word-count
  labels: { app: word-count }
spec:
  clusterIP: None
  selector: { app: word-count }
  ports:
    - { name: console, port: 4040, targetPort: console }
