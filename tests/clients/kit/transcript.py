"""Records the output of etcdctl in a form that can be compared between two servers.

Values that differ between any two clusters, such as ids, ports, leases and hashes, are replaced by
names in the order of their first appearance. Revisions are kept, because the same commands produce
the same revisions. Times and sizes are removed.
"""

from __future__ import annotations

import json
import queue
import re
import signal
import subprocess
import threading
import time
from collections.abc import Callable

from .nodes import Cluster, etcdctl_environment, poll

COMMAND_S = 30
WAIT_S = 20

IDS = re.compile(r"\b(?:[0-9a-f]{12,16}|\d{15,20})\b")
CHANGING = [
    (re.compile(r"took = ?\S+|took \S+"), "took TIME"),
    (re.compile(r'"took":"[^"]+"'), '"took":"TIME"'),
    (re.compile(r"remaining\(\d+s\)"), "remaining(TIME)"),
    (re.compile(r'"raft_term": ?\d+'), '"raft_term":TERM'),
    (re.compile(r'"RaftTerm" : \d+'), '"RaftTerm" : TERM'),
    # The width of a column depends on its contents.
    (re.compile(r" {2,}"), " "),
    (re.compile(r"-{3,}"), "---"),
]
LOG_LINE = re.compile(r'^\{"level":|^\d{4}-\d\d-\d\d[T ]')
GO_STACK = re.compile(r"^goroutine .*", re.MULTILINE | re.DOTALL)

Shape = Callable[[str], str]
Split = Callable[[str], list[str]]


THREE_NODE_CASES: set[Callable[[Recorder], None]] = set()
TLS_CASES: set[Callable[[Recorder], None]] = set()


def three_nodes(case: Callable[[Recorder], None]) -> Callable[[Recorder], None]:
    """Marks a case that needs three nodes instead of one."""
    THREE_NODE_CASES.add(case)
    return case


def with_tls(case: Callable[[Recorder], None]) -> Callable[[Recorder], None]:
    """Marks a case whose nodes use TLS and require certificates."""
    TLS_CASES.add(case)
    return case


class Names:
    """Maps values that differ between clusters to stable names."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.known: dict[int, str] = {}
        self.texts: dict[str, str] = {str(cluster.folder.resolve()): "FOLDER"}
        self.count = 0

    def put(self, number: int, name: str) -> None:
        self.known[number] = name
        # An id without a letter in hex can also be read as a decimal number.
        if f"{number:x}".isdigit():
            self.known[int(f"{number:x}")] = name

    def put_text(self, text: str, name: str) -> None:
        self.texts[text] = name

    def clean(self, text: str) -> str:
        for node in self.cluster.nodes:
            text = text.replace(node.client, f"CLIENT-{node.name}")
            text = text.replace(node.peer, f"PEER-{node.name}")
        for real, name in self.texts.items():
            text = text.replace(real, name)
        text = IDS.sub(lambda found: self.name(found.group()), text)
        for pattern, name in CHANGING:
            text = pattern.sub(name, text)
        return text

    def name(self, text: str) -> str:
        """Returns the name of an id, which some commands print in hex and others in decimal."""
        readings = {int(text)} if text.isdigit() else set()
        if len(text) <= 16:
            readings.add(int(text, 16))
        for reading in readings:
            if reading in self.known:
                return self.known[reading]
        self.count += 1
        for reading in readings:
            self.known[reading] = f"ID{self.count}"
        return f"ID{self.count}"


class Recorder:
    """Runs commands against one cluster, and records a transcript."""

    def __init__(self, etcdctl: str, cluster: Cluster) -> None:
        self.etcdctl = etcdctl
        self.cluster = cluster
        self.command_s = COMMAND_S
        self.names = Names(cluster)
        self.lines: list[str] = []
        self.running: list[Running] = []

    def note(self, text: str, shape: Shape = str, unordered: bool = False) -> None:
        """Records output without the parts that differ between runs."""
        text = GO_STACK.sub("", text)
        kept = [line.rstrip() for line in text.splitlines() if not LOG_LINE.match(line)]
        lines = self.names.clean(shape("\n".join(kept))).split("\n")
        self.lines += [f"  {line}" for line in (sorted(lines) if unordered else lines)]

    def ctl(
        self, *args: str, stdin: str = "", shape: Shape = str, unordered: bool = False,
        at: str = "",
    ) -> str:
        """Runs a command, and returns its original standard output.

        Set `unordered` if the order of lines depends on ids or on timing.
        """
        return self.run(*args, stdin=stdin, shape=shape, unordered=unordered, at=at).stdout

    def run(
        self, *args: str, stdin: str = "", shape: Shape = str, unordered: bool = False,
        at: str = "",
    ) -> subprocess.CompletedProcess[str]:
        self.lines.append(self.names.clean("$ etcdctl " + " ".join(args)))
        done = subprocess.run(
            self.command(args, at), input=stdin, capture_output=True, text=True,
            timeout=self.command_s, env=etcdctl_environment(), cwd=self.cluster.folder,
        )
        try:
            self.note(done.stdout + done.stderr, shape, unordered)
        except (ValueError, LookupError) as error:
            self.note(f"{done.stdout}{done.stderr}\n(unexpected format: {error!r})")
        self.lines.append(f"  exit {done.returncode}")
        return done

    def start(self, *args: str, at: str = "") -> Running:
        """Starts a command that keeps running, such as watch."""
        self.lines.append(self.names.clean("$ etcdctl " + " ".join(args) + " &"))
        running = Running(self, self.command(args, at))
        self.running.append(running)
        return running

    def command(self, args: tuple[str, ...], at: str) -> list[str]:
        endpoints = at or self.cluster.nodes[0].client_url
        return [self.etcdctl, *self.cluster.client_flags(endpoints), *args]

    def lead(self, at: int = 0) -> None:
        """Makes this node the leader, because the output of some commands depends on it."""
        target = self.cluster.nodes[at]

        def led() -> bool:
            leader = self.cluster.leader()
            if leader is not target:
                ids = self.cluster.etcdctl("member", "list").splitlines()
                own = next(line.split(",")[0] for line in ids if f" {target.name}," in line)
                command = self.command(("move-leader", own), leader.client_url)
                subprocess.run(command, capture_output=True,
                               timeout=COMMAND_S, env=etcdctl_environment(), check=False)
            return leader is target

        poll(f"{target.name} leads", WAIT_S, led)

    def close(self) -> None:
        for running in self.running:
            running.process.kill()
            running.process.wait()


class Running:
    """A running command and its output."""

    def __init__(self, recorder: Recorder, command: list[str]) -> None:
        self.recorder = recorder
        self.process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
            text=True, env=etcdctl_environment(), cwd=recorder.cluster.folder,
        )
        self.arrived: queue.Queue[str] = queue.Queue()
        threading.Thread(target=self.read, daemon=True).start()

    def read(self) -> None:
        for line in self.process.stdout or []:
            if not LOG_LINE.match(line):
                self.arrived.put(line.rstrip("\n"))

    def until(self, count: int, split: Split = lambda line: [line]) -> None:
        """Waits for `count` more lines, or parts of lines if `split` is set, and records them."""
        lines: list[str] = []
        deadline = time.monotonic() + WAIT_S
        while len(lines) < count:
            try:
                line = self.arrived.get(timeout=max(0.0, deadline - time.monotonic()))
                lines += split(line)
            except queue.Empty:
                lines.append(f"({count - len(lines)} more expected)")
                break
        self.recorder.note("\n".join(lines))

    def events(self, count: int) -> None:
        """Waits for `count` events of a watch in JSON. Their distribution over lines varies."""
        self.until(count, lambda line: [json.dumps(one) for one in json.loads(line)["Events"]])

    def silent(self, seconds: float) -> None:
        """Records any output within this time. None is expected."""
        try:
            self.recorder.note("unexpected: " + self.arrived.get(timeout=seconds))
        except queue.Empty:
            self.recorder.lines.append("  (nothing)")

    def type(self, text: str) -> None:
        if self.process.stdin:
            self.process.stdin.write(text)
            self.process.stdin.flush()

    def interrupt(self) -> None:
        """Sends Ctrl-C, and records the exit code."""
        self.process.send_signal(signal.SIGINT)
        self.ended()

    def ended(self) -> None:
        try:
            code = self.process.wait(WAIT_S)
        except subprocess.TimeoutExpired:
            self.recorder.lines.append("  (still running)")
            self.process.kill()
            return
        self.recorder.lines.append(f"  exit {code}")
