"""Runs "sidestep colocate" against an imitation of an API server, to learn the environment that it gives to steps."""
import json
import socket
import struct
import subprocess
import threading
import zlib
from collections.abc import Callable
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import yaml

Object = dict[str, Any]
Objects = list[tuple[str, Object]]  # each with the plural of its kind

SYN_STREAM, SYN_REPLY, PING = 0x80030001, 0x80030002, 0x80030006
DISPATCHER: Object = {"metadata": {"name": "localhost", "namespace": "knative-eventing"}, "status": {"phase": "Running"},
                      "spec": {"containers": [{"name": "main", "env": [{"name": "SIDECAR_IMAGE", "value": "sidecar"}]}]}}


def forward(read: Callable[[int], bytes], write: Callable[[bytes], object], port: int) -> None:
    """Forwards a port by SPDY. Streams come in pairs: errors, then data."""
    lock, packer, streams = threading.Lock(), zlib.compressobj(), 0
    links: dict[int, socket.socket] = {}

    def frame(kind: int, flags: int, body: bytes) -> None:
        with lock:
            write(struct.pack(">II", kind, flags << 24 | len(body)) + body)

    def back(stream: int) -> None:
        with suppress(OSError, ValueError):  # the command has ended
            while data := links[stream].recv(16384):
                frame(stream, 0, data)
            frame(stream, 1, b"")

    while len(head := read(8)) == 8:
        kind, size = struct.unpack(">II", head)
        body = read(size & 0xffffff)
        if kind == SYN_STREAM:
            frame(SYN_REPLY, 0, body[:4] + packer.compress(bytes(4)) + packer.flush(zlib.Z_SYNC_FLUSH))
            if (streams := streams + 1) % 2 == 0:
                stream = int.from_bytes(body[:4], "big")
                links[stream] = socket.create_connection(("127.0.0.1", port))
                threading.Thread(target=back, args=(stream,), daemon=True).start()
        elif kind == PING:
            frame(kind, 0, body)
        elif kind in links:
            links[kind].sendall(body)


class Server(ThreadingHTTPServer):
    objects: Objects
    admin: int


class API(BaseHTTPRequestHandler):
    server: Server
    protocol_version = "HTTP/1.1"

    def log_message(self, format: str, *args: object) -> None:
        pass

    def answer(self, sent: bytes) -> tuple[int, Object]:
        namespace, plural, name, *_ = self.path.partition("?")[0].partition("/namespaces/")[2].split("/") + ["", ""]
        objects = self.server.objects if namespace == "default" else [("pods", DISPATCHER)]
        found = [o for kind, o in objects if kind == plural and name in ("", o["metadata"]["name"])]
        if "upgrade" in self.headers:
            return 400, {}  # the command then tries SPDY instead of WebSocket
        if sent:
            return 201, {"status": {"token": "made-up"}} if plural == "serviceaccounts" else json.loads(sent)
        if not name:
            return 200, {"items": found}
        return (200, found[0]) if found else (404, {"message": "not found"})

    def do_GET(self) -> None:
        sent = self.rfile.read(int(self.headers.get("content-length", 0)))
        if self.headers.get("upgrade", "").startswith("SPDY"):
            self.wfile.write(b"HTTP/1.1 101 Switching\r\nConnection: Upgrade\r\nUpgrade: SPDY/3.1\r\n"
                             b"X-Stream-Protocol-Version: portforward.k8s.io\r\n\r\n")
            self.close_connection = True
            with suppress(ConnectionError):
                forward(self.rfile.read, self.wfile.write, self.server.admin)
            return
        status, answer = self.answer(sent)
        body = json.dumps(answer)
        self.wfile.write(f"HTTP/1.1 {status} \r\nContent-Type: application/json\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())

    do_POST = do_GET


def knative_service(name: str, labels: dict[str, str], env: dict[str, str]) -> Objects:
    """Returns the objects that Serving makes of a Knative Service."""
    meta = {"name": name, "namespace": "default", "uid": name, "labels": {"serving.knative.dev/route": name, **labels}}
    container = {"name": "user-container", "image": name, "env": [{"name": k, "value": v} for k, v in env.items()]}
    return [("services", {"metadata": meta, "spec": {"type": "ExternalName"}}),
            ("routes", {"metadata": meta, "status": {"traffic": [{"revisionName": name + "-1", "percent": 100}]}}),
            ("revisions", {"metadata": {**meta, "name": name + "-1"}, "spec": {"containers": [container]}})]


def colocate(flow: str, objects: Objects, admin: int, folder: Path) -> dict[str, tuple[int, dict[str, str]]]:
    """Returns the port and the environment of each step. admin is the admin port of a dispatcher that has the flow."""
    with Server(("127.0.0.1", 0), API) as server:
        server.objects, server.admin = objects, admin
        threading.Thread(target=server.serve_forever, daemon=True).start()
        (config := folder / "kubeconfig").write_text(json.dumps({
            "apiVersion": "v1", "kind": "Config", "current-context": "c", "contexts": [{"name": "c", "context": {"cluster": "c"}}],
            "clusters": [{"name": "c", "cluster": {"server": f"http://127.0.0.1:{server.server_port}"}}]}))
        printed = subprocess.check_output(["sidestep", "--kubeconfig", config, "-n", "default", "--service-account", "me", "colocate", flow], timeout=120)
        server.shutdown()
    merged = next(o for o in yaml.safe_load_all(printed) if o and o["kind"] == "Service")
    envs = {c["image"]: {v["name"]: v.get("value", "") for v in c.get("env", [])} for c in merged["spec"]["template"]["spec"]["containers"]}
    steps = [step.split("/") for step in merged["metadata"]["annotations"]["sidestep.dev/stands-in-for"].split(",")]
    return {step[0]: (int(step[3]), envs[step[0]]) for step in steps}
