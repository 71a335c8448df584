# A cluster of three nodes. docs/guides/containers.md creates the Secrets `outpost-keys` and `outpost-users`.
apiVersion: v1
kind: ConfigMap
metadata:
  name: outpost
data:
  outpost.toml: |
    [listen.mqtt]
    enabled = false

    # Open for the probes. All routes but /healthz need the token.
    [listen.http]
    bind = "0.0.0.0:18080"
    token_file = "/run/outpost/token"

    [[listener]]
    name = "devices"
    transport = "tls"
    bind = "0.0.0.0:8883"
    cert = "/run/outpost/server.pem"
    key = "/run/outpost/server.key"

    [cluster]
    name = "outpost"
    bind = "0.0.0.0:17447"
    seeds = ["outpost-0.outpost-peers:17447", "outpost-1.outpost-peers:17447", "outpost-2.outpost-peers:17447"]
    ca = "/run/outpost/ca.pem"

    [[security.acl]]
    effect = "allow"
    who = "user:admin"
    filter = "#"

    [[security.acl]]
    effect = "allow"
    filter = "dev/%u/#"

    [[security.acl]]
    effect = "allow"
    filter = "$aws/things/%u/shadow/#"

    [[security.acl]]
    effect = "allow"
    filter = "$aws/things/%u/jobs/#"
---
apiVersion: v1
kind: Service
metadata:
  name: outpost-peers
spec:
  clusterIP: None
  # A node with a full disk is not ready, and needs its peers to empty its outboxes.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: outpost}
  ports:
    - {name: cluster, port: 17447, protocol: UDP}
---
apiVersion: v1
kind: Service
metadata:
  name: outpost
spec:
  selector: {app.kubernetes.io/name: outpost}
  ports:
    - {name: mqtts, port: 8883}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: outpost
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: outpost}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: outpost
spec:
  serviceName: outpost-peers
  replicas: 3
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: outpost}
  template:
    metadata:
      labels: {app.kubernetes.io/name: outpost}
    spec:
      automountServiceAccountToken: false
      # The links would be variables that begin with OUTPOST_, like the program's own.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: outpost}
      containers:
        - name: outpost
          # Replace this with the name in your registry.
          image: outpost:0.2.0
          env:
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: OUTPOST_NODE__NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: OUTPOST_CLUSTER__ADVERTISE, value: "$(POD_IP):17447"}
            - {name: OUTPOST_CLUSTER__CERT, value: "/run/outpost/$(OUTPOST_NODE__NAME).pem"}
            - {name: OUTPOST_CLUSTER__KEY, value: "/run/outpost/$(OUTPOST_NODE__NAME).key"}
          ports:
            - {name: mqtts, containerPort: 8883}
            - {name: http, containerPort: 18080}
            - {name: cluster, containerPort: 17447, protocol: UDP}
          # Queued sessions are read before the node listens.
          startupProbe:
            tcpSocket: {port: http}
            periodSeconds: 2
            failureThreshold: 150
          readinessProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 5
            timeoutSeconds: 3
          # Not /healthz: it fails during a drain and while the disk is full, and a restart frees no space.
          livenessProbe:
            tcpSocket: {port: http}
          # Clients leave at a steady rate, and find the other pods.
          lifecycle:
            preStop:
              exec: {command: [outpost, drain, --yes]}
          resources:
            requests: {cpu: 100m, memory: 512Mi}
            # The node derives its memory budget from this limit.
            limits: {memory: 512Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/outpost}
            - {name: config, mountPath: /etc/outpost, readOnly: true}
            - {name: keys, mountPath: /run/outpost, readOnly: true}
      volumes:
        - name: config
          projected:
            defaultMode: 0440
            sources:
              - configMap: {name: outpost}
              - secret:
                  name: outpost-users
                  items: [{key: users.toml, path: conf.d/users.toml}]
        - name: keys
          secret: {secretName: outpost-keys, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        # For a node that survives its machine, set a replicated storageClassName: docs/guides/failover.md.
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
