"""Two replicated containers on a lab whose node is about to die, and the goals of their rescue."""

from __future__ import annotations

import re
from pathlib import Path

from lab.client import Lab
from lab.scenes import shell
from tests.advice.lab_backend import running_nodes
from tests.system.conftest import SETTLE_SECONDS

HOME, REPLICA, GUESTS = "pve03", "pve01", (102, 105)
# A run fails while another task holds the guest's lock.
REPLICATE = "for try in $(seq 30); do pvesr run --id $1-0 && exit; sleep 1; done; exit 1"
_HOLD_SCHEDULER = "exec 9>/var/lock/pvesr.lck && flock 9 && { setsid sleep 60 >/dev/null 2>&1 </dev/null & }"


def write(lab: Lab, node: str, text: str) -> None:
    for vmid in GUESTS:
        shell(lab, node, f"echo {text} >>/rpool/data/subvol-{vmid}-disk-0/orders")


def read(lab: Lab, node: str, dataset: str) -> list[str]:
    return lab.exec(node, ["sh", "-c", f"cat /rpool/data/{dataset}/orders"])[1].decode().split()


def replicate(lab: Lab) -> None:
    for vmid in GUESTS:
        shell(lab, HOME, REPLICATE, str(vmid))


def not_running(lab: Lab, node: str, *writes: str) -> list[str]:
    """Return a line for each guest that does not run on *node* alone, with exactly these *writes* on its disk."""
    problems = []
    for vmid in GUESTS:
        status = {name: lab.exec(name, ["pct", "status", str(vmid)])[1] for name in running_nodes(lab)}
        if (nodes := [name for name in status if b"running" in status[name]]) != [node]:
            problems.append(f"CT {vmid} runs on {nodes}")
        elif (found := read(lab, node, f"subvol-{vmid}-disk-0")) != list(writes):
            problems.append(f"CT {vmid} has the writes {found}")
    return problems


def not_at_home(lab: Lab) -> list[str]:
    jobs = shell(lab, HOME, "pvesr status")
    disabled = [f"job {vmid}-0 is not enabled" for vmid in GUESTS if not re.search(rf"(?m)^{vmid}-0 +Yes ", jobs)]
    return [*not_running(lab, HOME, "replicated", "rescued"), *disabled]


def wait_for_members(lab: Lab, count: int) -> None:
    script = f"until corosync-quorumtool -s | grep -q '^Total votes: *{count}$'; do sleep 0.5; done"
    shell(lab, REPLICA, script, seconds=SETTLE_SECONDS)


def prepare(lab: Lab, inventory: Path) -> None:
    """Remove the BMCs from hosts.toml, and give each guest one replicated and one unreplicated write."""
    inventory.write_text(re.sub(r"\[clusters\.lab\.nodes\.\w+\.bmc\]\n(?:.+\n)+", "", inventory.read_text()))
    shell(lab, HOME, f"pvesr create-local-job 102-0 {REPLICA}")
    write(lab, HOME, "replicated")
    replicate(lab)
    shell(lab, HOME, _HOLD_SCHEDULER)
    write(lab, HOME, "unreplicated")
