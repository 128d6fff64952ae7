# Four processes that share an application (docs/cluster.md). They need no volume: Kafka has their plans, and an object store their state.
#
# There are no probes. A process that cannot go on ends by itself, and one that hangs loses its tasks to the others.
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
    spec:
      # Longer than `handover_timeout` and the graceful stop after it, which take up to 27 s by default.
      terminationGracePeriodSeconds: 60
      securityContext: { runAsNonRoot: true, runAsUser: 65532, fsGroup: 65532 }
      containers:
        - name: word-count
          image: registry.example/word-count:1.0.0
          volumeMounts:
            - { name: cache, mountPath: /var/cache/word-count }
          resources:
            requests: { cpu: "1", memory: 1Gi }
            limits: { memory: 2Gi }
      volumes:
        # Survives a crash of the process, which then continues at once.
        - name: cache
          emptyDir: { sizeLimit: 20Gi }
