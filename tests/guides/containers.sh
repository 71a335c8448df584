skip_block 'docker load' 'needs a Docker engine'
skip_block 'kubectl create' 'needs a Kubernetes cluster'
test -s keys/outpost-2.key -a -s users.toml
