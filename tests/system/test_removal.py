"""Nodes leave a lab, come back and join again; the last one of three takes both others out, killed on its way."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from lab.client import Lab
from lab.launch import free_block
from tests.lab.pve.holding import Shell
from tests.support.changing import Changing, resume
from tests.support.corosync_lab import sh
from tests.support.labs import shared
from tests.system.conftest import Operator

CLOSED = (
    "nft 'add table inet closed; add chain inet closed in { type filter hook input priority 0; }; "
    "add rule inet closed in udp dport 5405-5412 drop'"
)
"""Corosync's packets do not come in any more; SSH and the API do."""

pytestmark = [pytest.mark.lab, pytest.mark.chained, pytest.mark.timeout(400)]


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Lab:
    """Three nodes, with a single guest on the first."""

    def start() -> Lab:
        return Lab.up(tmp_path_factory.mktemp("lab"), guests=1, block=free_block(101), ha=False, tied=True)

    return shared("removal", start)


@pytest.fixture
def operator(lab: Lab) -> Operator:
    return Operator(lab.hosts_toml)


def listed(lab: Lab) -> list[str]:
    """The nodelist, as the first node has it."""
    conf = lab.exec("pve01", ["cat", "/etc/corosync/corosync.conf"])[1].decode()
    return [line.split()[1] for line in conf.splitlines() if line.strip().startswith("name:")]


def alone(lab: Lab) -> bool:
    """Wait until the first node has noticed that it is the only member left."""
    end = time.monotonic() + 30
    while b"Total votes:      1" not in lab.exec("pve01", ["corosync-quorumtool", "-s"])[1]:
        if time.monotonic() > end:
            return False
        time.sleep(0.2)
    return True


@pytest.mark.story("cluster.remove", "cluster.reset")
def test_a_node_that_was_removed_and_boots_again_is_reset(operator: Operator, lab: Lab, tmp_path: Path) -> None:
    operator.change(tmp_path, "cluster.remove", "pve03", "--confirm", "remove pve03")
    assert listed(lab) == ["pve01", "pve02"]
    assert lab.bmc("pve03") == "off"

    lab.start("pve03")
    assert operator.until(("CFG-E-0009", "pve03")).exit == 5
    operator.change(tmp_path, "-H", "pve03", "cluster.reset", "--confirm", "reset pve03")
    assert operator.until(("CLU-W-0001", "pve03")).exit == 4
    assert sh(lab, "pve03", "grep -o 'root@pve0.$' /etc/pve/priv/authorized_keys")[1].split() == ["root@pve03"]


def test_a_join_that_hangs_as_nothing_gets_through_is_reset_and_joins_again(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    """Goes on where the one before has ended. Corosync's packets are lost as soon as the join has begun."""
    shell, join = Shell(lab), ("-H", "pve03", "cluster.join", "--yes")
    joining = Changing(operator.hosts, tmp_path, *join)
    run = joining.until("join/pve03", "intent")["run"]
    shell.out("pve03", CLOSED)
    shell.until("pve03", "grep -q pve03 /etc/corosync/corosync.conf")
    joining.kill()
    operator.change(tmp_path, "run.clean", "--run", run)
    assert listed(lab) == ["pve01", "pve02", "pve03"]

    again = operator.fab(*join, PVEFLEET_STATE=str(tmp_path))
    assert (again.exit, "PFL-E-0026" in again.err) == (3, True), again.err

    operator.change(tmp_path, "-H", "pve03", "cluster.reset", "--confirm", "reset pve03")
    assert listed(lab) == ["pve01", "pve02"]
    shell.out("pve03", "nft delete table inet closed")
    operator.change(tmp_path, "-H", "pve03", "cluster.join")

    assert listed(lab) == ["pve01", "pve02", "pve03"]
    assert operator.until().exit == 0


def test_the_last_of_three_takes_both_others_out_in_a_run_that_is_killed_on_its_way(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    """One is dead, the other frozen: that one still answers, until its power is cut."""
    lab.kill("pve03")
    lab.freeze("pve02")
    assert alone(lab)
    command = ("cluster.remove", "pve02,pve03", "--dead", "--confirm", "remove pve02, pve03")
    alive = operator.fab(*command, "--json", PVEFLEET_STATE=str(tmp_path / "one"))
    assert (alive.exit, "EVD-E-0001:pve02" in alive.err) == (3, True), alive.err
    lab.bmc("pve02", "off")

    running = Changing(operator.hosts, tmp_path / "one", *command)
    begun = running.until("delnode/pve03", "intent")
    running.kill()
    code, report, err = resume(operator.hosts, tmp_path / "two", begun["run"])

    assert code == 0, (err, report)
    assert listed(lab) == ["pve01"]
    assert lab.exec("pve01", ["ls", "/etc/pve/nodes"])[1] == b"pve01\n"
    assert lab.exec("pve01", ["ls", "/etc/pve/priv/lock"])[1] == b""
    assert b"Expected votes:   1" in lab.exec("pve01", ["corosync-quorumtool", "-s"])[1]
