#!/usr/bin/env bash
# The first process in the namespaces that up.sh makes. Not to be run by hand.
source "$(dirname "$0")/common.sh"
(($$ == 1)) || die "is started by up.sh"
cd "$RUN"
start() { "${@:2}" >"log/$1.log" 2>&1 & }
need() { within 120 "$@" || die "timed out waiting for: $*"; }

# Files. All of these mounts are private to the node.
hostname node
hierarchies=$(awk -F: '$2 != "" { print $2 }' /proc/self/cgroup)
mount -t sysfs -o ro sysfs /sys
mount -t tmpfs tmpfs /sys/fs/cgroup
for controllers in $hierarchies; do
    mkdir "/sys/fs/cgroup/${controllers#name=}"
    mount -t cgroup -o "${controllers/name=/none,name=}" cgroup "/sys/fs/cgroup/${controllers#name=}"
done
echo "nameserver $NODE_IP
search svc.cluster.local cluster.local" >resolv.conf
mount --bind resolv.conf /etc/resolv.conf
mount -t tmpfs tmpfs /run
mount --bind var-lib /var/lib
mount --bind var-log /var/log
# kubelet requires these host-wide values. Plain files provide them, so that the host's settings do not change.
for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
    kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    file=$(mktemp -p /run)
    echo "${setting#*=}" >"$file"
    mount --bind "$file" "/proc/sys/${setting%=*}"
done
mount --make-rshared /

# Network: one bridge, and no way out.
ip link set lo up
ip link add cni0 address 02:00:00:00:00:01 type bridge
ip address add "$NODE_IP/24" dev cni0
ip link set cni0 up
ip route add 10.96.0.0/16 dev cni0
sysctl -q net.ipv4.ip_forward=1 net.bridge.bridge-nf-call-iptables=1
cat >cni/bridge.conflist <<JSON
{"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "bridge", "bridge": "cni0", "isDefaultGateway": true,
  "hairpinMode": true, "ipam": {"type": "host-local", "ranges": [[{"subnet": "10.244.0.0/24"}]]}}]}
JSON

# One self-signed certificate is the CA, every server's and every client's.
openssl req -x509 -newkey rsa:2048 -nodes -days 30 -keyout pki/key -out pki/crt -subj /O=system:masters/CN=admin \
    -addext "subjectAltName=IP:127.0.0.1,IP:$NODE_IP,IP:10.96.0.1,DNS:kubernetes.default.svc" 2>/dev/null
export KUBECONFIG=$RUN/kubeconfig
cat >kubeconfig <<YAML
apiVersion: v1
kind: Config
clusters: [{name: kit, cluster: {server: "https://127.0.0.1:6443", certificate-authority: pki/crt}}]
users: [{name: kit, user: {client-certificate: pki/crt, client-key: pki/key}}]
contexts: [{name: kit, context: {cluster: kit, user: kit}}]
current-context: kit
YAML

# restrict_oom_score_adj, and oomScoreAdj below: root may lack CAP_SYS_RESOURCE.
cat >containerd.toml <<TOML
version = 2
[plugins."io.containerd.internal.v1.opt"]
path = "/var/lib/containerd/opt"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "pause:kit"
restrict_oom_score_adj = true
disable_apparmor = true
cni = {bin_dir = "$KUBE_KIT_HOME/debs/usr/lib/cni", conf_dir = "$RUN/cni"}
TOML
cat >kubelet.yaml <<YAML
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {x509: {clientCAFile: pki/crt}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
clusterDNS: [$NODE_IP]
clusterDomain: cluster.local
resolvConf: ""
volumePluginDir: /var/lib/kubelet/volume-plugins
protectKernelDefaults: true
oomScoreAdj: 0
maxOpenFiles: $(ulimit -Hn)
failSwapOn: false
failCgroupV1: false
evictionHard: {memory.available: "0%"}
imageGCHighThresholdPercent: 100
YAML
cat >Corefile <<CONF
cluster.local:53 {
    bind $NODE_IP
    errors
    kubernetes cluster.local {
        kubeconfig $RUN/kubeconfig kit
        ttl 30
    }
    cache 30
}
.:53 {
    bind $NODE_IP
    template ANY ANY {
        rcode NXDOMAIN
    }
}
CONF

start containerd containerd --config containerd.toml
# The API server sends no progress requests to etcd 3.4. Without notifications, watches on idle resources time out.
start etcd etcd --data-dir etcd --experimental-watch-progress-notify-interval=1s
start apiserver kube-apiserver --etcd-servers=http://127.0.0.1:2379 --advertise-address="$NODE_IP" \
    --service-cluster-ip-range=10.96.0.0/16 --authorization-mode=RBAC --client-ca-file=pki/crt \
    --tls-cert-file=pki/crt --tls-private-key-file=pki/key --kubelet-client-certificate=pki/crt --kubelet-client-key=pki/key \
    --kubelet-preferred-address-types=InternalIP --service-account-issuer=https://kubernetes.default.svc \
    --service-account-key-file=pki/key --service-account-signing-key-file=pki/key
need test -S /run/containerd/containerd.sock
for image in "$KUBE_KIT_HOME"/images/*.tar; do ctr -n k8s.io images import "$image"; done
need kubectl get --raw /readyz

start controller-manager kube-controller-manager --kubeconfig=kubeconfig --leader-elect=false --secure-port=0 \
    --service-account-private-key-file=pki/key --root-ca-file=pki/crt --flex-volume-plugin-dir=/var/lib/kubelet/volume-plugins
start scheduler kube-scheduler --kubeconfig=kubeconfig --leader-elect=false --secure-port=0
start kubelet kubelet --config=kubelet.yaml --kubeconfig=kubeconfig --node-ip="$NODE_IP"
start dns coredns -conf Corefile
start volumes python3 -u "$KIT/volumes.py"
kubectl create -f - <<YAML
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: local, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}
provisioner: kube-kit/local
YAML
need kubectl get node node
# The size of the connection table is the whole machine's: 0 leaves it alone.
start proxy kube-proxy --kubeconfig=kubeconfig --cluster-cidr=10.244.0.0/24 --conntrack-max-per-core=0 --oom-score-adj=0
need kubectl wait node/node --for=condition=Ready
need kubectl get serviceaccount default
need getent hosts kubernetes.default.svc
need bash -c 'iptables -t nat -S KUBE-SERVICES | grep 10.96.0.1/'
touch ready
wait
