"""In each fault scenario, all reports that have a finding give the same advice for it."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

import pytest

from fabfile import ns
from pvefleet.cli.fleet import Fleet
from pvefleet.core.errors import PvefleetError
from pvefleet.core.finding import Finding
from pvefleet.core.findings.catalogue import CATALOGUE
from pvefleet.features.membership import qdevice_command
from pvefleet.features.runbooks import list_show_print_command
from pvefleet.model.advice.cautions import BRING_A_NODE_BACK
from tests.advice import cluster_faults, guest_faults
from tests.advice.all_faults import FAULTS
from tests.advice.clusters import Cluster, Layout
from tests.advice.injection import Fault, inject

WITHOUT_FINDINGS = {"cluster.logs", "runbook.show", "runbook.print"}
REPORTS = sorted(name for name in ns.task_names if ns[name].records and name not in WITHOUT_FINDINGS)
OPTIONS: dict[str, dict[str, Any]] = {
    "ha.what-if": {"lost": "pve02"},
    "snapshot.config": {"guest": "103", "name": "good"},
}


@pytest.fixture(autouse=True)
def no_runbooks(monkeypatch: pytest.MonkeyPatch) -> None:
    """Parsing the runbooks for ``runbook.list`` would take as long as all other reports, and adds no finding."""
    monkeypatch.setattr(list_show_print_command, "library", lambda _environment: {})


def run_report(task: str, cluster: Cluster, **settings: Any) -> Any:
    # The script that probes the QNetd server would use the real network.
    with patch.object(qdevice_command, "query_qnetd", lambda *_: cluster.model.qnetd_facts()):
        context = SimpleNamespace(fleet=replace(cluster.fleet(), **settings), as_json=False)
        return ns[task].body(context, **OPTIONS.get(task, {}))


def findings_of(task: str, cluster: Cluster) -> Iterator[Finding]:
    fleet = cluster.fleet()
    if (ns[task].needs_cluster or task == "runbook.drill") and len(fleet.entries) == 1:
        return
    # node.why has a finding only about an unreachable node.
    unreachable = [(entry,) for entry in fleet.entries if cluster.model[entry.name].unreachable]
    for targets in unreachable if task == "node.why" else [fleet.targets]:
        try:
            yield from getattr(run_report(task, cluster, targets=targets), "findings", ())
        except PvefleetError:
            assert task in OPTIONS, "only a report about a named node or guest may be refused"


def conflicts(cluster: Cluster) -> str:
    """Describe each finding whose advice differs between reports. A report may have several for one subject."""
    advice: dict[str, dict[str, set[str]]] = {}
    for task in REPORTS:
        for finding in findings_of(task, cluster):
            advice.setdefault(f"{finding.code} {finding.subject}", {}).setdefault(task, set()).add(finding.fix)
    assert advice, "no report has noticed the fault"
    lines = []
    for name, by_task in advice.items():
        if not all(fixes <= max(by_task.values(), key=len) for fixes in by_task.values()):
            for fix in sorted(set().union(*by_task.values())):
                lines.append(f"{name} in {', '.join(task for task in by_task if fix in by_task[task])}: {fix}")
    return "\n".join(lines)


@pytest.mark.slow
@pytest.mark.parametrize("fault", FAULTS, ids=lambda fault: fault.name)
def test_all_reports_give_the_same_advice_for_a_finding(fault: Fault, tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, fault.layout)
    inject(cluster, [fault])

    if found := conflicts(cluster):
        pytest.fail(found, pytrace=False)


@pytest.fixture
def lost_node(tmp_path: Path) -> Cluster:
    """A cluster in which the return of pve01 would overwrite the unreplicated data of VM 100."""
    cluster = Cluster(tmp_path, Layout.THREE_NODES)
    inject(cluster, [cluster_faults.node_with_an_ha_guest_lost_power])
    return cluster


def test_the_command_line_reads_the_facts_for_advice_without_reporting_their_findings(lost_node: Cluster) -> None:
    (finding,) = lost_node.pvefleet(["cluster.nodes"]).problems

    assert finding["fix"].startswith("Keep pve01 powered off")


def test_node_why_advises_keeping_a_node_with_unreplicated_data_powered_off(lost_node: Cluster) -> None:
    report = run_report("node.why", lost_node, targets=lost_node.fleet().entries[:1])

    assert any(step.text.startswith("Keep pve01 powered off") for step in report.next)


def test_node_why_does_not_advise_installing_a_black_box_that_is_installed(lost_node: Cluster) -> None:
    assert "node.install" in str(lost_node.pvefleet(["node.why", "pve01"]).document)
    lost_node.model["pve02"].outputs |= {"agent": (0, "0.4.0 1794990000\n", ""), "last-seen": (0, "", "")}

    document = lost_node.pvefleet(["node.why", "pve01"]).document

    assert document
    assert "node.install" not in str(document)


def test_a_replay_gives_the_advice_of_the_live_report(lost_node: Cluster, tmp_path: Path) -> None:
    live = run_report("cluster.nodes", lost_node, record=tmp_path / "recording")

    assert run_report("cluster.nodes", lost_node, replay=tmp_path / "recording") == live


@pytest.mark.parametrize(
    "fault",
    [cluster_faults.node_with_an_ha_guest_lost_power, cluster_faults.pmxcfs_crashed, cluster_faults.authkey_is_missing],
    ids=lambda fault: fault.name,
)
def test_a_recording_without_the_facts_for_advice_says_what_was_not_checked(fault: Fault, tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, fault.layout)
    inject(cluster, [fault])
    run_report("ha.rules", cluster, record=tmp_path / "old", is_for_report=False)

    assert "It was not checked" in run_report("ha.rules", cluster, replay=tmp_path / "old").findings[0].fix


@pytest.mark.parametrize(
    ("source", "risk"), [("held-run", "an open run blocks"), ("guest-processes", "the onboot guest runs")]
)
def test_the_advice_for_a_stale_lock_says_what_was_not_checked(source: str, risk: str, tmp_path: Path) -> None:
    fault = guest_faults.standalone_container_is_stopped_with_a_backup_lock
    cluster = Cluster(tmp_path, fault.layout)
    inject(cluster, [fault])
    assert "not checked" not in run_report("guest.list", cluster).findings[0].fix
    for node in cluster.model.nodes.values():
        node.delays[source] = 999

    fixes = [finding.fix for finding in run_report("guest.list", cluster).findings]

    assert any(f"It was not checked whether {risk}" in fix for fix in fixes), fixes


def test_a_timeout_of_the_facts_for_advice_leaves_the_risk_unchecked(lost_node: Cluster) -> None:
    for node in lost_node.model.nodes.values():
        node.delays["replication-cfg"] = 999

    (finding,) = run_report("cluster.nodes", lost_node).findings

    assert finding.fix.startswith("It was not checked")


@pytest.mark.slow
def test_the_facts_for_advice_cost_a_healthy_cluster_no_follow_up_poll(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, Layout.THREE_NODES)

    with (
        patch.object(Fleet, "poll", autospec=True, side_effect=Fleet.poll) as polls,
        patch.object(Fleet, "read_nodes", autospec=True, side_effect=Fleet.read_nodes) as round_trips,
    ):
        for task in REPORTS:
            list(findings_of(task, cluster))

    assert round_trips.call_count == polls.call_count > 0


def test_a_refused_plan_cautions_before_it_advises_bringing_a_node_back(lost_node: Cluster) -> None:
    problems = lost_node.pvefleet(["replication.delete", "100-0", "--plan"]).problems

    fixes = [finding["fix"] for finding in problems if finding["code"] in BRING_A_NODE_BACK]
    assert fixes
    assert all(fix.startswith("This needs pve01, but keep pve01 powered off") for fix in fixes)


def test_every_fix_that_brings_a_node_back_is_declared() -> None:
    # Without quorum, the node's vote is the repair. node.power has its own checks.
    exempt = {"QUO-E-0001", "FOV-E-0003", "GST-E-0041", "EVD-E-0007"}
    invitation = re.compile(r"bring (.*(node|subject).* back(?! into)|back the node)", re.IGNORECASE)

    inviting = {kind for kind in CATALOGUE for step in kind.fix if invitation.search(step.text)}

    assert inviting - exempt == set(BRING_A_NODE_BACK)
