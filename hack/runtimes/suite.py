"""Sends events through source -> step -> sink, with the step on each runtime: first apart, then behind a sidecar. Start it by ./run.

Every step prints "got N bytes", and answers with its input and the attribute sha256. The source and the sink are this process.
"""
import json
import os
import re
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from email.message import Message
from functools import partial
from hashlib import sha256
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.request import ProxyHandler, Request, build_opener

import cluster

Check = Callable[[], None]
Arrival = tuple[Message, bytes]  # the header and body that reach the sink


@dataclass
class Runtime:
    command: str
    labels: dict[str, str] = field(default_factory=dict)
    env: dict[str, str] = field(default_factory=dict)  # in the spec, before colocate
    link: str = "file"
    hides_a_break: bool = False  # the handler gets half a body, and has to check the length


FUNCTION = "function.knative.dev/runtime"
RUNTIMES = {
    "func-python": Runtime("python3 function.py", {FUNCTION: "python"}, hides_a_break=True),
    "faas-js-runtime": Runtime("faas-js-runtime function.js", {FUNCTION: "node"}, {"FUNC_BODY_LIMIT": "100000000"}, link="http"),
    "fastapi": Runtime("uvicorn fastapi_step:app --host 0.0.0.0 --port $PORT"),
    "flask": Runtime("gunicorn flask_step:app", hides_a_break=True),
    "express": Runtime("node express.js", link="http"),
    "spring-boot": Runtime("java -XX:TieredStopAtLevel=1 -jar spring/target/step-0.jar", {FUNCTION: "springboot"}),
    "go-sdk": Runtime("bin/gosdk", link="http"),
}
INGRESS, ADMIN, SIDECAR, SOURCE, SINK = range(7001, 7006)
LARGE = os.urandom(50_000_000)
EARLY = LARGE[:8_000_000]  # large enough to be read early
JSON = json.dumps(["x" * 2_000_000]).encode()
arrived: dict[str, Arrival] = {}
broken_off: set[str] = set()
urlopen = build_opener(ProxyHandler({})).open


class SourceAndSink(BaseHTTPRequestHandler):
    server: ThreadingHTTPServer

    def log_message(self, format: str, *args: object) -> None:
        pass

    def do_POST(self) -> None:
        body, event = self.rfile.read(int(self.headers["content-length"])), self.headers["ce-id"]
        if self.server.server_port == SINK:
            arrived[event] = self.headers, body
            self.send_response(204)
            return self.end_headers()
        self.send_response(200)
        for name, value in self.headers.items():
            if name.lower().startswith(("ce-", "content-")):
                self.send_header(name, value)
        self.end_headers()
        if self.headers["ce-type"] == "breaks" and event not in broken_off:
            broken_off.add(event)
            self.wfile.write(body[:len(body) // 2])
            return time.sleep(1)  # a step that reads early can take this half meanwhile
        self.wfile.write(body)


def until[T](what: str, get: Callable[[], T | None]) -> T:
    for _ in range(1800):
        with suppress(OSError):
            if found := get():
                return found
        time.sleep(0.1)
    raise AssertionError("waited in vain for " + what)


def expect(got: object, want: object) -> None:
    if got != want:
        raise AssertionError(f"got {got}, want {want}")


def get(port: int, path: str) -> str:
    return str(urlopen(f"http://127.0.0.1:{port}{path}", timeout=60).read(), "utf-8")


def listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@contextmanager
def running(name: str, command: str, port: int, folder: Path, env: dict[str, str] | None = None) -> Iterator[Path]:
    """Runs a server, and yields its log."""
    with (log := Path(name + ".log")).open("w") as out:
        process = subprocess.Popen("exec " + command, shell=True, stdout=out, stderr=out, start_new_session=True,
                                   env={"PATH": os.environ["PATH"], "HOME": str(folder), **(env or {})})
    try:
        until(f"{name} at port {port}", lambda: process.poll() is not None or listens(port))
        if process.poll() is not None:
            raise AssertionError(f"{name} ended: {log.read_text()}")
        yield log
    finally:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


@contextmanager
def dispatcher(objects: list[cluster.Object], folder: Path) -> Iterator[None]:
    (folder / "flows.yaml").write_text("\n---\n".join(map(json.dumps, objects)))
    with tempfile.TemporaryDirectory() as data, running(
            "dispatcher", f"dispatcher standalone -f ~/flows.yaml --slip-key ~/slip.pem --data '{data}' "
            f"--listen 127.0.0.1:{INGRESS} --admin 127.0.0.1:{ADMIN}", ADMIN, folder):
        until("the dispatcher", lambda: get(ADMIN, "/readyz"))
        yield


def sequence(name: str, steps: list[cluster.Object]) -> cluster.Object:
    return {"apiVersion": "flows.knative.dev/v1", "kind": "Sequence", "metadata": {"name": name}, "spec": {"steps": steps}}


def flows(runtime: Runtime, port: int, in_pod: bool) -> list[cluster.Object]:
    """Returns the flows "value" and "reference", each with a Service of that name. The flows "once-FORMAT" call a step that is not repeatable."""
    def service(name: str, port: int, labels: dict[str, str] | None = None, **annotations: str) -> cluster.Object:
        host = "localhost" if name == "reference" else "127.0.0.1"  # Services that share an address join no chain
        annotations["address"] = f"http://{host}:{port}"
        return {"apiVersion": "v1", "kind": "Service", "metadata": {
            "name": name, "labels": labels or {}, "annotations": {"sidestep.dev/" + k: v for k, v in annotations.items()}}}

    objects = [service("source", SOURCE), service("sink", SINK)]
    for mode in "value", "reference":
        objects += [service(mode, port, runtime.labels, payload=mode, link=runtime.link), sequence(mode, [
            {"ref": {"apiVersion": "v1", "kind": "Service", "name": name}, "delivery": {"retry": int(name == "source")}}
            for name in ("source", mode, "sink")])]
    if not in_pod:
        objects.append(service("once", port, payload="reference", repeatable="false"))
        objects += [sequence("once-" + form, [{"ref": {"apiVersion": "v1", "kind": "Service", "name": "once"}, "delivery": {"format": form}},
                                              {"uri": f"http://127.0.0.1:{SINK}"}]) for form in ("binary", "json")]
    else:
        objects.append({"apiVersion": "sidestep.dev/v1alpha1", "kind": "LocalPod", "metadata": {"name": "pod"}, "spec": {
            "sidecar": f"http://127.0.0.1:{SIDECAR}",
            "steps": [{"service": "source", "port": SOURCE}, {"service": "value", "port": port}, {"service": "reference", "port": port}]}})
    return objects


def dead_letter(event: str) -> str:
    letters = get(ADMIN, "/api/v1/dead-letters")
    return letters if event in letters else ""


def send(flow: str, data: bytes, media: str = "application/pdf", kind: str = "file") -> Arrival | str:
    """Returns the header and body that reach the sink, or the event's dead letter as text."""
    event = os.urandom(8).hex()
    urlopen(Request(f"http://127.0.0.1:{INGRESS}/default/{flow}-kn-sequence-0", data, {
        "ce-specversion": "1.0", "ce-id": event, "ce-source": "/suite", "ce-type": kind, "content-type": media}), timeout=180)
    return until("the event", lambda: arrived.pop(event, None) or dead_letter(event))


def passes(flow: str, data: bytes, media: str = "application/pdf", kind: str = "file") -> None:
    got = send(flow, data, media, kind)
    assert not isinstance(got, str), "a dead letter: " + got
    header, body = got
    expect((header["ce-sha256"], header["content-type"], header["ce-dataref"], body == data), (sha256(data).hexdigest(), media, None, True))


def handled(log: Path) -> list[str]:
    return re.findall(r"got \d+ bytes|half a body", log.read_text())


def source_breaks_off(runtime: Runtime, log: Path) -> None:
    before = len(handled(log))
    passes("value", EARLY, kind="breaks")
    # A function is not called until the body is whole. Another step may have to notice the break itself.
    expect([line for line in handled(log)[before:] if runtime.labels or line != "half a body"], [f"got {len(EARLY)} bytes"])


def caller_dies(runtime: Runtime, log: Path, port: int) -> None:
    before = len(handled(log))
    with socket.create_connection(("127.0.0.1", port), timeout=120) as call:
        call.sendall(b"POST / HTTP/1.1\r\nHost: step\r\nContent-Length: 2000\r\nContent-Type: application/pdf\r\n"
                     b"ce-specversion: 1.0\r\nce-id: 1\r\nce-source: /suite\r\nce-type: file\r\n\r\n" + LARGE[:1000])
        call.shutdown(socket.SHUT_WR)
        with suppress(ConnectionError):
            call.recv(1)
    passes("value", b"next")
    expect(handled(log)[before:], ["half a body"] * runtime.hides_a_break + ["got 4 bytes"])


def structured_answer() -> None:
    letter = send("value", EARLY, kind="structured")
    expect([hint for hint in ("send.binary", "claim-check.maxStructuredBytes") if hint not in letter], [])


def not_repeatable() -> None:
    expect("delivery.format" in send("once-binary", JSON, "application/json"), True)
    passes("once-json", JSON, "application/json")


def through_the_sidecar(check: Check) -> None:
    """A dispatcher falls back to direct calls, so a check that passes does not show that the sidecar took part."""
    def completed() -> list[str]:
        return re.findall(r"(?m)^sidestep_sidecar_chains_total\{.*completed.*", get(SIDECAR, "/.sidestep/metrics"))

    before = completed()
    check()
    if completed() == before:
        raise AssertionError("the sidecar completed no chain")


def checks(name: str, runtime: Runtime, port: int, log: Path, in_pod: bool) -> Iterator[tuple[str, Check]]:
    for title, check in {
        "a small event": lambda: passes("value", LARGE[:100]),
        "50 MB by value": lambda: passes("value", LARGE),
        "50 MB by reference, passed on": lambda: passes("reference", LARGE),
        "JSON by reference, passed on": lambda: passes("reference", JSON, "application/json"),
    }.items():
        yield title, partial(through_the_sidecar, check) if in_pod else check
    yield "the step before breaks off", lambda: source_breaks_off(runtime, log)
    if not in_pod:
        yield "the caller dies", lambda: caller_dies(runtime, log, port)
    if name == "faas-js-runtime" and not in_pod:
        yield "not repeatable: the error names a setting that works", not_repeatable
    if name == "func-python":
        yield "a large structured answer names the setting", structured_answer


def page_quotes_the_samples() -> None:
    page = Path(__file__).parents[2] / "docs/steps/frameworks.md"
    quotes = re.findall(r"(?s)\]\((\.\./\.\./hack/runtimes/steps/[^)]+)\)[^\n]*\n\n```\w+\n(.*?)```", page.read_text())
    expect(len(quotes), len(RUNTIMES))
    expect([line for file, quote in quotes for line in quote.splitlines() if line.strip() not in (page.parent / file).read_text()], [])


def report(title: str, check: Check) -> bool:
    try:
        check()
    except AssertionError as failure:
        print(f"FAIL {title}: {failure}", flush=True)
        return False
    print("ok  ", title, flush=True)
    return True


def main(names: list[str], folder: Path) -> bool:
    if unknown := set(names) - set(RUNTIMES):
        sys.exit(f"unknown runtime {', '.join(unknown)}: want {', '.join(RUNTIMES)}")
    for port in SOURCE, SINK:
        threading.Thread(target=ThreadingHTTPServer(("127.0.0.1", port), SourceAndSink).serve_forever, daemon=True).start()
    everyone = {"source": Runtime(""), **RUNTIMES}  # the first step could keep its port, but each runtime's port has to move
    with dispatcher([sequence("all", [{"uri": f"http://{name}.default.svc.cluster.local"} for name in everyone])], folder):
        printed = cluster.colocate("all", [o for name, r in everyone.items() for o in cluster.knative_service(name, r.labels, r.env)], ADMIN, folder)
    (folder / "claims").mkdir()
    results = [report("the manual quotes the samples", page_quotes_the_samples)]
    for name in names:
        runtime, (port, env) = RUNTIMES[name], printed[name]
        print(name, "runs with", env, flush=True)
        sidecar = f"sidecar --listen 127.0.0.1:{SIDECAR} --allow {SOURCE},{port} --trust-keys ~/slip.pem.pub --claims ~/claims"
        with running(name, runtime.command, port, folder, env) as log, running("sidecar", sidecar, SIDECAR, folder):
            for where, in_pod in ("apart", False), ("in a pod", True):
                with dispatcher(flows(runtime, port, in_pod), folder):
                    results += [report(f"{name}, {where}: {title}", check) for title, check in checks(name, runtime, port, log, in_pod)]
    print(f"Logs are in {os.getcwd()}\n{results.count(True)} passed, {results.count(False)} failed")
    return not all(results)


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the servers are stopped
    with tempfile.TemporaryDirectory() as scratch:
        sys.exit(main(sys.argv[1:] or list(RUNTIMES), Path(scratch)))
