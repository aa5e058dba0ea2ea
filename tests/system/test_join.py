"""Tests that build a cluster from four standalone nodes with ``fab``. Each test starts where the previous one ended."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from lab.client import Lab
from lab.launch import free_block
from tests.lab.pve.captures import Shell
from tests.support.fab_process import FabProcess, resume
from tests.support.labs import shared_lab
from tests.system.conftest import FIRST_BLOCK, Operator

pytestmark = [pytest.mark.lab, pytest.mark.chained, pytest.mark.timeout(240)]


@pytest.fixture(scope="module")
def blank_lab(tmp_path_factory: pytest.TempPathFactory) -> Lab:
    """Four standalone nodes."""

    def start() -> Lab:
        return Lab.up(tmp_path_factory.mktemp("joining"), nodes=4, block=free_block(FIRST_BLOCK), blank=True, tied=True)

    return shared_lab("joining", start)


@pytest.fixture
def blank_operator(blank_lab: Lab) -> Operator:
    return Operator(blank_lab.hosts_toml)


def members(lab: Lab, on: str = "pve01") -> list[str]:
    """Return the node names in /etc/pve/corosync.conf on node *on*."""
    text = Shell(lab).out(on, "cat /etc/pve/corosync.conf")
    return [line.split()[1] for line in text.splitlines() if line.strip().startswith("name:")]


def test_join_without_an_existing_cluster_is_refused_and_suggests_cluster_create(blank_operator: Operator) -> None:
    result = blank_operator.fab("-H", "pve01,pve02", "cluster.join", "--yes")

    assert result.exit == 3
    assert "fab -H pve03 cluster.create lab" in result.err


@pytest.mark.story("cluster.create")
def test_cluster_create_makes_a_cluster_with_the_selected_node_as_only_member(
    blank_lab: Lab, blank_operator: Operator, tmp_path: Path
) -> None:
    report = blank_operator.change(tmp_path, "-H", "pve01", "cluster.create", "lab")

    assert [step["phase"] for step in report["steps"]] == ["done"]
    assert members(blank_lab) == ["pve01"]


def test_guests_of_an_unjoined_node_are_kept_apart_from_cluster_guests_with_the_same_vmid(
    blank_lab: Lab, blank_operator: Operator
) -> None:
    """Every new node assigns VMID 100 to its first guest."""
    shell = Shell(blank_lab)
    for node, name in (("pve01", "web01"), ("pve02", "mail01")):
        shell.out(node, f"qm create 100 --name {name} --scsi0 local-zfs:1 && qm start 100")

    guests = blank_operator.fab("guest.list", "--json")
    all_guests = blank_operator.fab("snapshot.create", "@all", "night", "--plan", "--json")
    on_standalone = blank_operator.fab("-H", "pve02", "snapshot.create", "100", "before-join", "--yes")

    assert guests.exit == 0, guests.out
    assert [(guest["vmid"], guest["name"]) for guest in guests.document["guests"]] == [(100, "web01")]
    assert [(guest["vmid"], guest["name"], guest["outside"]) for guest in guests.document["outside"]] == [
        (100, "mail01", "alone")
    ]
    assert [step["id"] for step in all_guests.document["steps"]] == ["create/100"]
    assert ("GST-I-0013", "pve02") in all_guests.findings
    assert on_standalone.exit == 0, on_standalone.err
    assert "before-join" in shell.out("pve02", "qm listsnapshot 100")
    assert "before-join" not in shell.out("pve01", "qm listsnapshot 100")
    for node in ("pve01", "pve02"):
        shell.out(node, "qm stop 100 && qm destroy 100")


def test_undo_restores_quorum_on_the_first_node_after_the_second_dies_while_joining(
    blank_lab: Lab, blank_operator: Operator, tmp_path: Path
) -> None:
    """Another workstation undoes the run, without the dead node or its journal."""
    shell = Shell(blank_lab)
    running = FabProcess(blank_operator.hosts, tmp_path / "one", "-H", "pve02", "cluster.join", "--yes")
    run = running.until("join/pve02", "intent")["run"]
    shell.until("pve01", "grep -q 'name: pve02' /etc/pve/corosync.conf")
    blank_lab.kill("pve02")
    running.kill()
    shell.until("pve01", "! touch /etc/pve/x")

    report = blank_operator.change(tmp_path / "two", "run.undo", run)

    assert report["state"] == "undone"
    assert members(blank_lab) == ["pve01"]
    shell.out("pve01", "touch /etc/pve/x && rm /etc/pve/x")

    blank_lab.start("pve02")
    shell.until("pve02", "systemctl is-active ssh pve-cluster")
    cleaned = blank_operator.change(tmp_path / "two", "run.clean", "--run", run)
    assert cleaned["reached"] == ["pve02"], "the dead node had kept its lease"


@pytest.mark.story("cluster.join")
def test_running_join_blocks_a_second_operator_and_resumes_elsewhere_after_a_kill(
    blank_lab: Lab, blank_operator: Operator, tmp_path: Path
) -> None:
    first = FabProcess(blank_operator.hosts, tmp_path / "one", "-H", "pve01,pve03", "cluster.join", "--yes")
    run = first.until("join/pve03", "intent")["run"]
    second = blank_operator.fab("-H", "pve04", "cluster.join", "--yes", PVEFLEET_STATE=str(tmp_path / "two"))
    first.kill()

    code, report, err = resume(blank_operator.hosts, tmp_path / "three", run)

    assert second.exit == 3, second.err
    assert code == 0, err
    assert {step["phase"] for step in report["steps"]} <= {"done", "already"}
    assert members(blank_lab, on="pve03") == ["pve01", "pve03"]


def test_join_over_the_api_resumes_after_a_wrong_password_and_never_stores_it(
    blank_lab: Lab, blank_operator: Operator, tmp_path: Path
) -> None:
    """The task reports the wrong password immediately, and nothing needs to be undone."""
    shell = Shell(blank_lab)
    password = blank_lab.state.root_password.read_text()
    argv = ("fab", "-H", "pve04", "cluster.join", "--transport", "api", "--yes", "--json")
    state = str(tmp_path / "one")

    wrong = blank_operator.run(*argv, stdin="hunter2\n", PVEFLEET_STATE=state)
    report = json.loads(wrong.out.splitlines()[-1])
    right = blank_operator.run("fab", "run.resume", report["id"], "--yes", stdin=password, PVEFLEET_STATE=state)

    assert wrong.exit == 21
    assert "401 authentication failure" in {step["id"]: step["why"] for step in report["steps"]}["join/pve04"]
    assert right.exit == 0, right.err
    assert members(blank_lab, on="pve04") == ["pve01", "pve03", "pve04"]
    again = blank_operator.fab("-H", "pve01,pve03,pve04", "cluster.join", "--json")
    assert (again.exit, json.loads(again.out)["kind"]) == (0, "PlanReport"), "all are members: nobody is asked"
    find_passwords = f"grep -rlF -e hunter2 -e '{password.strip()}' /var/lib/pvefleet /var/log /run 2>/dev/null"
    assert not shell.ok("pve04", find_passwords)


_REINSTALL = """
systemctl stop pve-ha-lrm pve-ha-crm pvescheduler corosync pve-cluster
rm -rf /var/lib/pve-cluster/* /etc/corosync/corosync.conf /etc/corosync/authkey /var/lib/corosync/*
systemctl start pve-cluster && pvecm updatecerts && systemctl start pve-ha-crm pve-ha-lrm pvescheduler
mkdir -p /etc/pve/priv && echo '{key}' >>/etc/pve/priv/authorized_keys
"""


def test_reinstalled_member_rejoins_after_accepting_the_one_risk_that_the_plan_lists(
    blank_lab: Lab, blank_operator: Operator, tmp_path: Path
) -> None:
    """The cluster still lists the node and still has the configuration of one of its guests."""
    shell = Shell(blank_lab)
    shell.out("pve04", "pct create 104 local:vztmpl/x.tar.gz --rootfs local-zfs:1 --hostname old")
    key = blank_lab.hosts_toml.with_name("id_ed25519.pub").read_text().strip()
    shell.out("pve04", _REINSTALL.replace("{key}", key))

    refused = blank_operator.fab("-H", "pve04", "cluster.join", "--plan", "--json")
    blank_operator.change(tmp_path, "-H", "pve04", "cluster.join", "--accept", "PFL-W-0012:pve04=it is lost")

    assert refused.exit == 3
    assert refused.document["refusals"] == ["PFL-W-0012:pve04"]
    assert members(blank_lab, on="pve04") == ["pve01", "pve03", "pve04"]
