"""A release of the chart, as its operator sees it."""

import base64
import json
from pathlib import Path

from commands import CHART, run, until


class Release:
    def __init__(self, namespace: str, name: str = "dlog", domain: str = "cluster.local"):
        self.namespace, self.name, self.domain = namespace, name, domain
        self.values: dict = {}
        self.selector = f"app.kubernetes.io/instance={name},app.kubernetes.io/component=broker"

    def kubectl(self, *words: object, stdin: str = "") -> str:
        return run("kubectl", "--namespace", self.namespace, *words, stdin=stdin)

    def get(self, *words: object) -> dict:
        return json.loads(self.kubectl("get", *words, "--output=json"))

    def helm(self, verb: str, *words: object, stdin: str = "") -> str:
        return run("helm", verb, "--namespace", self.namespace, self.name, *words, stdin=stdin)

    def begin(self, *flags: str, **values: object) -> str:
        """Installs or upgrades the release with some other values, and returns the notes. Refused values are not kept."""
        notes = self.helm("upgrade", CHART, "--install", "--values=-", *flags, stdin=json.dumps(self.values | values))
        self.values |= values
        return notes

    def change(self, **values: object) -> str:
        notes = self.begin(**values)
        self.until_ready()
        return notes

    @property
    def fullname(self) -> str:
        return self.get("statefulsets", f"--selector=app.kubernetes.io/instance={self.name}")["items"][0]["metadata"]["name"]

    def pods(self) -> dict[int, dict]:
        pods = self.get("pods", f"--selector={self.selector}")["items"]
        return {int(pod["metadata"]["name"].rpartition("-")[2]): pod for pod in pods}

    def uids(self) -> dict[int, str]:
        return {ordinal: pod["metadata"]["uid"] for ordinal, pod in self.pods().items()}

    def claims(self) -> dict[int, str]:
        """The uids of the claims that are not deleted."""
        claims = [claim["metadata"] for claim in self.get("pvc", f"--selector={self.selector}")["items"]]
        return {int(it["name"].rpartition("-")[2]): it["uid"] for it in claims if "deletionTimestamp" not in it}

    def restarts(self) -> int:
        """The number of containers that have ended in a pod that still exists."""
        return sum(it["restartCount"] for pod in self.pods().values() for it in pod["status"].get("containerStatuses", []))

    def ready(self, revision: str | None = None) -> set[int]:
        def is_ready(pod: dict) -> bool:
            conditions = {it["type"]: it["status"] for it in pod["status"].get("conditions", [])}
            is_current = revision in [None, pod["metadata"]["labels"]["controller-revision-hash"]]
            return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"] and is_current

        return {ordinal for ordinal, pod in self.pods().items() if is_ready(pod)}

    def until_ready(self) -> None:
        def are_all_ready() -> bool:
            nodes = self.get("statefulset", self.fullname)
            if nodes["status"].get("observedGeneration") != nodes["metadata"]["generation"]:
                return False
            return self.ready(nodes["status"]["updateRevision"]) == set(self.pods()) == set(range(nodes["spec"]["replicas"]))

        until(f"all pods of {self.name} to be ready", are_all_ready)

    def dlog(self, *words: object, pod: int = 0, stdin: str = "") -> str:
        return self.kubectl("exec", "--stdin", f"{self.fullname}-{pod}", "--container=dlog", "--", "dlog", *words, stdin=stdin)

    def status(self) -> dict:
        return until("the status", lambda: json.loads(self.dlog("cluster", "status", "--json")))

    def secret(self, name: str, key: str) -> str:
        return base64.b64decode(self.get("secret", name)["data"][key]).decode()

    def client(self) -> dict:
        """The settings of librdkafka for the administrator."""
        name = self.fullname
        given = self.values.get("auth", {}).get("password")
        return {
            "bootstrap.servers": f"{name}.{self.namespace}.svc.{self.domain}:9092",
            "security.protocol": "SASL_SSL",
            "sasl.mechanism": "SCRAM-SHA-512",
            "sasl.username": "admin",
            "sasl.password": given or self.secret(f"{name}-admin", "password"),
            "ssl.ca.pem": self.secret(f"{name}-tls", "ca.crt"),
        }

    def delete_with_volumes(self, *ordinals: int) -> None:
        pods = [f"{self.fullname}-{ordinal}" for ordinal in ordinals]
        self.kubectl("delete", "pvc", "--wait=false", *(f"data-{pod}" for pod in pods))
        self.kubectl("delete", "pod", *pods)

    def uninstall_with_volumes(self) -> None:
        self.helm("uninstall", "--wait")
        self.kubectl("delete", "pvc", f"--selector={self.selector}")


def save_logs(namespace: str, folder: Path) -> None:
    """Keeps the events of a namespace, and the logs of its pods."""
    (folder / f"{namespace}.events").write_text(run("kubectl", "--namespace", namespace, "events"))
    for log in Path("/var/log/pods").glob(f"{namespace}_*/*/*.log"):
        (folder / f"{log.parts[-3]}.{log.name}").write_bytes(log.read_bytes())
