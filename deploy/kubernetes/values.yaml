# The values from which `generate` makes outpost.yaml. The file has no secret, and applies over its earlier releases.
secrets:
  issued: outpost-keys
  users: outpost-users
# Earlier releases had no TLS here, and their clients of the API must keep working.
api:
  tls: false
leaves:
  enabled: false
