"""The demo: a node fails, its guests fail over, the node returns, and its unreplicated data is preserved."""

from __future__ import annotations

import json
import os
import shlex
import subprocess
import textwrap
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from lab.client import Lab
from lab.errors import LabError
from lab.program import OPERATOR_PROGRAM

_BLOCK = 97
"""Not the default: a lab that is already running is not disturbed."""
_SETTLE_SECONDS = 60.0
_ROUNDED = 2
"""Seconds by which fewer orders may be lost than the plan says at least: each takes a little more than one."""
_WELL, _WARNING, _CRITICAL = 0, 4, 5
_STATUS_CODES = (_WELL, _WARNING, _CRITICAL)
_DISK = "/dev/zvol/rpool/data/vm-101-disk-0"
_SHOP = f"n=0; while sleep 1; do n=$((n + 1)); echo order $n >{_DISK}; done"
_COPIES = {100: ("pve01", "pve03"), 102: ("pve03", "pve01"), 103: ("pve01", "pve03"), 104: ("pve02", "pve01")}
"""The guests that the lab does not replicate by itself, where they are, and where a copy is to be."""
_COPY = "for try in 1 2 3 4 5 6; do pvesr run --id {job} && exit; sleep 2; done; exit 1"
"""The node's scheduler may be at it already."""


def demo(command: Sequence[str], folder: Path) -> None:
    """Start a lab, lose a node, run its guest on from its copy, bring both back, and end the lab.

    Args:
        command: how the tool is started.
        folder: for the lab.

    Raises:
        LabError: the lab did not come up, or something did not become what the story says.
    """
    began = time.monotonic()
    _say("Starting a three-node lab cluster: real corosync and sshd, emulated Proxmox VE commands.")
    lab = Lab.up(folder, nodes=3, block=_BLOCK, ha=False, tied=True, report=_say)
    try:
        _tell(lab, _Tool(command, lab))
    finally:
        lab.down()
    _say(f"The lab is stopped. The demo took {time.monotonic() - began:.0f} s.")


def _tell(lab: Lab, tool: _Tool) -> None:
    tool.wait_for(_WELL)
    tool.show("cluster.status", expected=_STATUS_CODES)
    _say("Replicating all six guests. VM 101 on pve02 is a shop that writes one order per second to its disk.")
    for guest, (home, copy) in _COPIES.items():
        _on(lab, home, f"pvesr create-local-job {guest}-0 {copy}")
        _on(lab, home, _COPY.format(job=f"{guest}-0"))
    _on(lab, "pve02", "qm set 101 --onboot 1 && qm start 101")
    _on(lab, "pve02", f"setsid sh -c '{_SHOP}' >/dev/null 2>&1 </dev/null &")
    time.sleep(3)
    _on(lab, "pve02", _COPY.format(job="101-0"))
    time.sleep(8)
    _say("pve02 loses power.")
    lab.kill("pve02")
    tool.wait_for(_CRITICAL)
    tool.show("cluster.status", expected=_STATUS_CODES)
    _say("The failover plan shows where the guests of pve02 would start, and how much data they would lose.")
    tool.show("guest.failover", "--lost", "pve02", "--plan")
    plan = tool.document("guest.failover", "--lost", "pve02", "--plan")
    text, shop = plan["confirmation"], next(one for one in plan["guests"] if one["guest"] == 101)
    least, most = shop["lost"], shop["lost_at_most"] or shop["lost"]
    _say(f"The BMC confirms that pve02 is powered off. Confirming the failover with {text!r}.")
    tool.show("guest.failover", "--lost", "pve02", "--confirm", text)
    copied = _on(lab, "pve03", f"cat {_DISK}")
    _say(f"VM 101 now runs on pve03 from its replica, which ends at {copied}. Powering pve02 on again.")
    lab.start("pve02")
    tool.wait_for(_WARNING)
    last = _on(lab, "pve02", f"cat {_DISK}")
    lost = _number(last) - _number(copied)
    _say(
        f"The old disk on pve02 ends at {last}, so {lost} s of orders were not replicated. "
        f"The plan predicted a loss of {least} to {most} s."
    )
    _insist(least - _ROUNDED <= lost <= most, f"{lost} s of orders were lost; the plan predicted {least} to {most} s")
    _say("Preserving the unreplicated data on pve02, then failing the guests back.")
    tool.show("guest.salvage", "--node", "pve02", "--yes")
    tool.show("guest.failback", "--to", "pve02", "--yes")
    home, kept = _on(lab, "pve02", f"cat {_DISK}"), _on(lab, "pve02", "cat /dev/zvol/rpool/data/salvage-*")
    _say(f"VM 101 is back on pve02, and its disk ends at {home}. The preserved disk ends at {kept}.")
    _insist(home == copied, f"VM 101 has {home!r} after the failback, but had {copied!r} on pve03")
    _insist(last in kept, f"the unreplicated data ended at {last!r}, but the preserved disk has {kept!r}")
    tool.wait_for(_WELL)


def _say(text: str) -> None:
    print("\n" + textwrap.fill(text, 80, initial_indent="==> ", subsequent_indent="    "), flush=True)


def _number(order: str) -> int:
    """Return the number of the order that a disk holds."""
    _insist(order.startswith("order "), f"the disk of VM 101 contains {order!r} instead of an order")
    return int(order.split()[1])


def _insist(holds: bool, otherwise: str) -> None:
    if not holds:
        raise LabError(f"the demo stopped: {otherwise}")


def _on(lab: Lab, node: str, script: str) -> str:
    code, out, err = lab.exec(node, ["sh", "-c", script])
    _insist(not code, f"`{script}` failed on {node}: {err.decode(errors='replace').strip()}")
    return out.decode().strip()


class _Tool:
    """The tool, with the lab's inventory, and a folder of its own for what it keeps."""

    def __init__(self, command: Sequence[str], lab: Lab) -> None:
        self._command = command
        state = str(lab.hosts_toml.parent / "operator")
        self._environment = os.environ | {"PVEFLEET_HOSTS": str(lab.hosts_toml), "PVEFLEET_STATE": state}

    def _run(self, *argv: str, quiet: bool) -> subprocess.CompletedProcess[bytes]:
        return subprocess.run([*self._command, *argv], env=self._environment, capture_output=quiet, check=False)

    def document(self, *argv: str) -> dict[str, Any]:
        done = self._run(*argv, "--json", quiet=True)
        error = done.stderr.decode(errors="replace").strip()
        _insist(not done.returncode, f"{argv[0]} exited with code {done.returncode}. {error}".strip())
        return dict(json.loads(done.stdout))

    def show(self, *argv: str, expected: Sequence[int] = (0,)) -> None:
        """Run a command with its output visible; raise LabError unless its exit code is one of *expected*."""
        print(f"\n$ {OPERATOR_PROGRAM} {shlex.join(argv)}", flush=True)
        code = self._run(*argv, quiet=False).returncode
        print(f"(exit code {code})", flush=True)
        _insist(code in expected, f"{argv[0]} exited with code {code}; its output above gives the reason")

    def wait_for(self, code: int) -> None:
        """Ask for the status until it ends with *code*: a death has to be noticed, a node has to boot."""
        end = time.monotonic() + _SETTLE_SECONDS
        while (seen := self._run("cluster.status", quiet=True).returncode) != code:
            if time.monotonic() > end:
                self.show("cluster.status", expected=(seen,))
                raise LabError(
                    f"the demo stopped: after {_SETTLE_SECONDS:g} s, cluster.status exits with code {seen}, not {code}"
                )
