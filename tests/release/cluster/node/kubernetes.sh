#!/usr/bin/env bash
# Runs a single-node Kubernetes cluster until one of its components exits. Writes admin.conf, containerd.sock and one
# log per component to the current folder.
set -euo pipefail
here=$(dirname "$0")
address=10.244.0.1 # also in bridge.conflist and kubelet.yaml
[[ ! -w / && ! -w /proc/sys/vm/swappiness ]] || { echo "run this through mounts.sh" >&2 && exit 1; }

start() { # NAME COMMAND...
    "${@:2}" >"$1.log" 2>&1 &
}

# There is no default route, so no packet leaves the cluster.
hostname node
ip link set lo up
# Without a fixed MAC address, a bridge uses the address of a pod's port, and changes it when that pod exits.
ip link add cni0 address 02:00:00:00:00:01 type bridge
ip address add "$address/24" dev cni0
ip link set cni0 up

mkdir /run/cni
cp "$here/bridge.conflist" /run/cni
start containerd containerd --config "$here/containerd.toml" --address "$PWD/containerd.sock"
start etcd etcd --data-dir /var/lib/etcd --unsafe-no-fsync

version=$(kubeadm version --output short)
common=(--cert-dir "$PWD/pki" --apiserver-advertise-address "$address" --kubernetes-version "$version")
kubeadm init phase certs all "${common[@]}"
kubeadm init phase kubeconfig all "${common[@]}" --kubeconfig-dir "$PWD"
export KUBECONFIG=$PWD/super-admin.conf KUBECACHEDIR=/run/kubectl

start kube-apiserver kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address "$address" \
    --service-cluster-ip-range 10.96.0.0/24 --authorization-mode Node,RBAC --client-ca-file pki/ca.crt \
    --tls-cert-file pki/apiserver.crt --tls-private-key-file pki/apiserver.key \
    --kubelet-client-certificate pki/apiserver-kubelet-client.crt --kubelet-client-key pki/apiserver-kubelet-client.key \
    --kubelet-preferred-address-types InternalIP --service-account-issuer https://kubernetes.default.svc \
    --service-account-key-file pki/sa.pub --service-account-signing-key-file pki/sa.key
until kubectl get --raw /readyz >/dev/null 2>&1; do sleep 0.5; done
kubectl create clusterrolebinding admins --clusterrole cluster-admin --group kubeadm:cluster-admins
kubectl create clusterrolebinding logs --clusterrole system:kubelet-api-admin --user kube-apiserver-kubelet-client

# Leader election is disabled, because these components could lose their lease on a busy machine.
start kube-controller-manager kube-controller-manager --kubeconfig controller-manager.conf --leader-elect=false \
    --secure-port 0 --use-service-account-credentials --service-account-private-key-file pki/sa.key \
    --root-ca-file pki/ca.crt --flex-volume-plugin-dir /var/lib/volume-plugins --node-monitor-grace-period 10m
start kube-scheduler kube-scheduler --kubeconfig scheduler.conf --leader-elect=false --secure-port 0

# The kubelet requires a memory cgroup hierarchy. It gets a read-only one in its own mount namespace, hidden from runc.
# Its volume mounts still propagate to containerd. As a result, resource limits are not enforced.
start kubelet unshare --mount --propagation unchanged sh -ec '
    mount --make-rprivate /sys/fs/cgroup
    mount -t cgroup -o memory cgroup /sys/fs/cgroup/memory
    mount -o remount,bind,ro /sys/fs/cgroup/memory
    exec "$@"' sh kubelet --config "$here/kubelet.yaml" --kubeconfig kubelet.conf --node-ip "$address" \
    --client-ca-file "$PWD/pki/ca.crt" --container-runtime-endpoint "unix://$PWD/containerd.sock"
wait -n
