"""The ``lab.*`` tasks, which run an emulated cluster on the workstation and inject faults into it."""

from __future__ import annotations

import functools
import inspect
import math
import shlex
import sys
import textwrap
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, TypeVar

from invoke import Collection, Context, task
from invoke.exceptions import Exit

from lab.client import Lab
from lab.errors import LabError
from lab.host import require_linux
from lab.program import LAB_PROGRAM, OPERATOR_PROGRAM
from lab.spec import BMC_FAULTS, OUTSIDE_PORT

DEFAULT_STATE = ".lab"
REFUSED = 3
_Body = TypeVar("_Body", bound=Callable[..., None])


def _exit_on_lab_error(body: _Body) -> _Body:
    """Wrap a task so that a LabError prints one line to standard error and exits with code 3."""

    @functools.wraps(body)
    def run(*args: Any, **kwargs: Any) -> None:
        try:
            require_linux()
            body(*args, **kwargs)
        except LabError as error:
            raise Exit(f"lab: {error}", code=REFUSED) from error

    return run  # type: ignore[return-value]


_HELP = {
    "nodes": "The number of nodes, from 2 to 32.",
    "pve": "The Proxmox VE release to emulate: 9.3, 9.2, 9.0, 8, mixed (9.2 on the last node, 8 on the others), or "
    "mixed-9.3 (9.3 on the last node, 9.2 on the others).",
    "blank": "Start standalone nodes, without a cluster.",
    "guests": "The number of sample guests.",
    "ha": "Add sample guests to HA (the default). With --no-ha, no node is fenced.",
    "ceph": "Run real Ceph on the nodes. The first start downloads about 100 MB.",
    "osds": "The number of OSDs on each node with --ceph: 1 (the default) or 2.",
    "zfs": "Run real OpenZFS in a small VM on each node. The first start compiles it, which takes 5 to 15 minutes.",
    "systemd": "Boot real systemd and journald on each node. This requires root and cgroup v2.",
    "kernel": "Start one standalone node with its own kernel, and with real LVM-thin, Btrfs, NFS and softdog.",
    "token": "The corosync token timeout in ms; default: 3000, or more with over 24 nodes.",
    "block": "The address block: node N is at 127.BLOCK.1.N:2222 on link 0, and in the next block on link 1.",
    "state": "The lab's directory.",
    "node": "The node name.",
    "link": "The link number, 0 or 1; default: both.",
    "outside": "Act on the connection from this workstation instead of the links between the nodes.",
    "sides": "Groups of nodes: commas separate nodes, and slashes separate groups.",
    "action": "status, on or off; a fault (hang, deny or lie); or ok to clear the fault.",
    "seconds": "The clock offset; negative for a clock that is behind.",
    "package": "The Debian package; default: corosync-qdevice.",
    "milliseconds": "The round-trip time that ping reports.",
    "delay": "Seconds that each status command waits; default: 5. 0 clears the fault.",
}


def _lab_task(body: _Body) -> Any:
    names = [name for name in inspect.signature(body).parameters if name in _HELP]
    return task(auto_shortflags=False, help={name: _HELP[name] for name in names})(_exit_on_lab_error(body))


def _number(text: str, option: str) -> int:
    try:
        return int(text)
    except ValueError as error:
        raise LabError(f"{option} must be a number, not {text!r}") from error


def _decimal(text: str, option: str) -> float:
    try:
        number = float(text)
    except ValueError as error:
        raise LabError(f"{option} must be a number, not {text!r}") from error
    if not math.isfinite(number):
        raise LabError(f"{option} must be a number, not {text!r}")
    return number


def _link(text: str) -> int | None:
    return _number(text, "--link") if text else None


@_lab_task
def up(
    _c: Context,
    nodes: str = "3",
    pve: str = "9.2",
    blank: bool = False,
    guests: str = "6",
    token: str = "",
    block: str = "77",
    ha: bool = True,
    state: str = DEFAULT_STATE,
    ceph: bool = False,
    osds: str = "",
    zfs: bool = False,
    systemd: bool = False,
    kernel: bool = False,
) -> None:
    """Start a lab cluster on this workstation.

    sshd and corosync are real; the Proxmox VE commands are emulated. Only
    --systemd requires root.
    """
    if osds and (not ceph or osds not in ("1", "2")):
        raise LabError("--osds must be 1 or 2, and requires --ceph")
    started = time.monotonic()

    def report(line: str) -> None:
        print(f"{time.monotonic() - started:5.1f} s  {line}", flush=True)

    lab = Lab.up(
        Path(state),
        nodes=_number(nodes, "--nodes"),
        pve=pve,
        blank=blank,
        guests=_number(guests, "--guests"),
        token=_number(token, "--token") if token else None,
        block=_number(block, "--block"),
        ha=ha,
        ceph=int(osds or ceph),
        zfs=zfs,
        systemd=systemd,
        kernel=kernel,
        report=report,
    )
    names = lab.names[0] if kernel else f"{lab.names[0]} to {lab.names[-1]}"
    report(f"ready: {names}, inventory {state}/hosts.toml")
    print(f"next: PVEFLEET_HOSTS={shlex.quote(f'{state}/hosts.toml')} {OPERATOR_PROGRAM} cluster.status")


@_lab_task
def down(_c: Context, state: str = DEFAULT_STATE) -> None:
    """Stop the lab; only its directory remains."""
    Lab.attach(Path(state)).down()
    print("the lab is stopped")


@_lab_task
def status(_c: Context, state: str = DEFAULT_STATE) -> None:
    """Show the power, links and faults of nodes."""
    lab = Lab.attach(Path(state))
    lab_status = lab.status()
    spec = lab.spec
    shape = "no cluster" if spec.blank else "one cluster with Ceph" if spec.ceph else "one cluster"
    shape += ", real ZFS" if spec.zfs else ""
    shape += ", real systemd" if spec.systemd else ""
    shape += ", real kernel" if spec.kernel else ""
    size = "1 node" if spec.nodes == 1 else f"{spec.nodes} nodes"
    print(f"{size}, {shape}, Proxmox VE {spec.pve} emulated, pid {lab_status['pid']}")
    print(f"inventory {state}/hosts.toml")
    width = max(map(len, lab.names))
    print(f"{'NODE':<{width}} {'STATE':<8} {'PID':>7}  {'LINK 0':<6} {'LINK 1':<6} {'FROM HERE':<16} FAULTS")
    rows = list(zip(spec.members, lab_status["nodes"], strict=True))
    if lab_status["qnetd"]:
        rows.append((spec.qnetd, lab_status["qnetd"]))
    for node, row in rows:
        links = ["cut" if link in row["cut"] else "up" for link in (0, 1)]
        outside = f"{node.outside(0)}:{OUTSIDE_PORT}"
        if row["outside_cut"]:
            connected = [f"link {link} only" for link in (0, 1) if link not in row["outside_cut"]]
            outside = connected[0] if connected else "cut"
        start = f"{row['name']:<{width}} {row['state']:<8} {row['pid'] or '-':>7}  {links[0]:<6} {links[1]:<6} "
        start += f"{outside:<16} "
        first, *other_faults = _faults(row) or [""]
        print(f"{start}{first}".rstrip())
        for fault in other_faults:
            print(f"{'':<{len(start)}}{fault}")
    if lab_status["partition"]:
        sides = " / ".join(", ".join(side) for side in lab_status["partition"])
        print(textwrap.fill(f"partition: {sides}", 80, subsequent_indent="  "))


def _faults(row: dict[str, Any]) -> list[str]:
    faults = ["pmxcfs hung"] if row["hung"] else []
    if row.get("bmc", "ok") != "ok":
        faults.append(f"BMC: {row['bmc']}")
    faults += [f"without {package}" for package in row["uninstalled"]]
    if row["delay"]:
        faults.append(f"slow by {row['delay']:g} s")
    if row["date_skew"]:
        faults.append(f"date {row['date_skew']:+g} s, simulated")
    if row["ping_ms"] is not None:
        faults.append(f"ping {row['ping_ms']:g} ms, simulated")
    return faults


@_lab_task
def execute(_c: Context, node: str, state: str = DEFAULT_STATE) -> None:
    """Run a command on a node without SSH.

    Give the command after --, as in: lab.exec pve01 -- pvecm status
    The exit code is that of the command.
    """
    # Invoke does not pass the arguments after `--` to the task.
    argv = sys.argv[sys.argv.index("--") + 1 :] if "--" in sys.argv else []
    if not argv:
        raise LabError(f"no command was given. Usage: {LAB_PROGRAM} lab.exec NODE -- COMMAND")
    raise Exit(code=Lab.attach(Path(state)).exec_here(node, argv))


@_lab_task
def kill(_c: Context, node: str, state: str = DEFAULT_STATE) -> None:
    """Cut a node's power; its disk is kept."""
    Lab.attach(Path(state)).kill(node)
    print(f"{node} is powered off")


@_lab_task
def start(_c: Context, node: str, state: str = DEFAULT_STATE) -> None:
    """Power on a node with its existing disk."""
    Lab.attach(Path(state)).start(node)
    print(f"{node} is booting")


@_lab_task
def freeze(_c: Context, node: str, state: str = DEFAULT_STATE) -> None:
    """Suspend all processes of a node.

    The node's kernel still responds on the network.
    """
    Lab.attach(Path(state)).freeze(node)
    print(f"{node} is frozen")


@_lab_task
def thaw(_c: Context, node: str, state: str = DEFAULT_STATE) -> None:
    """Resume a frozen node."""
    Lab.attach(Path(state)).thaw(node)
    print(f"{node} is running again")


@_lab_task
def cut(_c: Context, node: str, link: str = "", outside: bool = False, state: str = DEFAULT_STATE) -> None:
    """Disconnect a node's network links."""
    Lab.attach(Path(state)).cut(node, link=_link(link), outside=outside)
    print(_describe_links(node, link, outside) + " is disconnected")


@_lab_task
def heal(_c: Context, node: str, link: str = "", outside: bool = False, state: str = DEFAULT_STATE) -> None:
    """Reconnect links after lab.cut."""
    Lab.attach(Path(state)).heal(node, link=_link(link), outside=outside)
    print(_describe_links(node, link, outside) + " is connected")


def _describe_links(node: str, link: str, outside: bool) -> str:
    links = f"link {link}" if link else "every link"
    return f"{links} from this workstation to {node}" if outside else f"{links} of {node}"


@_lab_task
def partition(_c: Context, sides: str, state: str = DEFAULT_STATE) -> None:
    """Partition the network on all links.

    For example: lab.partition pve01,pve02/pve03
    Nodes that you do not name form one more group.
    """
    groups = [[name.strip() for name in side.split(",") if name.strip()] for side in sides.split("/")]
    lab = Lab.attach(Path(state))
    lab.partition(*groups)
    print("partitioned: " + " / ".join(",".join(side) for side in lab.status()["partition"]))


@_lab_task
def join(_c: Context, state: str = DEFAULT_STATE) -> None:
    """End a network partition."""
    Lab.attach(Path(state)).join()
    print("the network partition is removed")


@_lab_task
def hang(_c: Context, node: str, state: str = DEFAULT_STATE) -> None:
    """Make pmxcfs (/etc/pve) hang on a node."""
    Lab.attach(Path(state)).hang(node)
    print(f"/etc/pve hangs on {node}")


@_lab_task
def unhang(_c: Context, node: str, state: str = DEFAULT_STATE) -> None:
    """Resume pmxcfs after lab.hang."""
    Lab.attach(Path(state)).unhang(node)
    print(f"/etc/pve responds again on {node}")


@_lab_task
def uninstall(_c: Context, node: str, package: str = "corosync-qdevice", state: str = DEFAULT_STATE) -> None:
    """Remove a Debian package from a node."""
    Lab.attach(Path(state)).uninstall(node, package)
    print(f"removed {package} from {node}")


@_lab_task
def install(_c: Context, node: str, package: str = "corosync-qdevice", state: str = DEFAULT_STATE) -> None:
    """Reinstall a package after lab.uninstall."""
    Lab.attach(Path(state)).install(node, package)
    print(f"reinstalled {package} on {node}")


@_lab_task
def qnetd(_c: Context, state: str = DEFAULT_STATE) -> None:
    """Start a QNetd server for a QDevice.

    The server is a separate host named qnetd.
    """
    lab = Lab.attach(Path(state))
    address = lab.qnetd()
    print(f"qnetd is up: {address} for the nodes, {lab.spec.qnetd.outside(0)}:{OUTSIDE_PORT} from here")


@_lab_task
def bmc(_c: Context, node: str, action: str = "status", state: str = DEFAULT_STATE) -> None:
    """Control a node's BMC or inject a BMC fault."""
    lab = Lab.attach(Path(state))
    if action not in BMC_FAULTS:
        print(f"Chassis Power is {lab.bmc(node, action)}")
        return
    lab.bmc_fault(node, action)
    print(f"the BMC of {node} is healthy" if action == "ok" else f"the BMC of {node} has a fault: {action}")


@_lab_task
def skew(_c: Context, node: str, seconds: str = "0", state: str = DEFAULT_STATE) -> None:
    """Simulate a clock offset on a node.

    Only the output of date changes. Omit --seconds to clear the offset.
    """
    Lab.attach(Path(state)).skew(node, _decimal(seconds, "--seconds"))
    print(f"date on {node} reports a simulated offset of {seconds} s")


@_lab_task
def latency(_c: Context, node: str, milliseconds: str = "", state: str = DEFAULT_STATE) -> None:
    """Simulate network latency on a node.

    Only the output of ping changes. Omit --milliseconds to clear the latency.
    """
    Lab.attach(Path(state)).latency(node, _decimal(milliseconds, "--milliseconds") if milliseconds else None)
    description = f"a simulated round-trip time of {milliseconds} ms" if milliseconds else "the real round-trip time"
    print(f"ping on {node} shows {description}")


@_lab_task
def slow(_c: Context, node: str, delay: str = "5", state: str = DEFAULT_STATE) -> None:
    """Simulate an overloaded node.

    The node reports a high load and responds --delay seconds late.
    """
    seconds = _decimal(delay, "--delay")
    Lab.attach(Path(state)).slow(node, seconds)
    print(f"{node} reports an overload and responds {seconds:g} s late" if seconds else f"{node} is no longer slow")


def demo_task(command: Sequence[str], base_directory: Callable[[], Path]) -> Any:
    """Return the ``demo`` task, which runs pvefleet as *command* and creates its lab below *base_directory*."""

    @_lab_task
    def demo(_c: Context) -> None:
        """Show a failover on a local lab cluster.

        Starts three emulated nodes, cuts the power of one, fails its guests over,
        and fails them back. No real cluster is contacted.
        """
        from lab.demo import demo as show

        show(command, base_directory() / "demo")

    return demo


_TASKS = (
    up,
    down,
    status,
    kill,
    start,
    freeze,
    thaw,
    cut,
    heal,
    partition,
    join,
    hang,
    unhang,
    uninstall,
    install,
    qnetd,
    bmc,
    skew,
    latency,
    slow,
)
ns = Collection("lab")
ns.__doc__ = "An emulated cluster on this workstation, with fault injection."
for _task in _TASKS:
    ns.add_task(_task)
ns.add_task(execute, name="exec")
