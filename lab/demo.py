"""The story that ``make demo`` tells: a node dies, its guests run on elsewhere, it returns, and nothing is eaten."""

from __future__ import annotations

import json
import os
import shlex
import subprocess
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from lab.client import Lab
from lab.errors import LabError

_BLOCK = 97
"""Not the default: a lab that is already running is not disturbed."""
_SETTLE_SECONDS = 60.0
_ROUNDED = 2
"""Seconds by which fewer orders may be lost than the plan says at least: each takes a little more than one."""
_WELL, _WARNING, _CRITICAL = 0, 4, 5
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
    _say("A three-node cluster on this machine: real corosync and sshd, emulated Proxmox VE commands.")
    lab = Lab.up(folder, nodes=3, block=_BLOCK, ha=False, tied=True, report=_say)
    try:
        _tell(lab, _Tool(command, lab))
    finally:
        lab.down()
    _say(f"The lab is gone. {time.monotonic() - began:.0f} s in all.")


def _tell(lab: Lab, tool: _Tool) -> None:
    tool.wait_for(_WELL)
    tool.show("cluster.status")
    _say("Six guests, each with a copy on another node. 101 is a shop on pve02, which takes an order every second.")
    for guest, (home, copy) in _COPIES.items():
        _on(lab, home, f"pvesr create-local-job {guest}-0 {copy}")
        _on(lab, home, _COPY.format(job=f"{guest}-0"))
    _on(lab, "pve02", "qm set 101 --onboot 1 && qm start 101")
    _on(lab, "pve02", f"setsid sh -c '{_SHOP}' >/dev/null 2>&1 </dev/null &")
    time.sleep(3)
    _on(lab, "pve02", _COPY.format(job="101-0"))
    time.sleep(8)
    _say("pve02 loses its power.")
    lab.kill("pve02")
    tool.wait_for(_CRITICAL)
    tool.show("cluster.status")
    _say("What would become of its guests, and what would they lose?")
    tool.show("guest.failover", "--lost", "pve02", "--plan")
    plan = tool.document("guest.failover", "--lost", "pve02", "--plan")
    text, shop = plan["confirmation"], next(one for one in plan["guests"] if one["guest"] == 101)
    least, most = shop["lost"], shop["lost_at_most"] or shop["lost"]
    _say(f"Its management controller proves that it is off. Agreed, by typing {text!r}:")
    tool.show("guest.failover", "--lost", "pve02", "--confirm", text)
    copied = _on(lab, "pve03", f"cat {_DISK}")
    _say(f"The shop runs on pve03, and the last that it remembers is {copied}. pve02 is switched on again.")
    lab.start("pve02")
    tool.wait_for(_WARNING)
    last = _on(lab, "pve02", f"cat {_DISK}")
    lost = _number(last) - _number(copied)
    _say(
        f"On the old disk the last one is {last}: {lost} orders lost, one a second. The plan had said {least} s, "
        f"at least, and {most} s at most."
    )
    _insist(least - _ROUNDED <= lost <= most, f"{lost} s of orders are lost, and the plan had said {least} to {most} s")
    tool.show("guest.salvage", "--node", "pve02", "--yes")
    tool.show("guest.failback", "--to", "pve02", "--yes")
    home, kept = _on(lab, "pve02", f"cat {_DISK}"), _on(lab, "pve02", "cat /dev/zvol/rpool/data/salvage-*")
    _say(f"The shop is home, with {home} on its disk, and beside it, kept: {kept}")
    _insist(home == copied, f"the shop came home with {home!r}, and had {copied!r} on pve03")
    _insist(last in kept, f"the last writes were {last!r}, and what was kept is {kept!r}")
    tool.wait_for(_WELL)


def _say(text: str) -> None:
    print(f"\n==> {text}", flush=True)


def _number(order: str) -> int:
    """Return the number of the order that a disk holds."""
    _insist(order.startswith("order "), f"a disk of the shop holds {order!r}, and no order")
    return int(order.split()[1])


def _insist(holds: bool, otherwise: str) -> None:
    if not holds:
        raise LabError(otherwise)


def _on(lab: Lab, node: str, script: str) -> str:
    code, out, err = lab.exec(node, ["sh", "-c", script])
    if code:
        raise LabError(f"{script} failed on {node}: {err.decode(errors='replace').strip()}")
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
        return dict(json.loads(self._run(*argv, "--json", quiet=True).stdout))

    def show(self, *argv: str) -> None:
        print(f"\n$ fab {shlex.join(argv)}", flush=True)
        print(f"(exit code {self._run(*argv, quiet=False).returncode})", flush=True)

    def wait_for(self, code: int) -> None:
        """Ask for the status until it ends with *code*: a death has to be noticed, a node has to boot."""
        end = time.monotonic() + _SETTLE_SECONDS
        while (seen := self._run("cluster.status", quiet=True).returncode) != code:
            if time.monotonic() > end:
                self.show("cluster.status")
                raise LabError(f"after {_SETTLE_SECONDS:g} s the status still ends with {seen}, not {code}")
