# shellcheck shell=bash
# Runs in the guest, and makes it a node of Kubernetes. /mnt has the programs, the images and the kubeconfig.
set -euo pipefail
[ "$(cat /etc/hostname)" = containers ] || { echo "this script is for the guest of tests/kubernetes/run" >&2 && exit 1; }

mkdir -p /etc/containerd /etc/cni/net.d /etc/kubernetes /volumes/{1..8}
cat >/etc/containerd/config.toml <<'END'
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "docker.io/library/sandbox:1"
cni.bin_dir = "/usr/lib/cni"
END
cat >/etc/cni/net.d/pods.conflist <<'END'
{"cniVersion": "1.0.0", "name": "pods", "plugins": [{
    "type": "bridge", "bridge": "pods", "isDefaultGateway": true, "hairpinMode": true,
    "ipam": {"type": "host-local", "ranges": [[{"subnet": "10.244.0.0/24"}]]}
}]}
END
# The network leads only to the check, so the kubelet asks for no login.
cat >/etc/kubernetes/kubelet.yaml <<'END'
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
clusterDNS: [10.0.2.15]
clusterDomain: cluster.local
runtimeRequestTimeout: 10m
END
cat >/etc/kubernetes/Corefile <<'END'
cluster.local {
    bind 10.0.2.15
    kubernetes {
        kubeconfig /mnt/kubeconfig check
    }
}
END

systemctl start containerd
for image in /mnt/*.tar; do ctr --namespace k8s.io images import "$image"; done
systemd-run --unit kubelet /mnt/kubelet --config /etc/kubernetes/kubelet.yaml --kubeconfig /mnt/kubeconfig \
    --node-ip 10.0.2.15 --housekeeping-interval 60s
# kube-proxy ends if it starts before another program has loaded this module.
modprobe nf_conntrack
systemd-run --unit kube-proxy /mnt/kube-proxy --kubeconfig /mnt/kubeconfig
systemd-run --unit coredns /mnt/coredns -conf /etc/kubernetes/Corefile
containerd --version
/mnt/kubelet --version
