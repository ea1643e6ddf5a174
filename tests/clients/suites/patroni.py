"""Two PostgreSQL servers managed by Patroni, which elects their primary through the store.

A monitor checks all the time that there are never two primaries. PostgreSQL refuses to run as root,
so root runs these servers as the user `postgres`.
"""

from __future__ import annotations

import time
import traceback
from collections.abc import Callable
from pathlib import Path

from kit import packages
from kit.nodes import Cluster, Server, free_ports, poll
from kit.postgres import Postgres, PrimaryMonitor
from kit.report import FAILED, PASSED, SKIPPED, Case

USER, PASSWORD = "patroni", "secret"
NAMES = ["n0", "n1", "n2"]
LIB = Path("/usr/lib/postgresql")
START_S = 90
FAILOVER_S = 90
"""Patroni's shortest TTL is 20 s. Then the replica must notice, promote itself and report it."""
STAYS_S = 30
"""Longer than the TTL: a primary that cannot renew its lease is demoted before."""


def tools() -> tuple[Path, Path]:
    """Returns the Python with Patroni, and the directory with the PostgreSQL binaries."""
    python = packages.venv("patroni", "patroni[etcd3]==4.1.6", "psycopg[binary]")
    if not list(LIB.glob("*/bin/initdb")):
        packages.debian("psql", "postgresql-15")
    found = sorted(LIB.glob("*/bin/initdb"))
    if not found:
        raise packages.Unavailable(f"no PostgreSQL server found in {LIB}")
    return python, found[-1].parent


def connection(cluster: Cluster) -> dict[str, object]:
    """Returns Patroni's settings for the store."""
    settings: dict[str, object] = {"hosts": [node.client for node in cluster.nodes]}
    if cluster.certificates:
        ca, certificate, key = map(str, cluster.certificates.files())
        settings |= {"protocol": "https", "cacert": ca, "cert": certificate, "key": key,
                     "username": USER, "password": PASSWORD}
    return settings


def enable_users(cluster: Cluster) -> None:
    """Creates a user who may only access the keys of Patroni."""
    for command in (
        ["role", "add", USER],
        ["role", "grant-permission", USER, "readwrite", "/service/", "--prefix"],
        ["user", "add", f"{USER}:{PASSWORD}"],
        ["user", "grant-role", USER, USER],
        ["user", "add", f"root:{PASSWORD}"],
        ["user", "grant-role", "root", "root"],
        ["auth", "enable"],
    ):
        cluster.etcdctl(*command)
    cluster.user = f"root:{PASSWORD}"


class Replicas:
    """The store, both PostgreSQL servers and their monitor."""

    def __init__(self, cluster: Cluster, folder: Path) -> None:
        self.cluster = cluster
        python, programs = tools()
        ports = free_ports(4, None)
        self.servers = [
            Postgres(f"pg{at}", ports[2 * at], ports[2 * at + 1], folder, python, programs)
            for at in range(2)
        ]
        for server in self.servers:
            server.configure(connection(cluster))
        self.monitor = PrimaryMonitor(self.servers)

    def primary(self) -> Postgres:
        """Returns the primary according to Patroni. Fails unless there is exactly one."""
        primaries = [server for server in self.servers if server.has_role("primary")]
        if len(primaries) != 1:
            raise RuntimeError(f"{len(primaries)} primaries")
        return primaries[0]

    def other(self, server: Postgres) -> Postgres:
        return next(one for one in self.servers if one is not server)

    def settled(self) -> bool:
        """Checks that there is a primary with a streaming replica."""
        primary = self.primary()
        sent = primary.sql("select count(*) from pg_stat_replication where state = 'streaming'")
        return self.other(primary).has_role("replica") and sent == "1"


def elect(r: Replicas) -> None:
    """Elects a primary, and replicates to the other server."""
    for server in r.servers:
        server.start()
    poll("a primary and a replica", START_S, r.settled)
    r.primary().sql("create table kept (n int); insert into kept values (1)")
    poll("the row is replicated", 20,
         lambda: r.other(r.primary()).sql("select n from kept") == "1")


def failover(r: Replicas) -> None:
    """Kills Patroni and PostgreSQL of the primary. The replica must take over with all rows."""
    killed = r.primary()
    successor = r.other(killed)
    killed.kill()
    poll("the replica has become primary", FAILOVER_S, lambda: successor.has_role("primary"))
    assert successor.sql("select n from kept") == "1", "the replicated row is lost"
    # Patroni reports the new role before PostgreSQL accepts writes.
    poll("the new primary accepts writes", 20,
         lambda: successor.sql("insert into kept values (2) returning n"))
    killed.start()
    poll("the killed server follows", START_S, r.settled)
    assert r.primary() is successor, "the primary changed again"
    poll("the missed row is replicated", 20, lambda: killed.sql("select count(*) from kept") == "2")


def switchover(r: Replicas) -> None:
    """Switches the primary on request."""
    leader = r.primary()
    candidate = r.other(leader)
    leader.ctl("switchover", "--force", "--leader", leader.name, "--candidate", candidate.name)
    poll("the candidate has become primary", FAILOVER_S, lambda: candidate.has_role("primary"))
    poll("the former primary follows", START_S, r.settled)
    assert r.primary() is candidate, "the primary changed again"


def store_leader_killed(r: Replicas) -> None:
    """Kills the leader of the store. The PostgreSQL primary must not change."""
    primary = r.primary()
    timeline = primary.sql("select timeline_id from pg_control_checkpoint()")
    leader = r.cluster.leader()
    leader.kill()
    deadline = time.monotonic() + STAYS_S
    while time.monotonic() < deadline:
        assert primary.sql("select pg_is_in_recovery()") == "f", "the primary was demoted"
        assert not r.other(primary).has_role("primary"), "there are two primaries"
        time.sleep(0.5)
    assert r.primary() is primary, "the primary has changed"
    assert primary.sql("select timeline_id from pg_control_checkpoint()") == timeline
    r.cluster.restart(leader)
    poll("all nodes of the store answer", START_S, r.cluster.healthy)


def one_primary(r: Replicas) -> None:
    """Checks the findings of the monitor during all earlier cases."""
    assert r.monitor.polls > 50, f"the monitor polled only {r.monitor.polls} times"
    assert not r.monitor.violations, "\n".join(r.monitor.violations)


CASES: dict[str, Callable[[Replicas], None]] = {
    "elect": elect,
    "failover": failover,
    "switchover": switchover,
    "store-leader-killed": store_leader_killed,
    "never-two-primaries": one_primary,
}


def play(server: Server, folder: Path) -> list[Case]:
    with Cluster(server, folder / "nodes", NAMES) as cluster:
        return play_on(cluster, folder)


def play_tls(server: Server, folder: Path) -> list[Case]:
    """Runs the cases with TLS, and with a user for Patroni."""
    # Otherwise, etcd refuses certificates with a common name in requests with JSON.
    flags = ("--client-cert-auth=false",)
    with Cluster(server, folder / "nodes", NAMES, flags=flags, tls=True) as cluster:
        enable_users(cluster)
        return play_on(cluster, folder)


def play_on(cluster: Cluster, folder: Path) -> list[Case]:
    """Runs the cases in order. Each one depends on those before it."""
    cases: list[Case] = []
    replicas = Replicas(cluster, folder)
    try:
        with replicas.monitor:
            for name, case in CASES.items():
                cases.append(attempt(name, case, replicas, cases))
    finally:
        for postgres in replicas.servers:
            postgres.stop()
    return cases


def attempt(
    name: str, case: Callable[[Replicas], None], replicas: Replicas, before: list[Case]
) -> Case:
    if any(earlier.verdict != PASSED for earlier in before) and case is not one_primary:
        return Case(name, SKIPPED, "an earlier case failed")
    try:
        case(replicas)
    except Exception:
        logs = [server.log_tail() for server in replicas.servers]
        return Case(name, FAILED, "\n".join([*logs, traceback.format_exc()]))
    return Case(name, PASSED)
