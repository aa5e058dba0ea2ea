"""`fab cluster.create` and `cluster.join` against `pvecm create` and `pvecm add` typed by hand on the same nodes."""

from __future__ import annotations

import time
from pathlib import Path

from benchmarks import native
from benchmarks.commands import BenchError, Command, run, tool
from benchmarks.labs import running
from benchmarks.plan import Plan
from benchmarks.report import Findings, Row, Table, at_most
from benchmarks.sampling import Sample
from lab.client import Lab

_SMALL, _LARGE = 3, 6
"""Nodes of the cluster in a quick run, and in a thorough one."""
_ROUNDS = 3
_MOST = 2.0
_SECONDS = 600.0
_KEYS = "cat /root/.ssh/id_rsa.pub"
_HOST_KEY = "cut -d' ' -f1,2 /etc/ssh/ssh_host_ed25519_key.pub"
_ACCEPT = 'echo "$1" >>/etc/pve/priv/authorized_keys'
_KNOW = 'echo "$1 $2" >>/root/.ssh/known_hosts'
_WRITABLE = 'until [ "$(stat -c %A /etc/pve/local 2>/dev/null)" = lrwxr-xr-x ]; do sleep 0.1; done'
"""`pvecm create` returns before its pmxcfs takes writes, and nobody can join until then."""


def measure(plan: Plan) -> Findings:
    """Make the same cluster by hand and as the tool does, each time of nodes on their own.

    The second node is timed by itself, the others together: what the tool adds must not grow with the cluster. How long
    `pvecm add` takes is a matter of luck, up to a second: it waits in whole ones. So that is counted in the very run.
    """
    size, rounds = (_LARGE, _ROUNDS) if plan.rounds > 2 else (_SMALL, 1)
    with running(size, plan, blank=True) as (lab, _):
        plan.report("pvecm by hand")
        by_hand = _by_hand(lab)
    made = []
    for _ in range(rounds):
        with running(size, plan, blank=True) as (lab, folder):
            plan.report("fab cluster.create and cluster.join")
            made.append(_by_tool(lab, folder))
    others = "the third node joins" if size == _SMALL else f"nodes 3 to {size} join, one after another"
    stages = ("create the cluster", "the second node joins", others)
    shown = (("pvecm create", "fab cluster.create"), *[("pvecm add", "fab cluster.join")] * 2)
    rows, added = [], []
    for number, (stage, (typed, command)) in enumerate(zip(stages, shown, strict=True)):
        ours = [one[number] for one in made]
        rows.append(Row(f"{stage}: {typed} by hand", Sample((by_hand[number],)), typed))
        rows.append(Row(f"{stage}: {command}", Sample(tuple(ran for ran, _ in ours)), command))
        if number:
            rows.append(Row(f"of which: {typed}", Sample(tuple(native for _, native in ours)), ""))
        added.append(Sample(tuple(ran - (native if number else by_hand[0]) for ran, native in ours)).median)
    begun = f"what `fab cluster.create` adds to `pvecm create`, at most {_MOST:g} s"
    text = f"what `fab cluster.join` adds to `pvecm add`, at most {_MOST:g} s a node"
    goals = (
        at_most(
            f"a cluster of {size} nodes: what the tool adds, at most {_MOST:g} s a node", sum(added) / size, _MOST, " s"
        ),
        at_most(begun, added[0], _MOST, " s"),
        at_most(f"{text}: to a cluster of one", added[1], _MOST, " s"),
        at_most(f"{text}: from 2 nodes to {size}", added[2] / (size - 2), _MOST, " s"),
    )
    remark = (
        "A manual join is the key exchange and `pvecm`. pvefleet's time also includes the preflight, a backup on "
        "every node, and verification on every node, all on shared cores."
    )
    return Findings((Table(f"A cluster of {size} nodes", rows, remark=remark),), goals)


def _by_hand(lab: Lab) -> tuple[float, float, float]:
    """Type the native commands, those that make keys known included, and return the seconds of each stage."""
    first, second, *others = lab.names
    address = lab.spec.members[0].address(0)
    creating = _timed(lab, first, f"pvecm create bench {_links(lab, first)} && {_WRITABLE}")

    def add(name: str) -> float:
        began = time.monotonic()
        _sh(lab, first, _ACCEPT, _sh(lab, name, _KEYS))
        _sh(lab, name, _KNOW, address, _sh(lab, first, _HOST_KEY))
        _sh(lab, name, f"pvecm add {address} --use_ssh 1 {_links(lab, name)}")
        seconds = time.monotonic() - began
        if f"name: {name}" not in _sh(lab, first, "cat /etc/pve/corosync.conf"):
            raise BenchError(f"pvecm add did not take {name} in")
        return seconds

    return creating, add(second), sum(add(name) for name in others)


def _by_tool(lab: Lab, folder: Path) -> tuple[tuple[float, float], ...]:
    """Have the tool do the same, and return the seconds of each stage, and of the native commands in it."""
    first, second, *others = lab.names
    for name in lab.names:
        native.note(lab, name, "pvecm")

    def fab(hosts: str, *words: str) -> tuple[float, float]:
        variables = {"PVEFLEET_HOSTS": str(lab.hosts_toml), "PVEFLEET_STATE": str(folder / "runs")}
        argv = [tool("fab"), "-H", hosts, *words, "--yes"]
        began = native.now()
        ran = run(Command(f"fab {words[0]}", argv, variables=variables), seconds=_SECONDS)
        return ran.seconds, native.seconds(lab, lab.names, began, native.now())

    return fab(first, "cluster.create", "lab"), fab(second, "cluster.join"), fab(",".join(others), "cluster.join")


def _links(lab: Lab, name: str) -> str:
    node = next(one for one in lab.spec.members if one.name == name)
    return f"--link0 {node.address(0)} --link1 {node.address(1)}"


def _timed(lab: Lab, node: str, text: str) -> float:
    began = time.monotonic()
    _sh(lab, node, text)
    return time.monotonic() - began


def _sh(lab: Lab, node: str, text: str, *words: str) -> str:
    """Run shell text on a node and return what it prints.

    Raises:
        BenchError: it failed.
    """
    status, out, err = lab.exec(node, ["/bin/sh", "-c", text, "bench", *words], timeout=_SECONDS)
    if status:
        raise BenchError(f"{text} on {node}: {err.decode(errors='replace').strip()}")
    return out.decode().strip()
