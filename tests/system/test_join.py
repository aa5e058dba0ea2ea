"""From four nodes on their own to a cluster, by ``fab`` alone: each test goes on where the one before it has ended."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from lab.client import Lab
from lab.launch import free_block
from tests.lab.pve.holding import Shell
from tests.support.changing import Changing, resume
from tests.support.labs import shared
from tests.system.conftest import FIRST_BLOCK, Operator

pytestmark = [pytest.mark.lab, pytest.mark.chained, pytest.mark.timeout(240)]


@pytest.fixture(scope="module")
def joining(tmp_path_factory: pytest.TempPathFactory) -> Lab:
    """Four nodes, none of them in a cluster."""

    def start() -> Lab:
        return Lab.up(tmp_path_factory.mktemp("joining"), nodes=4, block=free_block(FIRST_BLOCK), blank=True, tied=True)

    return shared("joining", start)


@pytest.fixture
def somebody(joining: Lab) -> Operator:
    return Operator(joining.hosts_toml)


def members(lab: Lab, on: str = "pve01") -> list[str]:
    """The nodelist of the cluster, by a member's file of record."""
    text = Shell(lab).out(on, "cat /etc/pve/corosync.conf")
    return [line.split()[1] for line in text.splitlines() if line.strip().startswith("name:")]


def test_without_a_cluster_there_is_nothing_to_join(somebody: Operator) -> None:
    ran = somebody.fab("-H", "pve01,pve02", "cluster.join", "--yes")

    assert ran.exit == 3
    assert "fab -H pve01 cluster.create lab" in ran.err


@pytest.mark.story("cluster.create")
def test_one_node_begins_it(joining: Lab, somebody: Operator, tmp_path: Path) -> None:
    report = somebody.change(tmp_path, "-H", "pve01", "cluster.create", "lab")

    assert [step["phase"] for step in report["steps"]] == ["done"]
    assert members(joining) == ["pve01"]


def test_guests_of_a_node_that_has_not_joined_yet_are_its_own(joining: Lab, somebody: Operator) -> None:
    """Every fresh node begins with a guest 100."""
    shell = Shell(joining)
    for node, name in (("pve01", "web01"), ("pve02", "mail01")):
        shell.out(node, f"qm create 100 --name {name} --scsi0 local-zfs:1 && qm start 100")

    guests = somebody.fab("guest.list", "--json")
    everybody = somebody.fab("snapshot.create", "@all", "night", "--plan", "--json")
    there = somebody.fab("-H", "pve02", "snapshot.create", "100", "before-join", "--yes")

    assert guests.exit == 0, guests.out
    assert [(one["vmid"], one["name"]) for one in guests.document["guests"]] == [(100, "web01")]
    assert [(one["vmid"], one["name"], one["outside"]) for one in guests.document["outside"]] == [
        (100, "mail01", "alone")
    ]
    assert [step["id"] for step in everybody.document["steps"]] == ["create/100"]
    assert ("GST-I-0013", "pve02") in everybody.findings
    assert there.exit == 0, there.err
    assert "before-join" in shell.out("pve02", "qm listsnapshot 100")
    assert "before-join" not in shell.out("pve01", "qm listsnapshot 100")
    for node in ("pve01", "pve02"):
        shell.out(node, "qm stop 100 && qm destroy 100")


def test_the_second_node_dies_on_its_way_and_the_first_gets_its_quorum_back(
    joining: Lab, somebody: Operator, tmp_path: Path
) -> None:
    """Another machine takes it back, and neither the dead node nor its journal is needed for that."""
    shell = Shell(joining)
    running = Changing(somebody.hosts, tmp_path / "one", "-H", "pve02", "cluster.join", "--yes")
    run = running.until("join/pve02", "intent")["run"]
    shell.until("pve01", "grep -q 'name: pve02' /etc/pve/corosync.conf")
    joining.kill("pve02")
    running.kill()
    shell.until("pve01", "! touch /etc/pve/x")

    report = somebody.change(tmp_path / "two", "run.undo", run)

    assert report["state"] == "undone"
    assert members(joining) == ["pve01"]
    shell.out("pve01", "touch /etc/pve/x && rm /etc/pve/x")

    joining.start("pve02")
    shell.until("pve02", "systemctl is-active ssh pve-cluster")
    given_up = somebody.change(tmp_path / "two", "run.clean", "--run", run)
    assert given_up["reached"] == ["pve02"], "the dead node had kept its lease"


@pytest.mark.story("cluster.join")
def test_killed_and_taken_up_by_another_machine_while_a_second_operator_is_refused(
    joining: Lab, somebody: Operator, tmp_path: Path
) -> None:
    first = Changing(somebody.hosts, tmp_path / "one", "-H", "pve01,pve03", "cluster.join", "--yes")
    run = first.until("join/pve03", "intent")["run"]
    second = somebody.fab("-H", "pve04", "cluster.join", "--yes", PVEFLEET_STATE=str(tmp_path / "two"))
    first.kill()

    code, report, err = resume(somebody.hosts, tmp_path / "three", run)

    assert second.exit == 3, second.err
    assert code == 0, err
    assert {step["phase"] for step in report["steps"]} <= {"done", "already"}
    assert members(joining, on="pve03") == ["pve01", "pve03"]


def test_over_the_api_with_a_password_that_is_never_seen(joining: Lab, somebody: Operator, tmp_path: Path) -> None:
    """The first password is wrong: the task says so at once, and nothing has to be taken back."""
    shell = Shell(joining)
    password = joining.state.root_password.read_text()
    argv = ("fab", "-H", "pve04", "cluster.join", "--transport", "api", "--yes", "--json")
    state = str(tmp_path / "one")

    wrong = somebody.run(*argv, stdin="hunter2\n", PVEFLEET_STATE=state)
    report = json.loads(wrong.out.splitlines()[-1])
    right = somebody.run("fab", "run.resume", report["id"], "--yes", stdin=password, PVEFLEET_STATE=state)

    assert wrong.exit == 21
    assert "401 authentication failure" in {step["id"]: step["why"] for step in report["steps"]}["join/pve04"]
    assert right.exit == 0, right.err
    assert members(joining, on="pve04") == ["pve01", "pve03", "pve04"]
    again = somebody.fab("-H", "pve01,pve03,pve04", "cluster.join", "--json")
    assert (again.exit, json.loads(again.out)["kind"]) == (0, "PlanReport"), "all are members: nobody is asked"
    seen = f"grep -rlF -e hunter2 -e '{password.strip()}' /var/lib/pvefleet /var/log /run 2>/dev/null"
    assert not shell.ok("pve04", seen)


_SET_UP_ANEW = """
systemctl stop pve-ha-lrm pve-ha-crm pvescheduler corosync pve-cluster
rm -rf /var/lib/pve-cluster/* /etc/corosync/corosync.conf /etc/corosync/authkey /var/lib/corosync/*
systemctl start pve-cluster && pvecm updatecerts && systemctl start pve-ha-crm pve-ha-lrm pvescheduler
mkdir -p /etc/pve/priv && echo '{key}' >>/etc/pve/priv/authorized_keys
"""


def test_a_node_set_up_anew_under_its_old_name_is_asked_for_all_risks_in_the_plan(
    joining: Lab, somebody: Operator, tmp_path: Path
) -> None:
    """The cluster still lists it, and has the configuration of a guest that it had."""
    shell = Shell(joining)
    shell.out("pve04", "pct create 104 local:vztmpl/x.tar.gz --rootfs local-zfs:1 --hostname old")
    key = joining.hosts_toml.with_name("id_ed25519.pub").read_text().strip()
    shell.out("pve04", _SET_UP_ANEW.replace("{key}", key))

    refused = somebody.fab("-H", "pve04", "cluster.join", "--plan", "--json")
    somebody.change(tmp_path, "-H", "pve04", "cluster.join", "--accept", "PFL-W-0012:pve04=it is lost")

    assert refused.exit == 3
    assert refused.document["refusals"] == ["PFL-W-0012:pve04"]
    assert members(joining, on="pve04") == ["pve01", "pve03", "pve04"]
