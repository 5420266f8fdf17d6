"""Checks `dlog kubernetes prepare` with real nodes and a mock of the API: `hook.py DLOG`.

`cargo xtask test --rest` starts it in new namespaces for network, mounts and processes.
"""

import json
import os
import shutil
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

from commands import refusal, run, until
from mock_api import Api

DLOG = sys.argv.pop(1)


def dlog(words: str) -> str:
    return run(DLOG, *words.split(), "--bootstrap=127.0.0.1:9092")


def nodes() -> dict[int, dict]:
    return {node["id"]: node for node in json.loads(dlog("cluster status --json"))["nodes"]}


def prepare(replicas: int) -> str:
    return dlog(f"kubernetes prepare dlog --replicas={replicas} --checksum=same --scale-down")


class Hook(unittest.TestCase):
    """Each test begins with the nodes 0 and 1."""

    def setUp(self) -> None:
        self.api = self.enterContext(Api())
        self.addCleanup(self.api.shutdown)
        os.environ.update(KUBERNETES_SERVICE_HOST="127.0.0.1", KUBERNETES_SERVICE_PORT=str(self.api.server_port))
        self.folders: dict[int, Path] = {}
        self.processes = [self.start(0), self.start(1)]
        until("two nodes", lambda: [node["life"] for node in nodes().values()] == ["active"] * 2, seconds=60)
        self.set_pods("++")

    def start(self, node: int) -> subprocess.Popen:
        folder, host = self.enterContext(tempfile.TemporaryDirectory()), f"127.0.0.{node + 1}"
        run("mount", "--types", "tmpfs", "--options", "size=32m", "none", folder)
        self.addCleanup(run, "umount", "--lazy", folder)
        self.folders[node] = Path(folder)
        flags = f"--node-id={node} --kafka={host}:9092 --peer={host}:9093 --http={host}:0 --join=127.0.0.1:9093,127.0.0.2:9093"
        command = [DLOG, "serve", f"--data-dir={folder}", "--dlog-probe-interval-ms=0", "--log-level=error", *flags.split()]
        process = self.enterContext(subprocess.Popen(command, stdout=subprocess.DEVNULL))
        self.addCleanup(process.kill)
        return process

    def set_pods(self, pods: str) -> None:
        """Each + is a ready pod, and each - an unready one."""
        self.api.add("dlog", spec={"replicas": len(pods), "template": {"metadata": {"annotations": {"checksum/pod": "same"}}}})
        for ordinal, sign in enumerate(pods):
            self.api.add(f"dlog-{ordinal}", status={"conditions": [{"type": "Ready", "status": str(sign == "+")}]})
            if f"data-dlog-{ordinal}" not in self.api.objects:
                self.api.add(f"data-dlog-{ordinal}")

    def interrupt_after_the_removal(self) -> None:
        self.api.forbidden_method = "DELETE"
        self.assertIn("node 1 is removed", refusal(lambda: prepare(1)))
        self.api.forbidden_method = ""

    def test_a_removal_needs_a_confirmation(self) -> None:
        self.assertIn("confirm.scaleDownTo=1", refusal(lambda: dlog("kubernetes prepare dlog --replicas=1 --checksum=same")))
        self.assertEqual((self.api.deleted(), [node["is_leaving"] for node in nodes().values()]), (set(), [False, False]))
        # A rollback may drop pods that have never joined.
        self.set_pods("++-")
        dlog("kubernetes prepare dlog --replicas=2 --checksum=same")
        self.assertEqual(self.api.deleted(), set())

    def test_only_the_claims_of_removed_members_are_deleted(self) -> None:
        self.set_pods("++--")
        printed = prepare(1)
        self.assertEqual((self.api.deleted(), list(nodes())), ({"data-dlog-1"}, [0]))
        self.assertIn("kept the claim data-dlog-3", printed)

    def test_a_repetition_finishes_an_interrupted_run(self) -> None:
        self.interrupt_after_the_removal()
        prepare(1)
        self.assertEqual(self.api.deleted(), {"data-dlog-1"})

    def test_a_rollback_replaces_the_pod_of_a_removed_node(self) -> None:
        self.interrupt_after_the_removal()
        self.set_pods("+-")
        prepare(2)
        self.assertEqual(self.api.deleted(), {"data-dlog-1", "dlog-1"})

    def test_a_mark_holds_only_for_its_claim_and_its_cluster(self) -> None:
        self.interrupt_after_the_removal()
        self.set_pods("+-")
        for claim in ["data-dlog-0", "data-dlog-1"]:
            metadata = self.api.objects[claim]["metadata"]
            uid, metadata["uid"] = metadata["uid"], "another"
            prepare(1)
            self.assertEqual(self.api.deleted(), set(), claim)
            metadata["uid"] = uid
        for process in self.processes:
            process.kill()
            process.wait()
        self.processes = [self.start(0), self.start(1)]
        until("a new cluster without node 1", lambda: dlog("cluster remove 1"), seconds=60)
        prepare(1)
        self.assertEqual(self.api.deleted(), set())

    def test_a_ready_pod_of_another_cluster_stops_the_removal(self) -> None:
        self.processes[1].kill()
        until("a silent node", lambda: nodes()[1]["life"] == "fenced")
        self.assertIn("dlog-1 is ready, but does not serve", refusal(lambda: prepare(1)))
        self.assertEqual((self.api.deleted(), list(nodes())), (set(), [0, 1]))

    def test_a_rollback_cancels_a_removal_and_its_mark(self) -> None:
        # The only replica of a partition cannot move while its node is down.
        dlog("topic create orders --partitions=2 --replicas=1")
        self.processes[1].kill()
        self.set_pods("+-")
        command = [DLOG, *"kubernetes prepare dlog --replicas=1 --checksum=same --scale-down --bootstrap=127.0.0.1:9092".split()]
        job = self.enterContext(subprocess.Popen(command, stderr=subprocess.DEVNULL))
        self.addCleanup(job.kill)
        until("the removal", lambda: nodes()[1]["is_leaving"], seconds=60)
        until("the move", lambda: nodes()[0]["replicas"] == 2, seconds=60)
        job.kill()
        prepare(2)
        self.assertEqual([node["replicas"] for node in nodes().values()], [1, 1])
        self.assertEqual((self.api.deleted(), nodes()[1]["is_leaving"]), (set(), False))
        self.assertEqual(self.api.objects["data-dlog-1"]["metadata"]["annotations"], {"dlog/removal": None})

    def test_a_removal_without_room_is_refused_with_the_figures(self) -> None:
        dlog("topic create orders --partitions=2 --replicas=1")
        for partition in range(2):
            words = f"produce orders --partition={partition} --compression=none --bootstrap=127.0.0.1:9092"
            run(DLOG, *words.split(), stdin=("x" * 16384 + "\n") * 192)
        (self.folders[0] / "filler").write_bytes(bytes(shutil.disk_usage(self.folders[0]).free - (3 << 20)))
        self.assertIn("node 0 would get 3.0 MiB, and has space for", refusal(lambda: prepare(1)))
        self.assertEqual((self.api.deleted(), nodes()[1]["is_leaving"]), (set(), False))
        self.assertEqual(self.api.objects["data-dlog-1"]["metadata"]["annotations"], {"dlog/removal": None})

    def test_the_role_of_an_older_chart_is_enough(self) -> None:
        self.api.forbidden_method = "PATCH"
        prepare(1)
        self.assertEqual(self.api.deleted(), {"data-dlog-1"})


assert run("ip", "-brief", "address", "show", "up") == "", "this is the network of the machine"
run("ip", "link", "set", "lo", "up")
run("mount", "--types", "tmpfs", "none", "/var/run")
unittest.main()
