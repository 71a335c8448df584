# Takes each branch of the templates that the defaults and deploy/kubernetes/values.yaml leave out.
image: {repository: "registry.example.org:5000/outpost", tag: "1", pullPolicy: Always, pullSecrets: [registry]}
replicas: 4
clusterName: plant.example
hosts: [mqtt.example.org, "*.example.org", 203.0.113.7, "2001:db8::7"]
config: |
  [cluster]
  replicated_disk = true
liveConfig: |
  [[security.acl]]
  effect = "allow"
  filter = "all/#"
secrets: {extra: [kafka]}
mqtt:
  service: {type: LoadBalancer, annotations: {example.org/internal: "true"}}
api:
  service: {type: NodePort}
leaves:
  host: "{pod}.example.org"
  tlsPort: 8443
  service: {type: LoadBalancer}
storage: {className: replicated, size: 1.5Ti, accessMode: ReadWriteOncePod}
resources:
  requests: {cpu: 0.5, memory: 1G}
  limits: {cpu: 2, memory: 1Gi}
podLabels: {team: plant}
podAnnotations: {example.org/scrape: "true"}
nodeSelector: {kubernetes.io/os: linux}
tolerations: [{key: brokers, operator: Exists}]
affinity:
  podAntiAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      - topologyKey: kubernetes.io/hostname
        labelSelector: {matchLabels: {app.kubernetes.io/name: outpost}}
priorityClassName: system-cluster-critical
