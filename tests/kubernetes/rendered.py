"""Checks the chart without a cluster: `rendered.py HELM`. `cargo xtask lint` starts it."""

import json
import re
import shutil
import sys
import tempfile
import textwrap
import tomllib
import unittest
from pathlib import Path

from commands import CHART, ROOT, refusal, run
from installed import config_map

HELM = sys.argv.pop(1)

# Values that must be refused, with a name that the error has.
WRONG = [
    ("replicas=3", "replicas"),
    ("replicaCount=0", "replicaCount"),
    ("replicaCount=5,confirm.scaleDownTo=3", "confirm.scaleDownTo"),
    ("auth.passwort=x", "passwort"),
    ("persistence.size=20GB", "size"),
    ("config.num.partition=3", "num.partition"),
    ("config.ssl.keystore.password=x", "ssl.keystore.password"),
    ("config.peer=0.0.0.0:1", "peer"),
    ("config.dlog.remote.url=s3://a", "objectStorage.url"),
    ("fullnameOverride=1st", "fullnameOverride"),
    ("auth.password=x,auth.existingSecret=y", "auth.existingSecret"),
    ("auth.password=x,security.enabled=false", "auth.password"),
    ("tls.existingSecret=a,tls.certManager.issuerRef.name=b", "tls.certManager"),
    ("tls.existingSecret=a,tls.extraHosts={b}", "tls.extraHosts"),
    ("tls.extraHosts={a'b}", "extraHosts"),
    ("externalAccess.enabled=true", "tls.extraHosts"),
    ("externalAccess.enabled=true,externalAccess.type=LoadBalancer,externalAccess.host=a", "externalAccess.host"),
    ("objectStorage.url=s3://a", "objectStorage.existingSecret"),
    ("objectStorage.url=s3://a,objectStorage.podIdentity=true,objectStorage.existingSecret=b", "objectStorage.podIdentity"),
    ("objectStorage.url=s3://a,objectStorage.podIdentity=true,objectStorage.options.endpoint=http://user:key@host", "endpoint"),
    ("oidc.groupsClaim=groups", "oidc.issuer"),
    ("oidc.issuer=http://a", "issuer"),
    ("oidc.issuer=https://a", "oidc.console"),
    ("oidc.issuer=https://a,security.enabled=false", "security.enabled"),
    ("oidc.issuer=https://a,oidc.console.url=https://b", "existingSecret"),
    ("oidc.issuer=https://a,oidc.tokens.jwksUrl=https://a/keys", "audiences"),
    ("oidc.adminGroups={a;User:b}", "adminGroups"),
    ("recovery.enabled=true", "recovery.enabled"),
    ("recovery.cluster=a", "recovery.enabled"),
    ("auth.username=null", "username"),
    ("podAnnotations.checksum/pod=a", "podAnnotations"),
    ("config.sasl.enabled.mechanisms=PLAIN", "SCRAM-SHA-512"),
    ("rackAwareness.enabled=true,serviceAccount.create=false", "serviceAccount"),
    ("externalAccess.loadBalancerClass=a", "externalAccess.type"),
    ("hooks.resources.limit.cpu=1", "limit"),
    (r"hooks.podAnnotations.dlog/dlog\.toml=a", "hooks.podAnnotations"),
    (r"hooks.podLabels.app\.kubernetes\.io/component=broker", "hooks.podLabels"),
]

ALL_PODS = "--set=metrics.serviceMonitor.enabled=true,rackAwareness.enabled=true"


def render(*flags: str, values: str = "{}", name: str = "dlog") -> str:
    return run(HELM, "template", name, CHART, "--values=-", *flags, stdin=values)


def of_kinds(rendered: str, kinds: str) -> list[str]:
    return [it for it in rendered.split("\n---\n") if re.search(f"^kind: ({kinds})$", it, re.MULTILINE)]


def settings_file(rendered: str) -> str:
    return textwrap.dedent(re.findall(r"^  dlog.toml: \|\n((?:    .*\n)+)", rendered, re.MULTILINE)[0])


def settings(rendered: str) -> dict:
    return tomllib.loads(settings_file(rendered))


class Chart(unittest.TestCase):
    def test_lint(self):
        run(HELM, "lint", "--strict", CHART)

    def test_the_version_is_that_of_the_program(self):
        version = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
        self.assertIn(f"\nversion: {version}\nappVersion: {version}\n", (CHART / "Chart.yaml").read_text())

    def test_the_examples_of_the_manual_have_an_effect(self):
        examples = re.findall(r"```yaml\n(.*?)```", (ROOT / "docs/KUBERNETES.md").read_text(), re.DOTALL)
        self.assertGreater(len(examples), 5)
        default = render()
        for example in examples:
            with self.subTest(example):
                self.assertNotEqual(render(values=example), default)

    def test_wrong_values_are_named(self):
        for values, name in WRONG:
            with self.subTest(values):
                self.assertIn(name, refusal(lambda: render("--set", values)).partition("Error")[2])

    def test_only_a_confirmation_lets_the_hook_scale_down(self):
        self.assertNotIn("--scale-down", render())
        self.assertIn("--scale-down", render("--set=confirm.scaleDownTo=3"))

    def test_an_upgrade_removes_settings_only_with_a_confirmation(self):
        values = "{config: {log.retention.ms: -1}, objectStorage: {url: 's3://a', podIdentity: true}}"
        with config_map("dlog", {"dlog.toml": settings_file(render(values=values))}) as upgrade:
            error = refusal(lambda: render(*upgrade, "--set=image.tag=new"))
            self.assertIn("remove the settings dlog.remote.options, dlog.remote.url, log.retention.ms:", error)
            self.assertNotIn("log.retention.ms", settings(render(*upgrade, "--set=confirm.removeSettings=true")))
            self.assertEqual(settings(render(*upgrade, "--set=config.log.retention.ms=5", values=values))["log.retention.ms"], 5)

    def test_settings_arrive_unchanged(self):
        config = {"cluster.name": "a\"b'$c,\\ {{d}}\n#ü<😀", "log.retention.ms": 604800000000, "console.hosts": ["a", "b"]}
        self.assertLessEqual(config.items(), settings(render(values=json.dumps({"config": config}, ensure_ascii=False))).items())

    def test_numbers_keep_their_digits(self):
        self.assertIn('"distributedlog:20261228"', render(values="image: {tag: 20261228}"))
        self.assertIn("quotes", refusal(lambda: render(values="config: {log.retention.ms: 9007199254740993}")))

    def test_names_stay_text(self):
        names = ["auth.existingSecret", "tls.existingSecret", "serviceAccount.name", "objectStorage.existingSecret"]
        flags = [f"--set-string={name}=1e3" for name in names]
        rendered = render("--set=fullnameOverride=off,objectStorage.url=s3://a,rackAwareness.enabled=true", *flags)
        self.assertEqual(re.findall(r".*[Nn]ames?: \[?(?:1e3|off)(?![-.]).*", rendered), [])

    def test_lists_and_maps_can_be_null(self):
        render("--set=tls.extraHosts=null,config=null,podLabels=null,podAnnotations=null,resources=null,hooks=null,confirm=null,oidc=null,openShift=null,enabled=true")

    def test_a_flag_overrides_a_file(self):
        rendered = render("--set", "config.num.partitions=7,config.super.users=User:b", values="config: {num.partitions: 6}")
        self.assertEqual([settings(rendered)[name] for name in ["num.partitions", "super.users"]], [7, "User:admin;User:b"])

    def test_a_provider_gives_known_settings_and_their_files(self):
        console = {"url": "https://b/", "clientId": "c", "existingSecret": "s", "scopes": ["groups"]}
        tokens = {"jwksUrl": "https://a/keys", "audiences": ["dlog"]}
        oidc = {"issuer": "https://a", "userClaim": "oid", "groupsClaim": "g", "adminGroups": ["x y", "z"], "caSecret": "ca"}
        rendered = render(values=json.dumps({"oidc": oidc | {"console": console, "tokens": tokens}}))
        found = settings(rendered)
        self.assertLessEqual(set(found), set((CHART / "files/settings.txt").read_text().split()))
        names = ["super.users", "dlog.oauthbearer.user.prefix", "console.oidc.recheck.ms", "sasl.oauthbearer.expected.issuer"]
        self.assertEqual([found[it] for it in names], ["User:admin;Group:x y;Group:z", "sso-", 300000, "https://a"])
        for file in [Path(found["console.oidc.client.secret.file"]), Path(found["dlog.oauthbearer.jwks.ca.file"])]:
            self.assertIn(f"name: {file.parent.name}, mountPath: {file.parent},", rendered)
            self.assertRegex(rendered, f"name: {file.parent.name}, secret: .*path: {file.name}")

    def test_a_password_is_only_in_a_secret(self):
        documents = render("--set", "auth.password=pencil").split("\n---\n")
        kinds = [re.findall(r"^kind: (.*)", it, re.MULTILINE)[0] for it in documents if "pencil" in it or "cGVuY2ls" in it]
        self.assertEqual(kinds, ["Secret"])

    def test_only_changes_of_the_pods_change_their_checksum(self):
        def checksum(*values: str) -> str:
            rendered = render("--set", ",".join(["externalAccess.enabled=true,externalAccess.host=a{index}", *values]))
            found = re.findall(r'(?:checksum/pod: "|--checksum )(\w+)', rendered)
            self.assertEqual(found[0], found[1])
            return found[0]

        self.assertEqual(checksum(), checksum("replicaCount=5", "rollout.force=true", "tls.extraHosts={b}", "hooks.podLabels.a=b"))
        for change in ["image.tag=x", "config.num.partitions=2", "podLabels.a=b", "podAnnotations.a=b"]:
            self.assertNotEqual(checksum(), checksum(change), change)

    def test_the_account_of_the_job_outlives_a_timeout(self):
        hooks = [it for it in of_kinds(render(), "ServiceAccount|Role|RoleBinding") if "helm.sh/hook" in it]
        self.assertEqual([re.findall("hook-delete-policy: (.*)", it) for it in hooks], [["before-hook-creation"]] * 3)

    def test_the_job_asks_only_ready_pods(self):
        self.assertIn("exec dlog kubernetes prepare dlog --bootstrap dlog.a.svc.cluster.local:9092", render("-n=a"))

    def test_each_pod_of_a_hook_takes_resources_labels_and_annotations(self):
        hooks = {"resources": {"limits": {"cpu": "77m"}}, "podLabels": {"team": "1"}, "podAnnotations": {"owner": "no"}}
        values = {"hooks": hooks, "resources": {"limits": {"cpu": "999m"}}, "affinity": {"nodeAffinity": {"rule": "x"}}}
        rendered = render(ALL_PODS, values=json.dumps(values))
        pods = [it.rpartition("\n  template:")[2] for it in of_kinds(rendered, "Job|Pod")]
        self.assertEqual(len(pods), 3)
        for pod in pods:
            self.assertRegex(pod, r'(?s)labels:.*team: "1".*annotations:.*owner: "no".*spec:.*rule: x.*cpu: 77m')
        self.assertEqual(of_kinds(rendered, "StatefulSet")[0].count("cpu: 999m"), 2, "the init container too")

    def test_openshift_assigns_all_ids(self):
        rendered = render(ALL_PODS, "--set=openShift.enabled=true,securityContext.runAsUser=5")
        self.assertEqual(re.findall("runAsUser:|runAsGroup:|fsGroup:", rendered), [])
        self.assertEqual(rendered.count("runAsNonRoot: true"), 4)

    def test_each_load_balancer_has_the_class(self):
        access = {"enabled": True, "type": "LoadBalancer", "host": "a{index}", "loadBalancerClass": "example.com/lb"}
        self.assertEqual(render(values=json.dumps({"externalAccess": access})).count('loadBalancerClass: "example.com/lb"'), 3)

    def test_the_chart_has_copies_and_no_links(self):
        def contents(folder: Path, pattern: str) -> dict[str, bytes]:
            return {path.name: path.read_bytes() for path in folder.glob(pattern)}

        self.assertEqual([path for path in CHART.rglob("*") if path.is_symlink()], [])
        for folder, pattern in [("deploy/prometheus", "alerts.yaml"), ("deploy/grafana", "dashboards/*")]:
            self.assertTrue(contents(ROOT / folder, pattern) == contents(CHART / "files", pattern), f"{pattern}: run cargo xtask docs")

    def test_missing_alerts_and_dashboards_are_refused(self):
        with tempfile.TemporaryDirectory() as folder:
            chart = shutil.copytree(CHART, f"{folder}/dlog", ignore=shutil.ignore_patterns("alerts.yaml", "dashboards"))
            for name in ["prometheusRule", "dashboards"]:
                self.assertIn("the chart lacks", refusal(lambda: run(HELM, "template", chart, f"--set=metrics.{name}.enabled=true")))

    def test_the_manual_sets_no_value_without_the_others(self):
        commands = re.findall(r"[^`\n]*--set \w[^`\n]*", (ROOT / "docs/KUBERNETES.md").read_text())
        self.assertEqual([it for it in commands if "-f values.yaml" not in it], [])

    def test_long_names_stay_apart(self):
        names = [set(re.findall(r'^  name: "(.*)"', render(name="x" * 52 + end), re.MULTILINE)) for end in "ab"]
        self.assertFalse(names[0] & names[1])
        self.assertLessEqual(max(map(len, names[0])), 52)


unittest.main()
