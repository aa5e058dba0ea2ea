"""A fault in the middle of a rolling restart: a stated end, no second node touched, and it goes on once mended.

The node that is struck is pve02, after pve01 or as the first: pve03 is the one that nobody may touch then.
"""

from __future__ import annotations

import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from lab.client import Lab
from tests.support.changing import Changing, restarted, resume, standing_still, starts
from tests.system.conftest import SETTLE_SECONDS, Operator, well

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]

STRUCK, NEXT = "pve02", "pve03"
STAYING = "checks pass; confirming stability"
"""How it is told that all is well again, and looked at for a while before the next node's turn."""
SCRIPT = "sh -s -- [0-9]*-[0-9]*-[0-9a-f]* 1 20"
"""How the script that acts shows in a node's process list."""


@dataclass
class Struck:
    """What a fault has left: the end of the process, its report, and how often corosync was started since."""

    code: int
    report: dict[str, Any]
    err: str
    restarts: dict[str, int]

    @property
    def phases(self) -> dict[str, str]:
        """Step to phase."""
        return {one["id"].removeprefix("restart/"): one["phase"] for one in self.report["steps"]}

    @property
    def why(self) -> str:
        """Why it stopped."""
        return str(next(one["why"] for one in self.report["steps"] if one["id"] == f"restart/{STRUCK}"))


@pytest.fixture(autouse=True)
def _begins_well(operator: Operator, lab: Lab) -> None:
    """A link that another test has cut takes a moment to come back."""
    assert well(operator, lab)


def sh(lab: Lab, text: str, *, node: str = STRUCK, seconds: float = 30) -> tuple[int, str]:
    code, out, err = lab.exec(node, ["sh", "-c", text], timeout=seconds)
    return code, (out + err).decode()


def restart(operator: Operator, state: Path, nodes: str = "pve02,pve03") -> Changing:
    return Changing(operator.hosts, state, "-H", nodes, "cluster.restart-corosync", "--yes")


def ended(lab: Lab, running: Changing, before: dict[str, int]) -> Struck:
    code, lines, err = running.end()
    return Struck(code, lines[-1], err, restarted(lab, before))


def goes_on(lab: Lab, operator: Operator, state: Path, run: str) -> None:
    """Everything is mended: the run comes to its end from another machine, and the cluster is well."""
    assert well(operator, lab, but_for_run=run)
    before = starts(lab, NEXT)
    code, report, err = resume(operator.hosts, state, run)
    assert code == 0, err
    assert {one["phase"] for one in report["steps"]} <= {"done", "already"}
    assert restarted(lab, before) == {NEXT: 1}
    assert well(operator, lab)


def nobody_has_quorum(operator: Operator) -> bool:
    """Wait until the loss of it has come around."""
    end = time.monotonic() + SETTLE_SECONDS
    while any(node["quorate"] for node in operator.status().document["nodes"]):
        if time.monotonic() > end:
            return False
    return True


def harmed_before_its_turn(lab: Lab, operator: Operator, state: Path, *, harm: str, mend: str) -> Struck:
    """Let pve01 be back, do harm to the next one, see how the run ends, and mend it."""
    before = starts(lab, STRUCK, NEXT)
    running = restart(operator, state, "pve01,pve02,pve03")
    running.until_waiting("restart/pve01", why=STAYING)
    with standing_still(running):
        sh(lab, harm)
    try:
        return ended(lab, running, before)
    finally:
        sh(lab, mend)


def test_the_node_freezes(operator: Operator, lab: Lab, tmp_path: Path) -> None:
    before = starts(lab, NEXT)
    running = restart(operator, tmp_path / "one")
    running.until_waiting(f"restart/{STRUCK}")
    lab.freeze(STRUCK)

    struck = ended(lab, running, before)

    assert (struck.code, struck.report["state"]) == (21, "stuck")
    assert struck.phases == {STRUCK: "stuck", NEXT: "waiting"}
    assert struck.restarts == {NEXT: 0}
    lab.restore()
    goes_on(lab, operator, tmp_path / "two", struck.report["id"])


def test_one_of_its_links_is_cut(operator: Operator, lab: Lab, tmp_path: Path) -> None:
    before = starts(lab, NEXT)
    running = restart(operator, tmp_path / "one")
    running.until_waiting(f"restart/{STRUCK}")
    lab.cut(STRUCK, link=1)

    struck = ended(lab, running, before)

    assert struck.code == 21
    assert struck.phases == {STRUCK: "stuck", NEXT: "waiting"}
    assert "link 1" in struck.why
    assert struck.restarts == {NEXT: 0}
    lab.restore()
    goes_on(lab, operator, tmp_path / "two", struck.report["id"])


def test_the_connection_is_lost_while_the_command_runs(operator: Operator, lab: Lab, tmp_path: Path) -> None:
    """The command goes on without it, and the world tells what became of it: nothing is done twice."""
    before = starts(lab)
    running = restart(operator, tmp_path)
    running.until(f"restart/{STRUCK}", "intent")
    code, said = sh(
        lab,
        f"for i in $(seq 500); do pid=$(pgrep -of '{SCRIPT}'); "
        'if [ -n "$pid" ] && pgrep -f "systemctl restart corosync" >/dev/null; then '
        'kill -9 "$(ps -o ppid= -p "$pid" | tr -d " ")"; exit 0; fi; sleep 0.01; done; exit 1',
    )
    assert code == 0, said

    struck = ended(lab, running, before)

    assert struck.code == 0, struck.err
    assert struck.restarts == {"pve01": 0, STRUCK: 1, NEXT: 1}


def test_corosync_does_not_start_again(operator: Operator, lab: Lab, tmp_path: Path) -> None:
    """For a reason that no check sees before."""
    before = starts(lab, NEXT)
    running = restart(operator, tmp_path / "one", "pve01,pve02,pve03")
    running.until_waiting("restart/pve01", why=STAYING)
    folder = "/etc/systemd/system/corosync.service.d"
    with standing_still(running):
        sh(lab, f"mkdir -p {folder} && printf '[Service]\nExecStartPre=/bin/false\n' >{folder}/broken.conf")
        sh(lab, "systemctl daemon-reload")
    try:
        struck = ended(lab, running, before)
    finally:
        sh(lab, f"rm -r {folder}; systemctl daemon-reload")

    assert struck.code == 21, struck.report
    assert struck.phases == {"pve01": "done", STRUCK: "stuck", NEXT: "waiting"}
    assert "corosync" in struck.why
    assert struck.restarts == {NEXT: 0}
    assert sh(lab, "systemctl reset-failed corosync; systemctl start corosync")[0] == 0
    goes_on(lab, operator, tmp_path / "two", struck.report["id"])


def test_what_corosync_needs_is_gone_before_its_turn(operator: Operator, lab: Lab, tmp_path: Path) -> None:
    """``corosync -t`` tells: it is left running."""
    struck = harmed_before_its_turn(
        lab,
        operator,
        tmp_path / "one",
        harm="mv /var/lib/corosync /var/lib/corosync.away && touch /var/lib/corosync",
        mend="rm -f /var/lib/corosync; mv /var/lib/corosync.away /var/lib/corosync",
    )

    assert struck.code == 20
    assert struck.phases == {"pve01": "done", STRUCK: "refused", NEXT: "waiting"}
    assert struck.why.startswith("could not validate corosync.conf on pve02 with corosync -t: "), struck.why
    assert "/var/lib/corosync" in struck.why
    assert struck.restarts == {STRUCK: 0, NEXT: 0}
    goes_on(lab, operator, tmp_path / "two", struck.report["id"])


def test_its_key_is_replaced_before_its_turn(operator: Operator, lab: Lab, tmp_path: Path) -> None:
    """The running corosync has the old one in memory; the next would be alone with the new one. It is left running."""
    struck = harmed_before_its_turn(
        lab,
        operator,
        tmp_path / "one",
        harm="cd /etc/corosync && mv authkey authkey.away && head -c 256 /dev/urandom >authkey",
        mend="mv /etc/corosync/authkey.away /etc/corosync/authkey",
    )

    assert struck.code == 20
    assert struck.phases == {"pve01": "done", STRUCK: "refused", NEXT: "waiting"}
    assert struck.why.startswith("/etc/corosync/authkey differs between pve02 and pve01"), struck.why
    assert struck.restarts == {STRUCK: 0, NEXT: 0}
    goes_on(lab, operator, tmp_path / "two", struck.report["id"])


def test_its_disk_is_full(operator: Operator, lab: Lab, tmp_path: Path) -> None:
    """Its pmxcfs cannot write either: whichever of the two shows first, it is not touched, nor is anybody after it."""
    before = starts(lab, STRUCK, NEXT)
    running = restart(operator, tmp_path / "one", "pve01,pve02,pve03")
    running.until_waiting("restart/pve01")
    with standing_still(running):
        fill = "for size in 64k 4k 512 1; do dd if=/dev/zero bs=$size 2>/dev/null; done >/var/lib/filling"
        full = sh(lab, f"{fill}; echo more >/var/lib/more")[0] != 0
    try:
        struck = ended(lab, running, before)
    finally:
        sh(lab, "rm -f /var/lib/filling /var/lib/more; systemctl restart pve-cluster", seconds=60)

    assert full
    assert struck.code in (20, 21), struck.report["steps"]
    assert struck.restarts == {STRUCK: 0, NEXT: 0}
    goes_on(lab, operator, tmp_path / "two", struck.report["id"])


def test_quorum_is_lost_before(operator: Operator, lab: Lab, tmp_path: Path) -> None:
    before = starts(lab)
    lab.partition(("pve01",), ("pve02",), ("pve03",))
    assert nobody_has_quorum(operator)

    for number, change in enumerate((["cluster.restart-corosync"], ["cluster.set-totem", "--set", "token=1500"])):
        ran = operator.fab(*change, "--yes", PVEFLEET_STATE=str(tmp_path / str(number)))
        assert ran.exit == 3, ran.err
        assert "quorum" in ran.err or "member" in ran.err

    assert restarted(lab, before) == dict.fromkeys(before, 0)


def test_quorum_is_lost_in_the_middle(operator: Operator, lab: Lab, tmp_path: Path) -> None:
    before = starts(lab, NEXT)
    running = restart(operator, tmp_path / "one")
    running.until_waiting(f"restart/{STRUCK}")
    lab.partition(("pve01",), ("pve02",), ("pve03",))

    struck = ended(lab, running, before)

    assert struck.code == 21
    assert struck.phases == {STRUCK: "stuck", NEXT: "waiting"}
    assert struck.restarts == {NEXT: 0}
    lab.join()
    goes_on(lab, operator, tmp_path / "two", struck.report["id"])
