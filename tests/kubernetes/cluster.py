"""A Kubernetes with one node, and a second machine that reaches only that node's address. It needs the namespaces of run.py."""

import json
import os
import re
import secrets
import subprocess
from pathlib import Path

import images
from commands import CHART, apply, run, until

NODE, OUTSIDE = "192.0.2.1", "192.0.2.2"
PODS, SERVICES = "10.88.0.0/16", "10.96.0.0/16"
ZONE = "zone-a"
# Not the default of the chart. CoreDNS serves both.
OTHER_DOMAIN = "other.test"
VOLUMES = Path("/var/lib/volumes")


def start(dlog: Path, folder: Path) -> None:
    os.chdir(folder)
    isolate()
    connect()
    start_control_plane()
    start_containerd()
    images.build(dlog, re.findall(r"^appVersion: (.*)", (CHART / "Chart.yaml").read_text(), re.MULTILINE)[0])
    start_node()
    add_volumes()
    until("the node", lambda: run("kubectl", "wait", "--for=condition=Ready", "node/node", "--timeout=1s"))


def spawn(*command: str) -> None:
    """Starts a program that runs until the namespaces end."""
    with open(f"{Path(command[0]).name}.log", "w") as log:
        subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)


def written(name: str, content: dict | str) -> Path:
    path = Path(name).absolute()
    path.parent.mkdir(exist_ok=True)
    path.write_text(content if isinstance(content, str) else json.dumps(content))
    return path


def isolate() -> None:
    assert run("ip", "-brief", "address", "show", "up") == "", "this is the network of the machine"
    mounts = [line.split()[1] for line in Path("/proc/mounts").read_text().splitlines()]
    for place in ["/proc/sys/vm", "/proc/sys/kernel"]:
        run("mount", "--bind", "--read-only", place, place)
    for place in mounts:
        if place.startswith("/sys/fs/cgroup"):
            run("mount", "--options", "remount,bind,ro", place)
    for place in ["/run", "/var/lib", "/var/log"]:
        run("mount", "--types", "tmpfs", "--options", "mode=755", "none", place)
    # Often a link into /run.
    resolver = Path("/etc/resolv.conf").resolve()
    if resolver.is_relative_to("/run"):
        resolver.parent.mkdir(parents=True, exist_ok=True)
        resolver.touch()
    run("mount", "--bind", written("resolv.conf", f"nameserver {NODE}\n"), resolver)
    run("mount", "--make-rshared", "/")
    run("hostname", "node")


def connect() -> None:
    for line in [
        "link set lo up",
        "netns add outside",
        "link add node type veth peer name outside netns outside",
        f"address add {NODE}/24 dev node",
        "link set node up",
        f"-netns outside address add {OUTSIDE}/24 dev outside",
        "-netns outside link set outside up",
        "link add pods type bridge",
        "address add 10.88.0.1/16 dev pods",
        "link set pods up",
        f"route add {SERVICES} dev pods",
    ]:
        run("ip", *line.split())


def start_control_plane() -> None:
    token = secrets.token_hex()
    server = {"server": f"https://{NODE}:6443", "certificate-authority": str(Path("pki/apiserver.crt").absolute())}
    kubeconfig = {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": "test", "cluster": server}],
        "users": [{"name": "test", "user": {"token": token}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        "current-context": "test",
    }
    written("kubeconfig", kubeconfig).chmod(0o600)
    written("pki/tokens", f"{token},admin,admin,system:masters\n")
    run("openssl", "genrsa", "-out", "pki/accounts.key", "2048")
    spawn("etcd", "--data-dir=/var/lib/etcd")
    spawn(
        *f"""kube-apiserver --etcd-servers=http://127.0.0.1:2379 --advertise-address={NODE} --cert-dir=pki --token-auth-file=pki/tokens
        --authorization-mode=RBAC --service-cluster-ip-range={SERVICES} --service-account-issuer=https://kubernetes.default.svc
        --service-account-key-file=pki/accounts.key --service-account-signing-key-file=pki/accounts.key
        --kubelet-preferred-address-types=InternalIP""".split()
    )
    until("the API server", lambda: run("kubectl", "get", "--raw", "/readyz"))
    shared = ["--kubeconfig=kubeconfig", "--leader-elect=false", "--secure-port=0"]
    spawn("kube-scheduler", *shared)
    spawn("kube-controller-manager", *shared, "--root-ca-file=pki/apiserver.crt", "--flex-volume-plugin-dir=/var/lib/flex")


def start_containerd() -> None:
    addresses = {"type": "host-local", "subnet": PODS, "routes": [{"dst": "0.0.0.0/0"}]}
    bridge = {"type": "bridge", "bridge": "pods", "isGateway": True, "hairpinMode": True, "ipam": addresses}
    network = written("cni/pods.conflist", {"cniVersion": "1.0.0", "name": "pods", "plugins": [bridge]})
    config = f"""
        version = 2
        disabled_plugins = ["io.containerd.internal.v1.opt"]
        [plugins."io.containerd.grpc.v1.cri"]
        sandbox_image = "{images.PAUSE}"
        disable_cgroup = true
        disable_apparmor = true
        restrict_oom_score_adj = true
        containerd.snapshotter = "native"
        cni = {{ bin_dir = "/usr/lib/cni", conf_dir = "{network.parent}" }}
    """
    spawn("containerd", "--config", str(written("containerd.toml", config)))
    until("containerd", lambda: run("ctr", "version"))


def start_node() -> None:
    kubelet = {
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "featureGates": {"KubeletInUserNamespace": True},
        "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
        "authorization": {"mode": "AlwaysAllow"},
        "cgroupsPerQOS": False,
        "enforceNodeAllocatable": [],
        "oomScoreAdj": 0,
        "localStorageCapacityIsolation": False,
        "failSwapOn": False,
        "clusterDNS": [NODE],
        "clusterDomain": "cluster.local",
        "volumePluginDir": "/var/lib/flex",
        # Changed secrets reach the pods within this time.
        "syncFrequency": "10s",
    }
    config, zone = written("kubelet.json", kubelet), f"topology.kubernetes.io/zone={ZONE}"
    spawn("kubelet", f"--config={config}", "--kubeconfig=kubeconfig", f"--node-ip={NODE}", f"--node-labels={zone}")
    spawn(
        *f"""kube-proxy --kubeconfig=kubeconfig --cluster-cidr={PODS} --oom-score-adj=0 --conntrack-max-per-core=0
        --conntrack-tcp-timeout-established=0 --conntrack-tcp-timeout-close-wait=0""".split()
    )
    # The cache keeps old addresses, and the absence of a name, for 5 s.
    plugins = f"kubernetes cluster.local {OTHER_DOMAIN} {{\nkubeconfig kubeconfig test\nttl 5\n}}\ncache 5"
    spawn("coredns", "-conf", str(written("Corefile", f".:53 {{\nbind {NODE}\n{plugins}\n}}\n")))


def add_volumes() -> None:
    """Each volume is used once. Those of the class `small` can be filled."""
    volumes = []
    for number, storage_class in enumerate([""] * 70 + ["small"] * 3):
        path = VOLUMES / f"volume-{number}"
        path.mkdir(parents=True)
        if storage_class:
            run("mount", "--types", "tmpfs", "--options", "size=1g", "none", path)
        # As fsGroup does on other kinds of volumes.
        os.chown(path, 1000, 1000)
        path.chmod(0o2775)
        spec = {
            "capacity": {"storage": "100Gi"},
            "accessModes": ["ReadWriteOnce"],
            "storageClassName": storage_class,
            "hostPath": {"path": str(path)},
        }
        volumes.append({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": path.name}, "spec": spec})
    apply(*volumes)
