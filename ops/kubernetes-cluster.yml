# Four processes that share an application (docs/run/clusters.md). They need no volume: Kafka has their plans, and an object store their state.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: word-count
  labels: { app: word-count }
spec:
  replicas: 4
  selector:
    matchLabels: { app: word-count }
  strategy:
    # A new pod takes its share before an old one stops.
    rollingUpdate: { maxSurge: 1, maxUnavailable: 0 }
  # Time for the tasks to move, before the next pod is replaced.
  minReadySeconds: 15
  template:
    metadata:
      labels: { app: word-count }
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "4040"
    spec:
      # Longer than `handover_timeout` and the graceful stop after it, which take up to 27 s by default.
      terminationGracePeriodSeconds: 60
      securityContext: { runAsNonRoot: true, runAsUser: 65532, fsGroup: 65532 }
      containers:
        - name: word-count
          image: registry.example/word-count:1.0.0
          env:
            - { name: MILLPOND_CONSOLE, value: "0.0.0.0:4040" }
            - name: MILLPOND_CONSOLE_TOKEN
              valueFrom:
                secretKeyRef: { name: word-count, key: console-token }
            # The program passes these to `peers` and `member_address`.
            - name: POD_IP
              valueFrom:
                fieldRef: { fieldPath: status.podIP }
            - name: PEERS_TOKEN
              valueFrom:
                secretKeyRef: { name: word-count, key: peers-token, optional: true }
          ports:
            - { name: console, containerPort: 4040 }
            - { name: peers, containerPort: 4041 }
          # A rolling update continues only when the new process has joined, and its program fits the state. That waits up to 5 minutes for a broker.
          startupProbe:
            httpGet: { path: /readyz, port: console }
            periodSeconds: 5
            failureThreshold: 72
          # A process that leaves gets no more requests.
          readinessProbe:
            httpGet: { path: /readyz, port: console }
            periodSeconds: 5
          # A process that hangs as a whole loses its tasks. If only a task hangs, the heartbeats continue, and this probe fails.
          livenessProbe:
            httpGet: { path: /livez, port: console }
            periodSeconds: 20
          volumeMounts:
            - { name: cache, mountPath: /var/cache/word-count }
          resources:
            requests: { cpu: "1", memory: 1Gi }
            limits: { memory: 2Gi }
      volumes:
        # Survives a crash of the process, which then continues at once.
        - name: cache
          emptyDir: { sizeLimit: 20Gi }
---
# A drain of nodes takes one pod at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: word-count
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: word-count }
