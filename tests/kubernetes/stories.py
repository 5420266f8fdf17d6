"""The stories. Each one has a namespace with the Pod Security level `restricted`."""

import base64
import contextlib
import json
import re
import shutil
import socket
import ssl
import sys
import time
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import boto3
import cluster
from commands import CHART, ROOT, Failed, apply, refusal, until
from commands import run as command
from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient
from load import TOPIC, Load
from release import Release, save_logs

STORE = f"http://{cluster.NODE}:9000"
# Text that a shell, YAML, TOML or Kubernetes could change.
AWKWARD = "a\"b'c $HOME $(POD_NAME) $$,d\\n: #{{ü}}\nsecond line"


@contextlib.contextmanager
def step(name: str, load: Load | None = None) -> Iterator[None]:
    began = time.monotonic()
    yield
    took = f"{time.monotonic() - began:.0f} s"
    print(f"  {name}: {took}" + (f", longest wait of a write {load.check():.2f} s" if load else ""))


def lifecycle(namespace: str) -> None:
    """The life of one cluster, under load."""
    release, load = Release(namespace), Load()
    install(release)
    release.dlog("topic", "create", TOPIC, "--partitions", 20)
    load.start(release.client())
    try:
        for part in [restart, evict, reach_from_outside, upgrade, scale, renew_certificate, lose_pods, recover]:
            part(release, load)
    finally:
        load.stop_producer.set()
    load.stop()
    assert sorted(map(int, release.dlog("consume", TOPIC, "--from", "beginning").split())) == list(range(load.sent))
    print(f"  {load.sent} records were acknowledged, and each was read once")


def install(release: Release) -> None:
    with step("installation with the defaults, until all pods are ready"):
        release.helm("install", CHART)
        release.until_ready()
    with step("helm test, the commands of the notes, and clients without a login"):
        release.helm("test")
        notes = command("helm", "get", "notes", "--namespace", release.namespace, release.name)
        lines = [line for line in notes.splitlines() if "kubectl" in line and "port-forward" not in line]
        printed = command("sh", "-ec", "\n".join(lines))
        assert "hello\n" in printed and printed.endswith(release.client()["sasl.password"]), printed
        cluster.spawn("kubectl", "--namespace", release.namespace, "port-forward", "service/dlog", "9644")
        until("the tunnel", lambda: "Forwarding" in Path("kubectl.log").read_text())
        page = urllib.request.urlopen("https://localhost:9644", context=ssl.create_default_context(cafile="ca.crt"))
        assert b"<html" in page.read()
        right = release.client()
        assert lists_topics(right)
        login = base64.b64encode(f"admin:{right['sasl.password']}".encode()).decode()
        headers = {"Authorization": f"Basic {login}", "Content-Type": "application/json"}
        url = re.search(r"schema.registry.url is (\S+)\.", notes)[1]
        registration = urllib.request.Request(f"{url}/subjects/greetings-value/versions", b'{"schema": "\\"string\\""}', headers)
        assert json.load(urllib.request.urlopen(registration, context=ssl.create_default_context(cafile="ca.crt"))) == {"id": 1}
        without_login = {name: value for name, value in right.items() if not name.startswith("sasl.")}
        assert not lists_topics(without_login | {"security.protocol": "SSL"})
        assert not lists_topics(right | {"sasl.password": "wrong"})


def lists_topics(settings: dict) -> bool:
    try:
        return bool(AdminClient(settings | {"log_level": 0}).list_topics(timeout=5).brokers)
    except KafkaException:
        return False


def restart(release: Release, load: Load) -> None:
    before = release.uids()
    with step("a wrong setting is refused before a pod restarts", load):
        assert "num.partitions" in refusal(lambda: release.begin(config={"num.partitions": -5}))
        assert "persistence.size" in refusal(lambda: release.begin(persistence={"size": "30Gi"}))
        assert "dlog user passwd" in refusal(lambda: release.begin(auth={"password": "another"}))
        assert release.uids() == before
    with step("a changed setting restarts all pods", load):
        release.change(config={"num.partitions": 7})
    assert not set(release.uids().values()) & set(before.values())
    assert '"num.partitions" = 7' in release.dlog("config", "print")
    assert "num.partitions" in refusal(lambda: release.helm("upgrade", CHART, "--set=image.tag=second"))


def evict(release: Release, load: Load) -> None:
    def is_evicted(pod: str) -> bool:
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}
        try:
            path = f"/api/v1/namespaces/{release.namespace}/pods/{pod}/eviction"
            return bool(release.kubectl("create", "--raw", path, "--filename=-", stdin=json.dumps(eviction)))
        except Failed as error:
            assert "disruption budget" in str(error), error
            return False

    with step("a second eviction waits until the first pod has caught up", load):
        release.dlog("topic", "create", "large", "--partitions", 1)
        release.dlog("config", "set", "follower.replication.throttled.rate=1")
        command("kubectl", "cordon", "node")
        until("the first eviction", lambda: is_evicted("dlog-2"))
        until("the pod to end", lambda: release.pods().get(2, {}).get("status", {}).get("phase") == "Pending")
        release.dlog("produce", "large", stdin=("x" * 999 + "\n") * 20_000)
        command("kubectl", "uncordon", "node")
        until("the node to serve", lambda: release.dlog("health", pod=2))
        assert "catching up" in refusal(lambda: release.dlog("health", "--in-sync", pod=2))
        until("a warning", lambda: "catching_up" in release.kubectl("logs", "dlog-2"))
        assert release.ready() == {0, 1} and not is_evicted("dlog-1")
        release.dlog("config", "reset", "follower.replication.throttled.rate")
        until("the second eviction", lambda: is_evicted("dlog-1"))
        assert 2 in release.ready()
        release.until_ready()
    release.dlog("topic", "delete", "large")


def reach_from_outside(release: Release, load: Load) -> None:
    with step("NodePorts are added", load):
        release.change(externalAccess={"enabled": True}, tls={"extraHosts": [cluster.NODE]})
    with step("a client outside the pod network uses them with TLS"):
        release.dlog("topic", "create", "outside", "--partitions", 6)
        settings = release.client() | {"bootstrap.servers": f"{cluster.NODE}:31091"}
        program = Path(__file__).with_name("load.py")
        command("ip", "netns", "exec", "outside", sys.executable, program, "outside", stdin=json.dumps(settings))


def upgrade(release: Release, load: Load) -> None:
    def tags() -> set[str]:
        return {pod["spec"]["containers"][0]["image"].rpartition(":")[2] for pod in release.pods().values()}

    first = tags()
    with step("upgrade to a second image", load):
        release.change(image={"tag": "second"})
    assert tags() == {"second"}
    with step("rollback", load):
        release.helm("rollback")
        release.until_ready()
    del release.values["image"]
    assert tags() == first


def scale(release: Release, load: Load) -> None:
    def spread() -> list[int] | None:
        status = release.status()
        counts = [node["replicas"] for node in status["nodes"]]
        is_even = len(counts) == count and max(counts) - min(counts) <= 1 and not status["moving"]["count"]
        return counts if is_even else None

    before = release.uids()
    with step("two nodes are refused", load):
        assert TOPIC in refusal(lambda: release.begin("--set=confirm.scaleDownTo=2", replicaCount=2))
        assert not any(node["is_leaving"] for node in release.status()["nodes"])
    for count in [5, 3, 4]:
        with step(f"scaling to {count} nodes, until the replicas are spread evenly", load):
            if count < len(release.pods()):
                assert "confirm.scaleDownTo" in refusal(lambda: release.begin(replicaCount=count))
            release.begin(f"--set=confirm.scaleDownTo={count}", replicaCount=count)
            release.until_ready()
            print("  replicas:", until("an even spread", spread))
        until("the claims to go", lambda: len(release.get("pvc")["items"]) == count)
    assert before.items() <= release.uids().items(), "scaling restarts no pod"


def renew_certificate(release: Release, load: Load) -> None:
    def has_new_name(pod: dict) -> bool:
        context = ssl.create_default_context(cadata=authority)
        with contextlib.suppress(ssl.SSLCertVerificationError), socket.create_connection((pod["status"]["podIP"], 9092)) as connection:
            return bool(context.wrap_socket(connection, server_hostname="new.example"))
        return False

    before, authority = release.uids(), release.secret("dlog-tls", "ca.crt")
    with step("running pods take a new certificate", load):
        release.change(tls={"extraHosts": [cluster.NODE, "new.example"]})
        until("the new certificate", lambda: all(map(has_new_name, release.pods().values())))
    assert release.uids() == before


def lose_pods(release: Release, load: Load) -> None:
    cluster_id = release.status()["cluster_id"]
    with step("pod 0 is deleted with its volume", load):
        release.delete_with_volumes(0)
        release.until_ready()
    assert "this node had data before" in release.kubectl("logs", "dlog-0")
    with step("all pods are deleted at once", load):
        release.kubectl("delete", "pods", f"--selector={release.selector}")
        release.until_ready()
    assert release.status()["cluster_id"] == cluster_id and release.restarts() == 0


def start_store(release: Release) -> dict:
    """Starts a store with a bucket, and returns the values for it."""
    cluster.spawn(sys.executable, "-m", "moto.server", "--host", cluster.NODE, "--port", "9000")
    until("the store", lambda: "Running on" in Path(f"{Path(sys.executable).name}.log").read_text())
    store = boto3.client("s3", endpoint_url=STORE, aws_access_key_id="id", aws_secret_access_key="key", region_name="us-east-1")
    store.create_bucket(Bucket="copies")
    keys = "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=key\n"
    release.kubectl("create", "secret", "generic", "store", "--from-file=credentials=/dev/stdin", stdin=keys)
    return {"url": "s3://copies/dlog", "options": {"endpoint": STORE}, "existingSecret": "store"}


def recover(release: Release, load: Load) -> None:
    def is_copied() -> bool:
        lags = re.findall(r'"lag_ms":(\w+)', release.dlog("remote", "status", "--json"))
        return lags and set(lags) == {"0"}

    with step("a store is added", load):
        release.change(objectStorage=start_store(release))
    lost = release.status()["cluster_id"]
    # A recovery has only the records that were copied.
    load.stop()
    release.dlog("backup", "create", "last")
    until("the copies", is_copied)
    with step("all pods lose their volumes, and found an empty cluster"):
        release.kubectl("scale", "statefulset/dlog", "--replicas=0")
        release.kubectl("delete", "pvc", f"--selector={release.selector}")
        release.kubectl("scale", "statefulset/dlog", f"--replicas={release.values['replicaCount']}")
        release.until_ready()
    assert release.status()["cluster_id"] != lost and TOPIC not in release.dlog("topic", "list")
    with step("values recover the lost cluster"):
        release.uninstall_with_volumes()
        release.change(recovery={"enabled": True, "cluster": lost, "oldClusterIsGone": True})
        until("the restore", lambda: (status := release.status())["without_leader"]["count"] + status["behind"]["count"] == 0)
    load.start(release.client())
    recovered = release.status()["cluster_id"]
    with step("with these values, pod 0 loses its volume and recovers nothing", load):
        release.delete_with_volumes(0)
        release.until_ready()
    assert release.status()["cluster_id"] == recovered


def neighbours(namespace: str) -> None:
    """Two releases in one namespace: an open one, and one with unusual values that grows from one node."""
    small = Release(namespace)
    other = Release(namespace, "a-release-with-the-longest-name-that-helm-accepts-123", cluster.OTHER_DOMAIN)
    with step("one open node"):
        assert "OPEN" in small.change(replicaCount=1, security={"enabled": False})
        small.helm("test")
        assert lists_topics({"bootstrap.servers": f"dlog.{namespace}.svc.cluster.local:9092"})
    with step("a pod beyond replicaCount waits"):
        small.kubectl("scale", "statefulset/dlog", "--replicas=2")
        # The scheduler can miss that the new claim is bound, and then tries again only after five minutes.
        until("the reason", lambda: "scale with helm upgrade" in small.kubectl("logs", "dlog-1"), seconds=420)
        small.begin("--force-conflicts")
        small.until_ready()
    with step("a server starts with the variables of the service dlog"):
        pod = small.pods()[0]["spec"]
        container = {name: pod["containers"][0][name] for name in ["name", "image", "securityContext"]}
        container["command"] = ["sh", "-c", 'test -n "$DLOG_PORT" && dlog config print']
        spec = {"containers": [container], "securityContext": pod["securityContext"], "restartPolicy": "Never"}
        apply({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "links", "namespace": namespace}, "spec": spec})
        small.kubectl("wait", "pod/links", "--for=jsonpath={.status.phase}=Succeeded", "--timeout=60s")
    add_operator_types()
    with step("one secured node with a long name, another domain, zones, metrics and awkward text"):
        metrics = {name: {"enabled": True} for name in ["serviceMonitor", "prometheusRule", "dashboards"]}
        values = {"clusterDomain": other.domain, "rackAwareness": {"enabled": True}, "metrics": metrics}
        other.change(replicaCount=1, auth={"password": AWKWARD}, config={"cluster.name": AWKWARD + "!"}, **values)
    check_unusual_values(other)
    other.dlog("topic", "create", TOPIC, "--partitions", 6)
    load = Load()
    load.start(other.client())
    with step("growth from one node to three", load):
        other.change(replicaCount=3)
        until("three replicas", lambda: len({node["in_sync"] for node in other.status()["nodes"]}) == 1)
    cluster_id = other.status()["cluster_id"]
    with step("uninstallation, and an installation that finds the data", load):
        other.helm("uninstall", "--wait")
        other.change()
    assert other.status()["cluster_id"] == cluster_id and len(small.status()["nodes"]) == 1
    load.stop()


def add_operator_types() -> None:
    """Lets the API server store the objects of the Prometheus operator. It checks none of their fields."""
    for kind in ["ServiceMonitor", "PrometheusRule"]:
        plural, group = f"{kind.lower()}s", "monitoring.coreos.com"
        schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
        versions = [{"name": "v1", "served": True, "storage": True, "schema": schema}]
        spec = {"group": group, "names": {"kind": kind, "plural": plural}, "scope": "Namespaced", "versions": versions}
        head = {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition"}
        apply(head | {"metadata": {"name": f"{plural}.{group}"}, "spec": spec})
    command("kubectl", "wait", "--for=condition=Established", "crd", "--all")


def check_unusual_values(release: Release) -> None:
    name = release.fullname
    settings = {row["name"]: row["value"] for row in json.loads(release.dlog("config", "print", "--json"))}
    assert settings["cluster.name"] == AWKWARD + "!", settings["cluster.name"]
    assert release.status()["nodes"][0]["rack"] == cluster.ZONE

    # Scrapes as the ServiceMonitor says.
    for endpoint in release.get("servicemonitor", name)["spec"]["endpoints"]:
        tls, login = endpoint["tlsConfig"], endpoint["basicAuth"]
        user, password = (release.secret(**login[part]) for part in ["username", "password"])
        url = f"https://{tls['serverName']}:9644{endpoint['path']}"
        passwords = urllib.request.HTTPPasswordMgrWithPriorAuth()
        passwords.add_password(None, url, user, password, is_authenticated=True)
        trusting = urllib.request.HTTPSHandler(context=ssl.create_default_context(cadata=release.secret(**tls["ca"]["secret"])))
        assert b"# EOF" in urllib.request.build_opener(trusting, urllib.request.HTTPBasicAuthHandler(passwords)).open(url).read()
    assert len(release.get("prometheusrule", name)["spec"]["groups"]) > 1
    dashboards = release.get("configmap", f"{name}-dashboards")["data"]
    assert dashboards == {path.name: path.read_text() for path in (ROOT / "deploy/grafana/dashboards").iterdir()}

    visible = release.kubectl("get", "configmaps,pods,jobs,statefulsets", "--output=json") + release.kubectl("logs", f"{name}-0")
    assert password not in visible and "PRIVATE KEY" not in visible


def full_disk(namespace: str) -> None:
    """A node that cannot catch up stops a rollout and says why. The hook refuses an unsafe rollout."""
    release = Release(namespace)
    release.change(persistence={"storageClass": "small"})
    release.dlog("topic", "create", TOPIC, "--partitions", 3)
    load = Load()
    load.start(release.client())

    def fill(pod: int) -> Path:
        volume = cluster.VOLUMES / release.get("pvc", f"data-dlog-{pod}")["spec"]["volumeName"]

        def allocate() -> bool:
            # This fails if the node takes some of the free space first.
            (volume / "filler").unlink(missing_ok=True)
            command("fallocate", "--length", shutil.disk_usage(volume).free, volume / "filler")
            return True

        until("a full disk", allocate)
        return volume / "filler"

    before = release.uids()
    with step("a rollout stops at the pod with the full disk"):
        # A leader with a full disk would refuse the records.
        release.dlog("topic", "create", "large", "--partitions", 3)
        partitions = json.loads(release.dlog("topic", "describe", "large", "--json"))["partitions"]
        elsewhere = next(partition["partition"] for partition in partitions if partition["leader"] != 2)
        filler = fill(2)
        release.dlog("produce", "large", "--partition", elsewhere, stdin=("x" * 999 + "\n") * 100_000)
        release.begin("--set=rollout.force=true", config={"num.partitions": 2})
        until("the new pod", lambda: release.uids().get(2) not in [None, before[2]])
        until("the reason", lambda: re.search("catching_up.*the disk is full", release.kubectl("logs", "dlog-2")))
        assert release.ready() == {0, 1} and release.restarts() == 0
        assert [release.uids()[pod] for pod in [0, 1]] == [before[0], before[1]]
    with step("it goes on when there is room", load):
        filler.unlink()
        release.until_ready()
    with step("a rollout is refused while pod 0 is missing", load):
        command("kubectl", "cordon", "node")
        release.kubectl("delete", "pod", "dlog-0")
        # Only the hook may run on the node now.
        hook_runs = [{"key": "node.kubernetes.io/unschedulable", "operator": "Exists"}]
        assert "must not be stopped now" in refusal(lambda: release.begin(tolerations=hook_runs))
        command("kubectl", "uncordon", "node")
        release.until_ready()
    load.stop()


def foreign_claims(namespace: str) -> None:
    """The claims of a lost cluster survive the scaling of a new one."""
    release = Release(namespace)
    with step("five nodes lose three volumes, and three nodes found a new cluster"):
        release.change(security={"enabled": False})
        until("three voters", lambda: all(node["votes"] for node in release.status()["nodes"]))
        release.change(replicaCount=5)
        lost = release.status()["cluster_id"]
        release.helm("uninstall", "--wait")
        release.kubectl("delete", "pvc", "data-dlog-0", "data-dlog-1", "data-dlog-2")
        release.change(replicaCount=3)
    claims = release.claims()
    assert release.status()["cluster_id"] != lost and len(claims) == 5
    with step("an upgrade to five and its rollback keep all claims"):
        release.begin(replicaCount=5)
        until("the nodes of the lost cluster", lambda: all(release.kubectl("logs", f"dlog-{pod}") for pod in [3, 4]))
        release.helm("rollback")
        release.until_ready()
    assert release.claims() == claims


def timeout(namespace: str) -> None:
    """A removal outlasts Helm's timeout. The namespace has a quota, and the user is not that of the image, as on OpenShift."""
    release = Release(namespace)
    head = {"apiVersion": "v1", "metadata": {"name": "limits", "namespace": namespace}}
    apply(
        head | {"kind": "ResourceQuota", "spec": {"hard": {"limits.cpu": "10", "limits.memory": "20Gi"}}},
        head | {"kind": "LimitRange", "spec": {"limits": [{"type": "Container", "min": {"memory": "64Mi"}}]}},
    )
    with step("installation with a quota"):
        resources = {"requests": {"cpu": "50m", "memory": "64Mi"}, "limits": {"cpu": "1", "memory": "1Gi"}}
        values = {"resources": resources, "hooks": {"resources": resources}, "rackAwareness": {"enabled": True}}
        release.change(replicaCount=4, podSecurityContext={"runAsUser": 54321, "runAsGroup": 0}, **values)
        release.helm("test")
    release.dlog("topic", "create", TOPIC, "--partitions", 4)
    load = Load()
    load.start(release.client())
    before = release.claims()
    with step("the job ends its work after the timeout", load):
        # The job's pod cannot start before the timeout.
        command("kubectl", "cordon", "node")
        assert "dlog-prepare" in refusal(lambda: release.begin("--timeout=10s", "--set=confirm.scaleDownTo=3", replicaCount=3))
        command("kubectl", "uncordon", "node")
        release.kubectl("wait", "job/dlog-prepare", "--for=condition=Complete", "--timeout=240s")
    assert set(release.claims()) == {0, 1, 2}
    assert "dlog/removal" in release.get("pvc", "data-dlog-3")["metadata"]["annotations"]
    with step("a rollback brings the node back with an empty volume", load):
        release.helm("rollback")
        release.until_ready()
    assert len(release.status()["nodes"]) == 4 and release.claims()[3] != before[3]
    load.stop()


ALL = {story.__name__: story for story in [lifecycle, neighbours, full_disk, foreign_claims, timeout]}


def run(name: str, folder: Path) -> None:
    namespace = name.replace("_", "-")
    labels = {"pod-security.kubernetes.io/enforce": "restricted"}
    apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace, "labels": labels}})
    try:
        ALL[name](namespace)
    finally:
        save_logs(namespace, folder)
        command("kubectl", "uncordon", "node")
        command("kubectl", "delete", "namespace", namespace, "--wait=false")
