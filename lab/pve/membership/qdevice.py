"""`pvecm qdevice`, which runs corosync's tools over SSH on each node and on the QNetd server, one at a time.

Nothing is rolled back if a tool fails. The completed steps remain in effect and block the next attempt.
"""

from __future__ import annotations

import ipaddress
import json
import shlex
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

from lab.pve import cfs, cfs_lock, durations
from lab.pve.cfs import CommandError
from lab.pve.layout import ETC_PVE
from lab.pve.replication.remote import Remote

from . import conf
from .conf import Section

USAGE = "pvecm qdevice setup <address> [OPTIONS]"
STATE = Path("/etc/corosync/qdevice")
_NODE_DB = STATE / "net/nssdb"
_QNETD_DB = "/etc/corosync/qnetd/nssdb"
_CA_CERT, _REQUEST, _KEYS = "qnetd-cacert.crt", "qdevice-net-node.crq", "qdevice-net-node.p12"
_NODE_TOOL, _QNETD_TOOL = "corosync-qdevice-net-certutil", "corosync-qnetd-certutil"
_BATCH = ("-o", "BatchMode=yes")
# The PATH order of Proxmox VE matters, because some tools print the path by which they were called.
_PATH = {"PATH": "/sbin:/bin:/usr/sbin:/usr/bin", "HOME": "/root", "LANG": "C"}


class _Report:
    """The progress messages between the tools' output. Each message first terminates the previous line."""

    def __init__(self) -> None:
        self._line_is_open = False

    def step(self, text: str) -> None:
        """Announce the next step."""
        print(f"{'' if self._line_is_open else chr(10)}INFO: {text}", flush=True)
        self._line_is_open = False

    def node_output(self, node: str, line: str) -> None:
        """Print a line of a tool's output, prefixed with the node's name."""
        print(f"{'' if self._line_is_open else chr(10)}node '{node}': {line}", flush=True)
        self._line_is_open = True


def setup(address: str, *, force: bool) -> int:
    """Set up a QDevice that uses a QNetd server.

    Args:
        address: the server's IP address.
        force: overwrite existing certificates, and allow an odd number of nodes.

    Raises:
        CommandError: the cluster does not meet the requirements, or a tool failed.
    """
    try:
        ipaddress.ip_address(address)
    except ValueError:
        problem = "address: invalid format - value does not look like a valid IP address"
        raise CommandError(f"400 Parameter verification failed.\n{problem}\n\n{USAGE}") from None
    nodes = _require_all_online()
    before = conf.read()
    if "device" in before.sections["quorum"].sections and not force:
        raise CommandError("QDevice already configured!")
    if len(nodes) % 2 and not force:
        raise CommandError("Clusters with an odd node count are not officially supported!")
    _run(["ssh-copy-id", "-i", "/root/.ssh/id_rsa", f"root@{address}"])
    if _NODE_DB.is_dir():
        if not force:
            raise CommandError("QDevice certificate store already initialised, set force to delete!")
        shutil.rmtree(_NODE_DB)
    report = _Report()
    _exchange_certificates(address, nodes, before.sections["totem"].values["cluster_name"], report)
    time.sleep(durations.seconds("qdevice-setup"))
    report.step("add QDevice to cluster configuration")
    with cfs_lock.held("file-corosync_conf"):
        config = conf.read()
        if "device" in config.sections["quorum"].sections:
            raise CommandError("Qdevice already configured, must be removed before setting up new one!")
        config.sections["quorum"].sections["device"] = device(address, len(nodes))
        conf.write(config)
    for node in nodes:
        report.step(f"start and enable corosync qdevice daemon on node '{node}'...")
        for verb in ("start", "enable"):
            _on_node(node, ["systemctl", verb, "corosync-qdevice"])
    _run(["corosync-cfgtool", "-R"])
    return 0


def remove() -> int:
    """Remove the QDevice from the cluster. The QNetd server is left unchanged.

    Raises:
        CommandError: no QDevice is configured, or a node is offline.
    """
    nodes = _require_all_online()
    with cfs_lock.held("file-corosync_conf"):
        config = conf.read()
        if config.sections["quorum"].sections.pop("device", None) is None:
            raise CommandError("No QDevice configured!")
        conf.write(config)
        for node in nodes:
            _on_node(node, ["rm", "-rf", str(STATE)])
    for node in nodes:
        for verb in ("stop", "disable"):
            _on_node(node, ["systemctl", verb, "corosync-qdevice"])
    _run(["corosync-cfgtool", "-R"])
    print("\nRemoved Qdevice.")
    return 0


def device(address: str, nodes: int) -> Section:
    """Return the `device` section: ffsplit (one vote) for an even node count N, otherwise lms (N - 1 votes)."""
    algorithm, votes = ("lms", {}) if nodes % 2 else ("ffsplit", {"votes": "1"})
    net = Section({"algorithm": algorithm, "host": address, "tls": "on"})
    return Section({"model": "net", **votes}, {"net": net})


def _require_all_online() -> list[str]:
    """Return the sorted names of the cluster's nodes.

    Raises:
        CommandError: this node is not in a cluster, or a node is offline.
    """
    if not conf.FILE.exists():
        raise CommandError(f"Error: Corosync config '{conf.FILE}' does not exist - is this node part of a cluster?", 2)
    nodes = json.loads(cfs.read_once(ETC_PVE / ".members"))["nodelist"]
    for name in sorted(nodes):
        if not nodes[name]["online"]:
            raise CommandError(f"All nodes must be online! Node {name} is offline, aborting.")
    return sorted(nodes)


def _exchange_certificates(address: str, nodes: Sequence[str], cluster: str, report: _Report) -> None:
    """Have the server sign a certificate for the cluster, and distribute it to all nodes through /etc/pve."""
    server, at_server = ["ssh", *_BATCH, "-lroot", address], f"root@[{address}]"
    report.step("initializing qnetd server")
    _run([*server, _QNETD_TOOL, "-i"], check=False)
    report.step("copying CA cert and initializing on all nodes")
    _copy(f"{at_server}:{_QNETD_DB}/{_CA_CERT}", f"{ETC_PVE}/{_CA_CERT}")
    for node in nodes:
        _on_node(node, [_NODE_TOOL, "-i", "-c", f"{ETC_PVE}/{_CA_CERT}"], report, check=False)
    (ETC_PVE / _CA_CERT).unlink()
    report.step("generating cert request")
    _run([_NODE_TOOL, "-r", "-n", cluster])
    report.step("copying exported cert request to qnetd server")
    _copy(f"{_NODE_DB}/{_REQUEST}", f"{at_server}:/tmp")
    report.step("sign and export cluster cert")
    _run([*server, _QNETD_TOOL, "-s", "-c", f"/tmp/{_REQUEST}", "-n", cluster])
    report.step("copy exported CRT")
    _copy(f"{at_server}:{_QNETD_DB}/cluster-{cluster}.crt", str(_NODE_DB))
    report.step("import certificate")
    _run([_NODE_TOOL, "-M", "-c", f"{_NODE_DB}/cluster-{cluster}.crt"])
    report.step("copy and import pk12 cert to all nodes")
    _copy(f"{_NODE_DB}/{_KEYS}", f"{ETC_PVE}/")
    for node in nodes:
        _on_node(node, [_NODE_TOOL, "-m", "-c", f"{ETC_PVE}/{_KEYS}"], report)
    (ETC_PVE / _KEYS).unlink()


def _copy(source: str, target: str) -> None:
    _run(["scp", "-q", *_BATCH, source, target])


def _on_node(node: str, argv: list[str], report: _Report | None = None, *, check: bool = True) -> None:
    """Run a program on a node, which may be this one. With a report, its output is prefixed with the node's name."""
    _run(Remote(node).argv(argv), partial(report.node_output, node) if report else None, check=check)


def _run(argv: Sequence[str], on_line: Callable[[str], None] | None = None, *, check: bool = True) -> None:
    """Run a program that inherits standard error. If *on_line* is given, it receives each line of standard output.

    Raises:
        CommandError: the program failed or does not exist.
    """
    sys.stdout.flush()
    try:
        with subprocess.Popen(argv, stdout=subprocess.PIPE if on_line else None, text=True, env=_PATH) as process:
            for line in process.stdout or ():
                assert on_line is not None
                on_line(line.rstrip("\n"))
        code = process.returncode
    except FileNotFoundError:
        raise CommandError(f"command '{shlex.join(argv)}' failed: failed to execute") from None
    if code and check:
        raise CommandError(f"command '{shlex.join(argv)}' failed: exit code {code}")
