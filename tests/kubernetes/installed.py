"""An API server with one ConfigMap, which is enough for Helm's `lookup`."""

import contextlib
import json
import tempfile
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

KINDS = {
    "v1": ["ConfigMap", "Service", "ServiceAccount"],
    "apps/v1": ["StatefulSet"],
    "networking.k8s.io/v1": ["NetworkPolicy"],
    "policy/v1": ["PodDisruptionBudget"],
}
UPGRADE = ["--namespace=default", "--dry-run=server", "--is-upgrade", "--disable-openapi-validation"]


@contextlib.contextmanager
def config_map(name: str, data: dict[str, str]) -> Iterator[list[str]]:
    """Yields the flags with which `helm template` renders an upgrade of a release that has this ConfigMap."""
    groups = [{"name": it.partition("/")[0], "versions": [{"groupVersion": it, "version": "v1"}]} for it in KINDS if "/" in it]
    paths: dict[str, dict] = {
        "/version": {"major": "1", "minor": "34", "gitVersion": "v1.34.0"},
        "/api": {"kind": "APIVersions", "versions": ["v1"]},
        "/apis": {"kind": "APIGroupList", "groups": groups},
        f"/api/v1/namespaces/default/configmaps/{name}": {"apiVersion": "v1", "kind": "ConfigMap", "data": data},
    }
    for version, kinds in KINDS.items():
        resources = [{"name": f"{kind.lower()}s", "namespaced": True, "kind": kind, "verbs": ["get"]} for kind in kinds]
        prefix = "apis" if "/" in version else "api"
        paths[f"/{prefix}/{version}"] = {"kind": "APIResourceList", "groupVersion": version, "resources": resources}

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            found = paths.get(self.path.partition("?")[0])
            self.send_response_only(200 if found else 404)
            self.send_header("Content-Type", "application/json")
            self.end_headers()
            self.wfile.write(json.dumps(found or {}).encode())

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server, tempfile.NamedTemporaryFile() as empty:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        address = f"--kube-apiserver=http://127.0.0.1:{server.server_port}"
        try:
            yield [f"--kubeconfig={empty.name}", address, *UPGRADE]
        finally:
            server.shutdown()
