"""Tests that a run is never resumed in another cluster that has the same name and the same workstation."""

from __future__ import annotations

import json
import shutil
from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.cli.registry import procedure_class
from pvefleet.core.errors import NotNow, Refused
from pvefleet.core.fingerprint import UNKNOWN_FINGERPRINT, ClusterMatch
from pvefleet.engine import journal_copies, planning, runs
from pvefleet.engine.journal import last_epoch, read_header
from pvefleet.engine.journal_copies import KnownRuns
from pvefleet.engine.planning import plan_reads
from pvefleet.engine.reports.runs import RunState
from pvefleet.facts.base import BASE, QUORUM
from pvefleet.facts.cluster import script_for_sections
from pvefleet.facts.section import Section
from pvefleet.features.corosync.restart_corosync import RestartCorosync
from tests.released.changes import CHANGES
from tests.support.in_memory.process import Killed, Process
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World
from tests.support.interrupted_runs import resume_open_run
from tests.support.plans import facts_for
from tests.support.procedures import PROCEDURES

RUN, NEXT = "20261121-032104-0001", "20261122-032104-0001"
RESTART = RestartCorosync()


def start(process: Process, run: str) -> None:
    site = process.run_context()
    runs.start(planning.plan(RESTART, facts_for(RESTART, site), ()), site, run)


@pytest.fixture
def first(tmp_path: Path) -> Stage:
    """Return a cluster in which a run was killed midway."""
    stage = Stage(tmp_path / "first", World(3))
    process = stage.process("ours", on_kill_point=lambda _: process.die() if stage.commands_run else None)
    with pytest.raises(Killed):
        start(process, RUN)
    return stage


@pytest.fixture
def second(tmp_path: Path) -> Stage:
    """Return a second cluster with the same node names, but with another authkey and CA."""
    world = World(3)
    world.key = "b" * 64
    for node in world.nodes.values():
        node.authority = "d" * 64
    return Stage(tmp_path / "second", world)


def process_for(stage: Stage, origin: Stage) -> Process:
    """Return a process that works on *stage* from the workstation that started the run in *origin*."""
    return Process(stage, origin.process("ours").runs_directory)


def copy_node_state(node: str, source: Stage, target: Stage) -> None:
    """Copy the lease and the run journals of *node* from one cluster to the other."""
    shutil.copytree(source.root / "nodes" / node / "pvefleet", target.root / "nodes" / node / "pvefleet")


def downgrade_to_format_1(stage: Stage) -> None:
    """Rewrite all journal headers and leases in format 1, which has no cluster fingerprint."""
    for header in (*stage.root.glob("nodes/*/pvefleet/runs/*/header"), *stage.root.glob("machine-*/*/header")):
        data = json.loads(header.read_text())
        del data["fingerprint"]
        header.write_text(json.dumps(data | {"format": 1}) + "\n")
    for lease in stage.root.glob("nodes/*/pvefleet/lease"):
        lease.write_text("\t".join(lease.read_text().split("\t")[:3]) + "\n")


def force_resume(process: Process, known: KnownRuns) -> None:
    (run,) = known.foreign_runs
    site = process.run_context()
    runs.resume(run, RESTART, site, last_epoch(run.entries) + 1, list(site.nodes.values()))


def test_a_run_of_another_cluster_with_the_same_name_is_listed_as_foreign(first: Stage, second: Stage) -> None:
    in_first, in_second = (
        journal_copies.read_runs(process_for(stage, first).run_context()) for stage in (first, second)
    )

    assert [run.header.id for run in in_first.runs] == [RUN]
    assert in_first.runs[0].judgement.match is ClusterMatch.SAME
    assert (in_second.runs, in_second.leases) == ((), ())
    assert "authkey bbbbbbbbbbbb" in in_second.foreign_runs[0].judgement.reason


def test_resume_refuses_a_run_of_another_cluster_and_runs_no_command(first: Stage, second: Stage) -> None:
    process = process_for(second, first)

    with pytest.raises(Refused, match="is from another cluster: it belongs to the cluster with authkey aaaaaaaaaaaa"):
        force_resume(process, journal_copies.read_runs(process.run_context()))

    assert second.commands_run == []


def test_a_lease_that_a_node_brought_from_another_cluster_is_reported_and_blocks_changes(
    first: Stage, second: Stage
) -> None:
    copy_node_state("pve02", first, second)
    process = process_for(second, first)

    known = journal_copies.read_runs(process.run_context())
    with pytest.raises(Refused, match=f"pve02 holds the lease of run {RUN} .* is from another cluster") as caught:
        start(process, NEXT)

    assert [(lease.node, lease.run) for lease in known.foreign_leases] == [("pve02", RUN)]
    assert not isinstance(caught.value, NotNow), "the refusal is not transient"
    assert f"fab run.clean --run {RUN}" in caught.value.hint
    assert not list(second.root.glob("nodes/pve0[13]/pvefleet/lease"))


def test_the_lease_of_a_node_that_still_belongs_to_another_cluster_is_not_reported(first: Stage, second: Stage) -> None:
    """The node's lease is still in use in the other cluster."""
    copy_node_state("pve02", first, second)
    second.world["pve02"].overrides["authkey"] = (0, f"{first.world.key}  /etc/corosync/authkey\n", "")
    second.world["pve02"].authority = first.world["pve02"].authority

    known = journal_copies.read_runs(process_for(second, first).run_context())

    assert (known.runs, known.foreign_leases) == ((), ())
    assert [run.header.id for run in known.foreign_runs] == [RUN]


def test_resuming_a_format_1_journal_adds_the_cluster_fingerprint_to_every_copy(first: Stage) -> None:
    downgrade_to_format_1(first)
    process = first.process("two")
    (before,) = journal_copies.read_runs(process.run_context()).runs

    report = resume_open_run(process, RestartCorosync)

    assert before.judgement.match is ClusterMatch.NOT_KNOWN
    assert before.header.fingerprint == UNKNOWN_FINGERPRINT
    assert report is not None
    assert report.state is RunState.DONE
    headers = [*first.root.glob("nodes/*/pvefleet/runs/*/header"), *first.root.glob("machine-two/*/header")]
    assert len(headers) == 4
    assert {read_header(header.read_text()).fingerprint.authkey for header in headers} == {first.world.key}
    assert (
        journal_copies.read_runs(process_for(first, first).run_context()).runs[0].judgement.match is ClusterMatch.SAME
    )


def test_a_format_1_journal_that_no_node_has_is_treated_as_foreign(first: Stage, second: Stage) -> None:
    """An open run leaves its lease on every node, but only the workstation has the journal of this run."""
    downgrade_to_format_1(first)

    known = journal_copies.read_runs(process_for(second, first).run_context())

    assert known.runs == ()
    assert "none of its nodes (pve01, pve02, pve03) has its journal" in known.foreign_runs[0].judgement.reason


@pytest.mark.parametrize(("cluster", "nodes"), [("other", ("pve01",)), ("lab", ("elsewhere",))])
def test_a_journal_without_a_fingerprint_is_foreign_if_cluster_name_or_nodes_differ(
    first: Stage, cluster: str, nodes: tuple[str, ...]
) -> None:
    downgrade_to_format_1(first)
    for header in first.root.glob("nodes/*/pvefleet/runs/*/header"):
        written = replace(read_header(header.read_text()), cluster=cluster, nodes=nodes)
        header.write_text(written.line + "\n")

    known = journal_copies.read_runs(first.process("two").run_context())

    assert (known.runs, len(known.foreign_runs)) == ((), 1)


@pytest.mark.parametrize("name", sorted(PROCEDURES))
def test_every_procedure_reads_the_facts_that_identify_its_cluster(name: str) -> None:
    procedure = CHANGES[name].procedure if name in CHANGES else procedure_class(name)
    reads = plan_reads(procedure)

    assert {BASE, QUORUM} & script_for_sections(
        *(section for section in reads if isinstance(section, Section))
    ).sections
