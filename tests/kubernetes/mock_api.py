"""The part of Kubernetes' API that the hook uses. It needs the namespaces of hook.py."""

import json
import ssl
import threading
import uuid
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

from commands import run

ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")


class Api(HTTPServer):
    """Has objects by their names. A deleted object only gets its deletionTimestamp."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.objects: dict[str, dict] = {}
        self.forbidden_method = ""
        ACCOUNT.mkdir(parents=True, exist_ok=True)
        for name in ["token", "namespace"]:
            (ACCOUNT / name).write_text("test")
        run(
            *f"""openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=api -keyout {ACCOUNT}/key
            -out {ACCOUNT}/ca.crt -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE""".split()
        )
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(ACCOUNT / "ca.crt", ACCOUNT / "key")
        self.socket = context.wrap_socket(self.socket, server_side=True)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def add(self, name: str, **fields: dict) -> None:
        self.objects[name] = {"metadata": {"uid": str(uuid.uuid4()), "annotations": {}}, **fields}

    def deleted(self) -> set[str]:
        return {name for name, it in self.objects.items() if "deletionTimestamp" in it["metadata"]}


class Handler(BaseHTTPRequestHandler):
    server: Api

    def apply(self, body: dict) -> tuple[int, dict]:
        if self.command == self.server.forbidden_method:
            return 403, {}
        if not (found := self.server.objects.get(self.path.rpartition("/")[2])):
            return 404, {}
        if self.command == "PATCH":
            found["metadata"]["annotations"] |= body["metadata"]["annotations"]
        if self.command == "DELETE":
            found["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z"
        return 200, found

    def answer(self) -> None:
        status, found = self.apply(json.loads(self.rfile.read(int(self.headers.get("Content-Length", 0))) or "{}"))
        text = json.dumps(found).encode()
        self.send_response_only(status)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)

    do_GET = do_PATCH = do_DELETE = answer
