# Servers that a drain moves, and a pod on each node that a drain leaves.
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 3
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 12
      topologySpreadConstraints:
        - {maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: ScheduleAnyway, labelSelector: {matchLabels: {app: web}}}
      containers:
        - name: main
          image: localhost/pod:test
          command: [answer]
          ports:
            - {name: http, containerPort: 80}
            - {name: echo, containerPort: 80, protocol: UDP}
          readinessProbe: {httpGet: {port: http}, periodSeconds: 1, timeoutSeconds: 5}
          # The EndpointSlice controller backs off for 1, 2 and 4 s when its cache is stale.
          lifecycle: {preStop: {sleep: {seconds: 10}}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: web}
spec: {minAvailable: 1, selector: {matchLabels: {app: web}}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: local}
spec:
  selector: {matchLabels: {app: local}}
  template:
    metadata: {labels: {app: local}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - {name: main, image: localhost/pod:test, command: [answer]}
