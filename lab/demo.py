"""The demo: a node fails, its guests fail over, the node returns, and its unreplicated data is preserved."""

from __future__ import annotations

import json
import os
import shlex
import subprocess
import textwrap
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from lab.client import Lab
from lab.errors import LabError
from lab.program import OPERATOR_PROGRAM
from lab.spec import SHORT_TOKEN_MS

_BLOCK = 97
"""The demo avoids the default address block, so that it does not conflict with a lab that is already running."""
_SETTLE_SECONDS = 60.0
_HASTE = 5.0
"""The emulated replication scheduler makes a pass every 3 s instead of every 15 s. The failback waits for it."""
_UNREPLICATED_SECONDS = 3
_LOSS_TOLERANCE = 2
"""Seconds by which the lost orders may fall below the plan's minimum, because an order takes slightly over a second."""
_HEALTHY, _WARNING, _CRITICAL = 0, 4, 5
_STATUS_CODES = (_HEALTHY, _WARNING, _CRITICAL)
_DISK = "/dev/zvol/rpool/data/vm-101-disk-0"
_SHOP = f"n=0; while sleep 1; do n=$((n + 1)); echo order $n >{_DISK}; done"
_REPLICAS = {100: ("pve01", "pve03"), 102: ("pve03", "pve01"), 103: ("pve01", "pve03"), 104: ("pve02", "pve01")}
"""The source and target node of each guest that the lab does not replicate by default."""
_REPLICATE = "for try in $(seq 24); do pvesr run --id {job} && exit; sleep 0.5; done; exit 1"
"""The command retries, because the node's scheduler may already be running the job."""
_HOLD_SCHEDULER = "exec 9>/var/lock/pvesr.lck && flock 9 && { setsid sleep 60 >/dev/null 2>&1 </dev/null & }"
"""A node that loses power during a scheduler pass leaves a cluster-wide lock, which delays the failover by minutes."""
_WAIT_FOR_TWO_VOTES = "until corosync-quorumtool -s | grep -q '^Total votes: *2$'; do sleep 0.2; done"


def demo(command: Sequence[str], state_dir: Path) -> None:
    """Start a lab, power off a node, fail its guests over to their replicas, fail them back, and stop the lab.

    Args:
        command: the command that starts pvefleet.
        state_dir: the lab's state directory.

    Raises:
        LabError: the lab failed to start, or a step did not have the expected result.
    """
    started = time.monotonic()
    _announce("Starting a three-node lab cluster: real corosync and sshd, emulated Proxmox VE commands.")
    lab = Lab.up(state_dir, token=SHORT_TOKEN_MS, block=_BLOCK, ha=False, haste=_HASTE, tied=True, report=_announce)
    try:
        _run_scenario(lab, _Tool(command, lab))
    finally:
        lab.down()
    _announce(f"The lab is stopped. The demo took {time.monotonic() - started:.0f} s.")


def _run_scenario(lab: Lab, tool: _Tool) -> None:
    tool.wait_for(_HEALTHY)
    tool.show("cluster.status", expected=_STATUS_CODES)
    _announce("Replicating all six guests. VM 101 on pve02 is a shop that writes one order per second to its disk.")
    _run_on(lab, "pve02", "qm start 101 && qm start 104")
    _run_on(lab, "pve02", f"setsid sh -c '{_SHOP}' >/dev/null 2>&1 </dev/null &")
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda guest: _add_replica(lab, guest), _REPLICAS))
    _run_on(lab, "pve02", f"until grep -q order {_DISK}; do sleep 0.2; done")
    _run_on(lab, "pve02", _REPLICATE.format(job="101-0"))
    _run_on(lab, "pve02", _HOLD_SCHEDULER)
    time.sleep(_UNREPLICATED_SECONDS)
    _announce("pve02 loses power.")
    lab.kill("pve02")
    _run_on(lab, "pve01", _WAIT_FOR_TWO_VOTES)
    tool.show("cluster.status", expected=(_CRITICAL,))
    failover = ("guest.failover", "pve02")
    plan = tool.document(*failover, "--plan")
    shop = next(entry for entry in plan["guests"] if entry["guest"] == 101)
    min_loss, max_loss = shop["lost"], shop["lost_at_most"] or shop["lost"]
    _announce("Running the last line. The BMC confirms that pve02 is off, and --confirm replaces the prompt.")
    tool.show(*failover, "--confirm", plan["confirmation"])
    replicated = _run_on(lab, "pve03", f"cat {_DISK}")
    _announce(f"VM 101 now runs on pve03 from its replica, which ends at {replicated}. Powering pve02 on again.")
    lab.start("pve02")
    tool.wait_for(_WARNING)
    last = _run_on(lab, "pve02", f"cat {_DISK}")
    lost = _order_number(last) - _order_number(replicated)
    _announce(
        f"The old disk on pve02 ends at {last}, so {lost} s of orders were not replicated. "
        f"The plan predicted a loss of {min_loss} to {max_loss} s."
    )
    _require(
        min_loss - _LOSS_TOLERANCE <= lost <= max_loss,
        f"{lost} s of orders were lost; the plan predicted {min_loss} to {max_loss} s",
    )
    tool.show("cluster.status", expected=(_WARNING,))
    _announce("Running the last lines: preserve the unreplicated data on pve02, then fail the guests back.")
    tool.show("guest.salvage", "pve02", "--yes")
    tool.show("guest.failback", "pve02", "--yes")
    failed_back, preserved = (
        _run_on(lab, "pve02", f"cat {_DISK}"),
        _run_on(lab, "pve02", "cat /dev/zvol/rpool/data/salvage-*"),
    )
    _announce(f"VM 101 is back on pve02, and its disk ends at {failed_back}. The preserved disk ends at {preserved}.")
    _require(
        failed_back == replicated, f"VM 101 has {failed_back!r} after the failback, but had {replicated!r} on pve03"
    )
    _require(last in preserved, f"the unreplicated data ended at {last!r}, but the preserved disk has {preserved!r}")
    tool.wait_for(_HEALTHY)


def _add_replica(lab: Lab, guest: int) -> None:
    source, target = _REPLICAS[guest]
    _run_on(lab, source, f"pvesr create-local-job {guest}-0 {target}")
    _run_on(lab, source, _REPLICATE.format(job=f"{guest}-0"))


def _announce(text: str) -> None:
    print("\n" + textwrap.fill(text, 80, initial_indent="==> ", subsequent_indent="    "), flush=True)


def _order_number(order: str) -> int:
    """Return the number of the order that a disk holds."""
    _require(order.startswith("order "), f"the disk of VM 101 contains {order!r} instead of an order")
    return int(order.split()[1])


def _require(condition: bool, message: str) -> None:
    if not condition:
        raise LabError(f"the demo stopped: {message}")


def _run_on(lab: Lab, node: str, script: str) -> str:
    try:
        code, out, err = lab.exec(node, ["sh", "-c", script], timeout=_SETTLE_SECONDS)
    except TimeoutError as error:
        raise LabError(f"the demo stopped: `{script}` timed out on {node}") from error
    _require(not code, f"`{script}` failed on {node}: {err.decode(errors='replace').strip()}")
    return out.decode().strip()


class _Tool:
    """Runs pvefleet with the lab's inventory and a separate state directory."""

    def __init__(self, command: Sequence[str], lab: Lab) -> None:
        self._command = command
        state = str(lab.hosts_toml.parent / "operator")
        self._environment = os.environ | {"PVEFLEET_HOSTS": str(lab.hosts_toml), "PVEFLEET_STATE": state}
        self._environment.pop("PVEFLEET_READ_ONLY", None)  # The demo changes only its own lab.

    def _run(self, *argv: str, quiet: bool) -> subprocess.CompletedProcess[bytes]:
        return subprocess.run([*self._command, *argv], env=self._environment, capture_output=quiet, check=False)

    def document(self, *argv: str) -> dict[str, Any]:
        result = self._run(*argv, "--json", quiet=True)
        error = result.stderr.decode(errors="replace").strip()
        _require(not result.returncode, f"{argv[0]} exited with code {result.returncode}. {error}".strip())
        return dict(json.loads(result.stdout))

    def show(self, *argv: str, expected: Sequence[int] = (0,)) -> None:
        """Run a command with its output visible; raise LabError unless its exit code is one of *expected*."""
        print(f"\n$ {OPERATOR_PROGRAM} {shlex.join(argv)}", flush=True)
        code = self._run(*argv, quiet=False).returncode
        print(f"(exit code {code})", flush=True)
        _require(code in expected, f"{argv[0]} exited with code {code}; its output above gives the reason")

    def wait_for(self, code: int) -> None:
        """Poll cluster.status until it exits with *code*, because detecting a failure and booting a node take time."""
        deadline = time.monotonic() + _SETTLE_SECONDS
        while (actual := self._run("cluster.status", quiet=True).returncode) != code:
            if time.monotonic() > deadline:
                self.show("cluster.status", expected=(actual,))
                raise LabError(
                    f"the demo stopped: after {_SETTLE_SECONDS:g} s, "
                    f"cluster.status exits with code {actual}, not {code}"
                )
