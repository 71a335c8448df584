skip_block 'docker load' 'needs a Docker engine; tests/kubernetes/run docker runs it'
skip_block 'helm install' 'needs a Kubernetes cluster'
skip_block 'helm upgrade' 'needs a Kubernetes cluster'
skip_block 'drain --leave' 'needs a Kubernetes cluster'
skip_block 'kubectl create' 'needs a Kubernetes cluster'
test -s keys/outpost-2.key -a -s keys/listener-ca.pem -a -s users.toml
