"""cluster.compare tells beforehand whose /etc/pve wins, and its advice keeps what the cluster has written."""

from __future__ import annotations

import pytest

from lab.client import Lab
from tests.support.waiting import wait_for_script
from tests.system.conftest import Operator

pytestmark = [pytest.mark.lab, pytest.mark.timeout(240)]

MANY = "for i in $(seq 200); do echo $i >/etc/pve/alone || exit; done"


def out(lab: Lab, node: str, script: str) -> str:
    code, said, error = lab.exec(node, ["sh", "-c", script], timeout=60)
    assert code == 0, (script, error)
    return said.decode()


@pytest.mark.parametrize("advice", [False, True], ids=["connected all the same", "its copy given up first"])
def test_a_node_that_was_written_on_alone(operator: Operator, lab: Lab, advice: bool) -> None:
    lab.partition(["pve01", "pve03"], ["pve02"])
    for node, votes in (("pve01", 2), ("pve02", 1)):
        wait_for_script(lab, node, f"corosync-quorumtool -s | grep -q 'Total votes: *{votes}'")
    out(lab, "pve01", "echo ours >/etc/pve/ours")
    well = operator.fab("cluster.compare", "--json")
    assert [(side["nodes"], side["undone"]) for side in well.document["sides"]] == [
        (["pve01", "pve03"], []),
        (["pve02"], []),
    ]
    assert well.exit == 0, well.out

    out(lab, "pve02", "corosync-quorumtool -e 1")
    wait_for_script(lab, "pve02", "[ $(stat -c %A /etc/pve/local) = lrwxr-xr-x ]")
    out(lab, "pve02", MANY)
    found = operator.fab("cluster.compare", "--json")
    assert found.exit == 5, found.out
    assert found.findings == [("PMX-E-0005", "pve02")]
    assert [change["path"] for change in found.document["sides"][1]["undone"]] == ["ours"]

    before, after = found.document["findings"][0]["commands"]
    if advice:
        out(lab, "pve02", before)
    lab.join()
    if advice:
        out(lab, "pve02", after)
    wait_for_script(lab, "pve01", "corosync-quorumtool -s | grep -q 'Total votes: *3'")
    wins, loses = ("ours", "alone") if advice else ("alone", "ours")
    for node in lab.names:
        wait_for_script(lab, node, f"[ -e /etc/pve/{wins} ] && [ ! -e /etc/pve/{loses} ]")
    out(lab, "pve01", f"rm /etc/pve/{wins}")
