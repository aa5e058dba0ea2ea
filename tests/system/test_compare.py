"""Tests that cluster.compare predicts which copy of /etc/pve wins, and that its advice keeps the majority's writes."""

from __future__ import annotations

import pytest

from lab.client import Lab
from tests.support.waiting import wait_for_script
from tests.system.conftest import Operator

pytestmark = [pytest.mark.lab, pytest.mark.timeout(240)]

WRITE_MANY_TIMES = "for i in $(seq 200); do echo $i >/etc/pve/alone || exit; done"


def run_script(lab: Lab, node: str, script: str) -> str:
    code, output, error = lab.exec(node, ["sh", "-c", script], timeout=60)
    assert code == 0, (script, error)
    return output.decode()


@pytest.mark.parametrize("advice", [False, True], ids=["reconnected against the advice", "local copy discarded first"])
def test_compare_warns_that_an_isolated_node_would_overwrite_etc_pve_unless_advice_is_followed(
    operator: Operator, lab: Lab, advice: bool
) -> None:
    lab.partition(["pve01", "pve03"], ["pve02"])
    for node, votes in (("pve01", 2), ("pve02", 1)):
        wait_for_script(lab, node, f"corosync-quorumtool -s | grep -q 'Total votes: *{votes}'")
    run_script(lab, "pve01", "echo ours >/etc/pve/ours")
    harmless = operator.fab("cluster.compare", "--json")
    assert [(side["nodes"], side["undone"]) for side in harmless.document["sides"]] == [
        (["pve01", "pve03"], []),
        (["pve02"], []),
    ]
    assert harmless.exit == 0, harmless.out

    run_script(lab, "pve02", "corosync-quorumtool -e 1")
    wait_for_script(lab, "pve02", "[ $(stat -c %A /etc/pve/local) = lrwxr-xr-x ]")
    run_script(lab, "pve02", WRITE_MANY_TIMES)
    found = operator.fab("cluster.compare", "--json")
    assert found.exit == 5, found.out
    assert found.findings == [("PMX-E-0005", "pve02")]
    assert [change["path"] for change in found.document["sides"][1]["undone"]] == ["ours"]

    before, after = found.document["findings"][0]["commands"]
    if advice:
        run_script(lab, "pve02", before)
    lab.join()
    if advice:
        run_script(lab, "pve02", after)
    wait_for_script(lab, "pve01", "corosync-quorumtool -s | grep -q 'Total votes: *3'")
    wins, loses = ("ours", "alone") if advice else ("alone", "ours")
    for node in lab.names:
        wait_for_script(lab, node, f"[ -e /etc/pve/{wins} ] && [ ! -e /etc/pve/{loses} ]")
    run_script(lab, "pve01", f"rm /etc/pve/{wins}")
