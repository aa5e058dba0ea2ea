"""Compare `fab cluster.create` and `cluster.join` with running `pvecm create` and `pvecm add` manually."""

from __future__ import annotations

import time
from pathlib import Path

from benchmarks import native
from benchmarks.commands import BenchError, Command, run, tool
from benchmarks.labs import running
from benchmarks.plan import Plan
from benchmarks.report import Results, Row, Table
from benchmarks.sampling import Sample
from lab.client import Lab

_SMALL, _LARGE = 3, 6
"""The number of nodes in a quick run and in a full run."""
_ROUNDS = 3
_TIMEOUT = 600.0
_READ_PUBLIC_KEY = "cat /root/.ssh/id_rsa.pub"
_READ_HOST_KEY = "cut -d' ' -f1,2 /etc/ssh/ssh_host_ed25519_key.pub"
_AUTHORIZE_KEY = 'echo "$1" >>/etc/pve/priv/authorized_keys'
_ADD_KNOWN_HOST = 'echo "$1 $2" >>/root/.ssh/known_hosts'
_WRITABLE = 'until [ "$(stat -c %A /etc/pve/local 2>/dev/null)" = lrwxr-xr-x ]; do sleep 0.1; done'
"""`pvecm create` returns before pmxcfs is writable, and no node can join until then."""


def measure(plan: Plan) -> Results:
    """Build the same cluster manually and with pvefleet, each time from standalone nodes.

    The second node is timed separately from the later ones, because pvefleet's overhead must not grow with the cluster.
    `pvecm add` polls once a second, so its duration varies by up to a second. It is therefore measured within each
    pvefleet run.
    """
    size, rounds = (_LARGE, _ROUNDS) if plan.rounds > 2 else (_SMALL, 1)
    with running(size, plan, blank=True) as (lab, _):
        plan.report("manual pvecm create and pvecm add")
        manual_times = _time_manual_setup(lab)
    tool_rounds = []
    for _ in range(rounds):
        with running(size, plan, blank=True) as (lab, directory):
            plan.report("fab cluster.create and cluster.join")
            tool_rounds.append(_time_pvefleet_setup(lab, directory))
    others = "the third node joins" if size == _SMALL else f"nodes 3 to {size} join, one after another"
    stages = ("create the cluster", "the second node joins", others)
    commands = (("pvecm create", "fab cluster.create"), *[("pvecm add", "fab cluster.join")] * 2)
    rows = []
    for number, (stage, (native_command, command)) in enumerate(zip(stages, commands, strict=True)):
        stage_times = [timings[number] for timings in tool_rounds]
        rows.append(Row(f"{stage}: {native_command} by hand", Sample((manual_times[number],)), native_command))
        rows.append(Row(f"{stage}: {command}", Sample(tuple(total for total, _ in stage_times)), command))
        if number:
            rows.append(Row(f"of which: {native_command}", Sample(tuple(native for _, native in stage_times)), ""))
    remark = (
        "A manual join is the key exchange and `pvecm`. pvefleet's time also includes the preflight, a backup on "
        "every node, and verification on every node, all on shared cores."
    )
    return Results((Table(f"A cluster of {size} nodes", rows, remark=remark),))


def _time_manual_setup(lab: Lab) -> tuple[float, float, float]:
    """Run the native commands, including the key exchange, and return the duration of each stage in seconds."""
    first, second, *others = lab.names
    address = lab.spec.members[0].address(0)
    creating = _timed(lab, first, f"pvecm create bench {_links(lab, first)} && {_WRITABLE}")

    def add(name: str) -> float:
        began = time.monotonic()
        _sh(lab, first, _AUTHORIZE_KEY, _sh(lab, name, _READ_PUBLIC_KEY))
        _sh(lab, name, _ADD_KNOWN_HOST, address, _sh(lab, first, _READ_HOST_KEY))
        _sh(lab, name, f"pvecm add {address} --use_ssh 1 {_links(lab, name)}")
        seconds = time.monotonic() - began
        if f"name: {name}" not in _sh(lab, first, "cat /etc/pve/corosync.conf"):
            raise BenchError(f"{name} is not in corosync.conf after pvecm add")
        return seconds

    return creating, add(second), sum(add(name) for name in others)


def _time_pvefleet_setup(lab: Lab, directory: Path) -> tuple[tuple[float, float], ...]:
    """Build the cluster with pvefleet. Return the seconds of each stage, and of the native commands within it."""
    first, second, *others = lab.names
    for name in lab.names:
        native.install_wrappers(lab, name, "pvecm")

    def fab(hosts: str, *arguments: str) -> tuple[float, float]:
        variables = {"PVEFLEET_HOSTS": str(lab.hosts_toml), "PVEFLEET_STATE": str(directory / "runs")}
        argv = [tool("fab"), "-H", hosts, *arguments, "--yes"]
        began = native.now()
        result = run(Command(f"fab {arguments[0]}", argv, variables=variables), seconds=_TIMEOUT)
        return result.seconds, native.seconds(lab, lab.names, began, native.now())

    return fab(first, "cluster.create", "lab"), fab(second, "cluster.join"), fab(",".join(others), "cluster.join")


def _links(lab: Lab, name: str) -> str:
    node = next(member for member in lab.spec.members if member.name == name)
    return f"--link0 {node.address(0)} --link1 {node.address(1)}"


def _timed(lab: Lab, node: str, text: str) -> float:
    began = time.monotonic()
    _sh(lab, node, text)
    return time.monotonic() - began


def _sh(lab: Lab, node: str, text: str, *arguments: str) -> str:
    """Run a shell script on a node and return its standard output.

    Raises:
        BenchError: the script failed.
    """
    status, out, err = lab.exec(node, ["/bin/sh", "-c", text, "bench", *arguments], timeout=_TIMEOUT)
    if status:
        raise BenchError(f"{text} on {node}: {err.decode(errors='replace').strip()}")
    return out.decode().strip()
