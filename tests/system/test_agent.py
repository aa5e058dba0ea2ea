"""The agent: installed, at work while nodes die or hang, and gone without a trace."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from lab.client import Lab
from pvefleet.facts.black_box import FOLDER, LAST_SEEN
from tests.support.console import typed
from tests.support.corosync_lab import sh
from tests.support.labs import everywhere, is_sick, replace_later
from tests.support.waiting import wait_until
from tests.system.conftest import Operator

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]

KEYS = "/etc/ssh/pvefleet/authorized_keys.root"
_TRACES = f"find /etc/ssh /etc/systemd /usr/local {FOLDER} -path '*pvefleet*'; systemctl list-timers | grep pvefleet"


def traces(lab: Lab) -> list[bytes]:
    return [out for _, out, _ in everywhere(lab, "sh", "-c", _TRACES)]


@pytest.fixture
def installed(operator: Operator, lab: Lab) -> Iterator[None]:
    """All nodes have the agent; in the end they are as before."""
    before = traces(lab)
    ran = operator.fab("node.install", "--yes")
    assert ran.exit == 0, ran.out + ran.err
    yield
    if not is_sick(lab):
        lab.restore()
        ran = typed(lab, "pve01", "pvefleet", "node.uninstall", "--yes")
        assert (ran.exit, traces(lab)) == (0, before), ran.out + ran.err


@pytest.mark.story
@pytest.mark.usefixtures("installed")
def test_a_console_reaches_every_node_while_pmxcfs_hangs_here_and_there(lab: Lab) -> None:
    lab.hang("pve01")
    lab.hang("pve02")

    status = typed(lab, "pve01", "pvefleet", "cluster.status", "--json")

    assert (status.exit, status.document["nodes_read"]) == (5, 3)
    assert [subject for code, subject in status.findings if code == "AGT-I-0001"] == ["pve01", "pve02"]


@pytest.mark.usefixtures("installed")
def test_the_boxes_go_on_without_the_node_that_wrote_them_and_tell_of_it(operator: Operator, lab: Lab) -> None:
    assert operator.status().findings == []
    assert sh(lab, "pve02", f"stat -c %a {FOLDER} {FOLDER}/blackbox.zip")[1].split() == ["700", "600"]

    lab.kill("pve01")

    newer = f"[ {FOLDER}/blackbox.zip -nt {LAST_SEEN}/pve01.zip ]"
    assert wait_until(lambda: sh(lab, "pve03", newer)[0] == 0, 120), "a new membership is written down"
    for words in (("cluster.status",), ("guest.list",), ("replication.status",), ("guest.failover", "pve01", "--plan")):
        found = operator.fab("-t", "3", *words, "--json").document["findings"]
        (knew,) = (one for one in found if one["code"] == "AGT-I-0001")
        assert knew["message"].startswith("pve01 had 2 guests (2 running) ")
        assert knew["evidence"] == ["100 web01: running", "103 dns01: running"]
    then = operator.fab(*knew["commands"][0].split()[1:], "--json")
    assert [row["state"] for row in then.document["guests"] if row["node"] == "pve01"] == ["running"] * 2
    assert ("NOD-E-0001", "pve01") in typed(
        lab, "pve03", "pvefleet", "cluster.status", "--offline", FOLDER, "--json"
    ).findings


@pytest.mark.usefixtures("installed")
def test_an_old_agent_is_named_and_replaced_from_a_console(operator: Operator, lab: Lab) -> None:
    sh(lab, "pve02", f"echo 0.1.9 >{FOLDER}/version")
    status = operator.status()
    assert (status.exit, status.findings) == (0, [("AGT-I-0002", "pve02")])

    assert typed(lab, "pve01", "pvefleet", "node.install", "pve02", "--yes").exit == 0

    assert operator.status().findings == []
    assert len({out for _, out, _ in everywhere(lab, "sha256sum", "/usr/local/sbin/pvefleet")}) == 1
    assert sh(lab, "pve02", f"grep -c pvefleet-agent {KEYS}")[1].strip() == "3"


@pytest.mark.usefixtures("installed")
def test_an_operators_key_stays_and_that_of_a_node_which_has_left_goes(operator: Operator, lab: Lab) -> None:
    replace_later()
    assert operator.fab("node.prepare", "pve02", "--yes").exit == 0
    before = sh(lab, "pve02", f"cat {KEYS}")
    sh(lab, "pve02", f"echo ssh-rsa AAAA pvefleet-agent:pve09 >>{KEYS}; sleep 1; touch /etc/corosync/corosync.conf")
    assert wait_until(lambda: sh(lab, "pve02", f"cat {KEYS}") == before, 60)

    assert operator.fab("node.uninstall", "pve02", "--yes").exit == 0

    assert "pvefleet-agent" not in sh(lab, "pve02", f"cat {KEYS}")[1]
    assert operator.fab("node.prepare", "pve02", "--plan", "--json").node("pve02")["state"] == "already"


@pytest.mark.parametrize(
    ("spoil", "mend", "said"),
    [
        ("mv /usr/bin/python3 /root", "mv /root/python3 /usr/bin", "python3 is not installed"),
        ("mount -t tmpfs -o size=1m full /usr/local/sbin", "umount /usr/local/sbin", "No space left on device"),
    ],
    ids=["no python3", "a full disk"],
)
def test_nothing_is_half_installed(operator: Operator, lab: Lab, spoil: str, mend: str, said: str) -> None:
    before = traces(lab)
    assert sh(lab, "pve02", spoil)[0] == 0

    ran = operator.fab("node.install", "pve02", "--yes", "--json")

    after = traces(lab)
    assert sh(lab, "pve02", mend)[0] == 0
    assert (ran.exit, after) == (3, before)
    assert said in ran.node("pve02")["note"]
