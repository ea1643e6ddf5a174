"""Clusters of etcd or Kontiki on 127.0.0.1. Both servers are started with the same flags."""

from __future__ import annotations

import json
import os
import shutil
import signal
import socket
import subprocess
import time
from dataclasses import dataclass
from pathlib import Path

from . import packages

READY_S = 60
STOP_S = 10
# Each is handed out once, and lies below the ports that the kernel gives to outgoing connections.
UNUSED_PORTS = iter(range(24000, 32768))


@dataclass(frozen=True)
class Server:
    """A server with the etcd API, and an etcdctl to check whether it is ready."""

    label: str
    program: tuple[str, ...]
    etcdctl: str

    @property
    def is_kontiki(self) -> bool:
        return self.label == "kontiki"


class NodeEnded(Exception):
    """A node has exited although it should be running."""


class Node:
    """One member: its addresses, its directory and its process."""

    def __init__(
        self, name: str, client_port: int, peer_port: int, folder: Path, scheme: str = "http"
    ) -> None:
        self.name = name
        self.client = f"127.0.0.1:{client_port}"
        self.peer = f"127.0.0.1:{peer_port}"
        self.client_url = f"{scheme}://{self.client}"
        self.peer_url = f"{scheme}://{self.peer}"
        self.folder = folder
        self.process: subprocess.Popen[bytes] | None = None

    def start(self, server: Server, members: str, state: str, flags: tuple[str, ...]) -> None:
        # `--name NAME` must be two arguments: one suite searches for it in the process list.
        command = [
            *server.program, "--name", self.name, "--data-dir", str(self.folder / self.name),
            "--listen-client-urls", self.client_url, "--advertise-client-urls", self.client_url,
            "--listen-peer-urls", self.peer_url, "--initial-advertise-peer-urls", self.peer_url,
            "--initial-cluster", members, "--initial-cluster-state", state, *flags,
        ]
        with (self.folder / f"{self.name}.log").open("ab") as log:
            self.process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, cwd=self.folder
            )

    def signal(self, number: signal.Signals) -> None:
        if self.process and self.process.poll() is None:
            self.process.send_signal(number)

    def kill(self) -> None:
        self.signal(signal.SIGKILL)
        if self.process:
            self.process.wait()

    def stop(self) -> None:
        self.signal(signal.SIGCONT)
        self.signal(signal.SIGTERM)
        try:
            if self.process:
                self.process.wait(STOP_S)
        except subprocess.TimeoutExpired:
            self.kill()


class Certificates:
    """An authority, and the certificates that it has signed for nodes and for one client."""

    def __init__(self, folder: Path, members: str) -> None:
        self.folder = folder
        for command in (["ca"], ["node", members], ["client", "client"]):
            packages.sh([packages.kontiki(), "cert", *command, f"--dir={folder}"])

    def node_flags(self, name: str) -> list[str]:
        """Returns the flags that require certificates from clients and from other nodes."""
        ca, certificate, key = self.files(name)
        return [
            flag for kind in ("", "peer-") for flag in (
                f"--{kind}trusted-ca-file={ca}", f"--{kind}cert-file={certificate}",
                f"--{kind}key-file={key}", f"--{kind}client-cert-auth",
            )
        ]

    def files(self, name: str = "client") -> tuple[Path, Path, Path]:
        """Returns the certificate of the authority, and the certificate and key of `name`."""
        return self.folder / "ca.crt", self.folder / f"{name}.crt", self.folder / f"{name}.key"


class Cluster:
    """A cluster of one server. Leaving the context stops its nodes."""

    def __init__(
        self, server: Server, folder: Path, names: list[str],
        first_port: int | None = None, flags: tuple[str, ...] = (), tls: bool = False,
    ) -> None:
        self.server = server
        self.folder = folder
        self.flags = flags
        self.user = ""
        folder.mkdir(parents=True, exist_ok=True)
        ports = free_ports(2 * len(names), first_port)
        scheme = "https" if tls else "http"
        self.nodes = [
            Node(name, ports[2 * at], ports[2 * at + 1], folder, scheme)
            for at, name in enumerate(names)
        ]
        members = self.members(self.nodes)
        self.certificates = Certificates(folder / "certs", members) if tls else None

    def __enter__(self) -> Cluster:
        for node in self.nodes:
            self.restart(node)
        try:
            self.wait_ready()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        for node in self.nodes:
            node.signal(signal.SIGTERM)
        for node in self.nodes:
            node.stop()
            # Data directories are large even without any keys.
            shutil.rmtree(self.folder / node.name, ignore_errors=True)

    @staticmethod
    def members(nodes: list[Node]) -> str:
        return ",".join(f"{node.name}={node.peer_url}" for node in nodes)

    @property
    def endpoints(self) -> str:
        return ",".join(node.client_url for node in self.nodes)

    def join(self, name: str) -> Node:
        """Creates a node without starting it. Run `member add` before `start_joined`."""
        client_port, peer_port = free_ports(2, None)
        return Node(name, client_port, peer_port, self.folder)

    def start_joined(self, node: Node) -> None:
        node.start(self.server, self.members([*self.nodes, node]), "existing", self.flags)
        self.nodes.append(node)

    def restart(self, node: Node) -> None:
        tls = self.certificates.node_flags(node.name) if self.certificates else []
        node.start(self.server, self.members(self.nodes), "new", (*tls, *self.flags))

    def client_flags(self, endpoints: str) -> list[str]:
        """Returns the flags of etcdctl to reach these endpoints."""
        flags = [f"--endpoints={endpoints}"]
        if self.certificates:
            ca, certificate, key = self.certificates.files()
            flags += [f"--cacert={ca}", f"--cert={certificate}", f"--key={key}"]
        if self.user:
            flags.append(f"--user={self.user}")
        return flags

    def etcdctl(self, *args: str, stdin: str = "", timeout_s: float = 20) -> str:
        """Runs etcdctl without recording its output."""
        done = subprocess.run(
            [self.server.etcdctl, *self.client_flags(self.endpoints), *args],
            capture_output=True, text=True, timeout=timeout_s, input=stdin,
            env=etcdctl_environment(),
        )
        if done.returncode:
            raise RuntimeError(f"etcdctl {' '.join(args)}: {done.stderr.strip()}")
        return done.stdout

    def wait_ready(self) -> None:
        poll("every node answers", READY_S, self.healthy)

    def healthy(self) -> bool:
        """Checks by the exit code whether all nodes answer, as etcdctl versions print different
        text."""
        for node in self.nodes:
            if node.process and node.process.poll() is not None:
                log = (self.folder / f"{node.name}.log").read_text(errors="replace")
                raise NodeEnded(f"{node.name} exited; its log ends with:\n{log[-2000:]}")
        self.etcdctl("endpoint", "health")
        return True

    def leader(self) -> Node:
        """Returns the node that reports itself as the leader."""
        rows = json.loads(self.etcdctl("endpoint", "status", "--write-out=json"))
        leading = [row["Endpoint"] for row in rows
                   if row["Status"]["leader"] == row["Status"]["header"]["member_id"]]
        return next(node for node in self.nodes if node.client_url in leading)


def etcdctl_environment() -> dict[str, str]:
    return {"PATH": os.environ["PATH"], "ETCDCTL_API": "3"}


def poll(what: str, seconds: float, attempt):
    """Repeats `attempt` until it returns a true value. On timeout, raises its last error."""
    deadline, last = time.monotonic() + seconds, None
    while time.monotonic() < deadline:
        try:
            if result := attempt():
                return result
        except (RuntimeError, OSError, StopIteration, subprocess.TimeoutExpired) as error:
            last = error
        time.sleep(0.1)
    raise TimeoutError(f"timed out after {seconds:.0f} s: {what} ({last})")


def free_ports(count: int, first: int | None) -> list[int]:
    """Returns free ports: any, or a range that starts at `first`."""
    wanted = iter(range(first, first + count)) if first else UNUSED_PORTS
    ports: list[int] = []
    while len(ports) < count:
        port = next(wanted)
        try:
            socket.create_server(("127.0.0.1", port)).close()
            ports.append(port)
        except OSError:
            if first:
                raise
    return ports
