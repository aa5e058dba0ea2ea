"""Tests for how the ``run.*`` tasks select a run and decide whether it belongs to this cluster."""

from __future__ import annotations

import io
import json
import os
from collections.abc import Callable, Sequence
from dataclasses import replace
from hashlib import sha256
from pathlib import Path
from typing import Any

import pytest

from pvefleet.cli.change import ChangeOptions
from pvefleet.cli.fleet import Fleet
from pvefleet.cli.run_lookup import list_runs, show_run
from pvefleet.cli.runs import clean_run, pause_run, resume_run, undo_run
from pvefleet.cli.unattended_change import close_stale_run
from pvefleet.core.advice import run_next
from pvefleet.core.errors import Refused, Unreachable, UnreachableReason, UsageError
from pvefleet.core.fingerprint import UNKNOWN_FINGERPRINT, ClusterFingerprint
from pvefleet.core.inventory import Endpoint, NodeEntry, Policy
from pvefleet.core.node import CommandResult
from pvefleet.core.task_call import TaskCall
from pvefleet.engine import journal_copies
from pvefleet.engine.codec import encode
from pvefleet.engine.journal import FORMAT, TAKEN, Entry, Header
from pvefleet.engine.lanes import actions_of
from pvefleet.engine.reports.runs import RunNoteReport, RunState, ShownRun
from pvefleet.engine.state_machine import Phase
from pvefleet.facts.pve.ha import HA
from pvefleet.facts.quorum.corosync import COROSYNC
from pvefleet.features.corosync.restart_corosync import RestartCorosync
from pvefleet.features.replication import run
from pvefleet.features.replication.run import RunJob
from pvefleet.model.replicas.jobs import JobPlace
from pvefleet.transport.environment import Environment
from pvefleet.transport.local import LocalNode
from tests.support.in_memory.world import World

NAMES = ("pve01", "pve02")
TO_STATUS = run_next(TaskCall("cluster.status"))


class DirectoryNode(LocalNode):
    """A local node on which one directory replaces /var/lib/pvefleet and /etc/corosync.

    The node is a cluster member if that directory contains an authkey.
    """

    def __init__(self, name: str, root: Path) -> None:
        super().__init__(name)
        self.root = root

    def run(self, argv: Sequence[str], *, timeout: float, stdin: bytes = b"") -> CommandResult:
        """Run the command, with both paths in its script replaced by the directory."""
        for path in (b"/var/lib/pvefleet", b"/etc/corosync"):
            stdin = stdin.replace(path, str(self.root).encode())
        return super().run(argv, timeout=timeout, stdin=stdin)


class UnreachableNode(LocalNode):
    """A node on which every command fails with a connection timeout."""

    def run(self, argv: Sequence[str], *, timeout: float, stdin: bytes = b"") -> CommandResult:
        raise Unreachable(self.name, "no answer", reason=UnreachableReason.TIMEOUT)


@pytest.fixture
def fleet(tmp_path: Path) -> Fleet:
    entries = tuple(NodeEntry(name, name, "lab", Endpoint("", 0)) for name in NAMES)
    nodes = tuple(DirectoryNode(name, tmp_path / name) for name in NAMES)
    environment = Environment({"PVEFLEET_STATE": str(tmp_path / "state")}, False)
    return Fleet(environment, "lab", entries, entries, nodes, Policy())


def write_stale_lease(directory: Path, run: str) -> Path:
    """Write the lease of a run whose process died before the first step."""
    directory.mkdir()
    lease = directory / "lease"
    lease.write_text(f"{run}\t1\tsomebody@elsewhere\n")
    return lease


def write_journal_header(runs: Path, header: Header) -> None:
    """Create the journal directory of a run that has started."""
    (runs / header.id).mkdir(parents=True)
    (runs / header.id / "header").write_text(f"{header.line}\n")


def test_run_clean_without_an_id_releases_the_lease_of_the_only_open_run(fleet: Fleet, tmp_path: Path) -> None:
    lease = write_stale_lease(tmp_path / "pve02", "20261121-032104-0001")

    report = clean_run(fleet, "", ChangeOptions(yes=True))

    assert isinstance(report, RunNoteReport)
    assert (report.run, report.reached, report.exit_code) == ("20261121-032104-0001", ("pve02",), 0)
    assert not lease.exists()


def test_run_clean_succeeds_when_no_run_is_open(fleet: Fleet) -> None:
    assert clean_run(fleet, "", ChangeOptions(yes=True)) == RunNoteReport("", "no run is open", NAMES, ())


def test_run_clean_requires_a_run_id_when_several_runs_are_open(fleet: Fleet, tmp_path: Path) -> None:
    leases = [write_stale_lease(tmp_path / name, f"20261121-032104-000{index}") for index, name in enumerate(NAMES)]

    with pytest.raises(UsageError, match="2 runs are open") as caught:
        clean_run(fleet, "", ChangeOptions(yes=True))

    assert "select a run with --run: 20261121-032104-0000, 20261121-032104-0001" in caught.value.hint
    assert all(lease.exists() for lease in leases)


RUN = "20261121-032104-0001"
KEY = b"the key of this cluster"
RESTART = RestartCorosync()
FOREIGN_FINGERPRINT = ClusterFingerprint("b" * 64, ("d" * 64,))
HEADER = Header(
    FORMAT,
    RUN,
    "cluster.restart-corosync",
    "lab",
    json.dumps(encode(RESTART)),
    json.dumps(encode(RESTART.premise(World(2).facts(COROSYNC, HA)))),
    NAMES,
    "me@here",
    "2026-11-21T03:21:04Z",
    fingerprint=FOREIGN_FINGERPRINT,
)


@pytest.fixture
def cluster(fleet: Fleet, tmp_path: Path) -> Fleet:
    """Return the fleet after giving both nodes the same authkey, which makes them members of one cluster."""
    for name in NAMES:
        (tmp_path / name).mkdir()
        (tmp_path / name / "authkey").write_bytes(KEY)
    return fleet


def assert_cleanup_is_attempted(clean: Callable[[], str]) -> None:
    """Assert that *clean* tries to close the run.

    As root, the facts show that the local host is not the node that it stands in for, so the cleanup is refused. Other
    users cannot read any facts, and the run is closed.
    """
    if os.geteuid():
        assert clean() == RUN
        return
    with pytest.raises(Refused, match="NOD-E-0011"):
        clean()


@pytest.mark.slow
def test_run_of_another_cluster_is_not_listed_and_every_run_task_refuses_it(cluster: Fleet, tmp_path: Path) -> None:
    write_journal_header(tmp_path / "state" / "runs", HEADER)

    messages = []
    for run_task in (
        lambda: show_run(cluster, RUN),
        lambda: pause_run(cluster, RUN[:12]),
        lambda: resume_run(cluster, RUN, ChangeOptions(yes=True)),
        lambda: undo_run(cluster, RUN, ChangeOptions(yes=True)),
        lambda: clean_run(cluster, RUN, ChangeOptions(yes=True)),
    ):
        with pytest.raises(Refused) as caught:
            run_task()
        messages.append(caught.value.message)

    own_authkey = sha256(KEY).hexdigest()[:12]
    assert set(messages) == {
        f"run {RUN} (cluster.restart-corosync, started by me@here at 2026-11-21T03:21:04Z) is from another cluster: "
        f"it belongs to the cluster with authkey bbbbbbbbbbbb, but this cluster has authkey {own_authkey}"
    }
    assert (list_runs(cluster).runs, list_runs(cluster).notes) == ((), ())
    assert clean_run(cluster, "", ChangeOptions(yes=True)).run == "", "this cluster has no open run"  # type: ignore[union-attr]


@pytest.mark.slow
@pytest.mark.parametrize("has_journal", [True, False])
def test_lease_left_by_another_cluster_is_reported_and_released_by_run_clean(
    cluster: Fleet, tmp_path: Path, has_journal: bool
) -> None:
    lease = tmp_path / "pve02" / "lease"
    lease.write_text(f"{RUN}\t3\tme@here\t{FOREIGN_FINGERPRINT.text}\n")
    if has_journal:
        write_journal_header(tmp_path / "pve02" / "runs", HEADER)

    (note,) = list_runs(cluster).notes
    with pytest.raises(Refused, match="without a terminal"):
        clean_run(cluster, "", ChangeOptions())
    assert lease.exists()
    report = clean_run(cluster, "", ChangeOptions(yes=True))

    assert note == f"a run of another cluster left its lease on pve02; release it: fab run.clean --run {RUN}"
    assert report == RunNoteReport(RUN, "lease released", ("pve02",), (), TO_STATUS)
    assert not lease.exists()


def test_run_clean_keeps_the_lease_of_a_node_that_is_still_in_the_other_cluster(cluster: Fleet, tmp_path: Path) -> None:
    foreign_key = b"the other cluster's key"
    fingerprint = ClusterFingerprint(sha256(foreign_key).hexdigest())
    third = tmp_path / "pve03"
    write_journal_header(third / "runs", replace(HEADER, fingerprint=fingerprint))
    (third / "authkey").write_bytes(foreign_key)
    (third / "lease").write_text(f"{RUN}\t3\tme@here\t{fingerprint.text}\n")
    mixed = replace(cluster, nodes=(*cluster.nodes, DirectoryNode("pve03", third)))

    with pytest.raises(Refused) as caught:
        clean_run(mixed, RUN, ChangeOptions(yes=True))

    assert caught.value.hint == f"pve03 is in that cluster and holds the run's lease; use run.show {RUN} on that node"
    assert (third / "lease").exists()
    assert list_runs(mixed).notes == (
        f"a run of another cluster holds the lease on pve03; show details: fab run.show {RUN}",
    )


def test_run_clean_after_an_authkey_change_releases_the_lease_and_lists_unreverted_steps(
    cluster: Fleet, tmp_path: Path
) -> None:
    premise = replace(RESTART.premise(World(2).facts(COROSYNC, HA)), disarms="pve01")
    fingerprint = ClusterFingerprint("b" * 64)
    header = replace(HEADER, fingerprint=fingerprint, premise=json.dumps(encode(premise)))
    disarms = next(step for step in actions_of(RESTART.lanes(premise)) if step.restored_by)
    for name in NAMES:
        write_journal_header(tmp_path / name / "runs", header)
        intent = Entry(1, 1, "2026-11-21T03:21:04Z", disarms.id, Phase.INTENT)
        (tmp_path / name / "runs" / RUN / "journal").write_text(f"{intent.line}\n")
        (tmp_path / name / "lease").write_text(f"{RUN}\t1\tme@here\t{fingerprint.text}\n")

    report = clean_run(cluster, RUN, ChangeOptions(yes=True))

    assert report == RunNoteReport(RUN, f"lease released; not reverted: {disarms.title}", NAMES, (), TO_STATUS)


def test_resume_asks_whether_a_run_without_a_fingerprint_belongs_to_this_cluster(
    cluster: Fleet, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    for name in NAMES:
        write_journal_header(tmp_path / name / "runs", replace(HEADER, fingerprint=UNKNOWN_FINGERPRINT))

    (row,) = list_runs(cluster).runs
    shown = show_run(cluster, RUN)
    monkeypatch.setattr("sys.stdin", io.StringIO("no\n"))
    attended = replace(cluster, environment=Environment({"PVEFLEET_STATE": str(tmp_path / "state")}, True))
    with pytest.raises(Refused, match="canceled at the prompt"):
        resume_run(attended, RUN, ChangeOptions())

    assert (
        "named lab, but it has no cluster fingerprint. Does the run belong to this cluster?" in capsys.readouterr().err
    )
    assert row.id == RUN
    assert shown.notes[0] == "it has no cluster fingerprint"


@pytest.mark.parametrize(
    ("fingerprint", "cleaned"),
    [
        pytest.param(ClusterFingerprint(sha256(KEY).hexdigest()), True, id="same cluster"),
        pytest.param(FOREIGN_FINGERPRINT, False, id="another cluster"),
        pytest.param(UNKNOWN_FINGERPRINT, False, id="unknown fingerprint"),
    ],
)
def test_unattended_change_closes_a_stale_run_only_if_its_fingerprint_matches(
    cluster: Fleet, tmp_path: Path, fingerprint: ClusterFingerprint, cleaned: bool
) -> None:
    header = replace(HEADER, fingerprint=fingerprint)
    directory = tmp_path / "state" / "runs"
    write_journal_header(directory, header)
    for name in NAMES:
        write_journal_header(tmp_path / name / "runs", header)
    with journal_copies.mark_active(directory, RUN):
        pass

    def clean() -> str:
        return close_stale_run(cluster, header.procedure, ChangeOptions(unattended=True))

    if cleaned:
        assert_cleanup_is_attempted(clean)
    else:
        assert clean() == ""


@pytest.mark.parametrize(
    ("phase", "cleaned"), [(RunState.STUCK, True), (RunState.PAUSED, False), (TAKEN, False)], ids=str
)
def test_unattended_change_closes_a_stuck_run_but_not_a_paused_or_active_one(
    cluster: Fleet, tmp_path: Path, phase: str, cleaned: bool
) -> None:
    """An older release left a run open after its replication job had failed. The run has nothing to revert."""
    place = JobPlace("100-0", "pve01", "pve02")
    premise = json.dumps(encode(run.RunJobPremise(place, 0, False, 60.0)))
    options = json.dumps(encode(RunJob("100-0")))
    own_fingerprint = ClusterFingerprint(sha256(KEY).hexdigest())
    header = replace(HEADER, procedure=RunJob.name, options=options, premise=premise, fingerprint=own_fingerprint)
    acted, last = Entry(1, 1, "", "run/100-0", Phase.INTENT), Entry(1, 2, "", "", phase)
    for name in NAMES:
        write_journal_header(tmp_path / name / "runs", header)
        (tmp_path / name / "runs" / RUN / "journal").write_text(f"{acted.line}\n{last.line}\n")

    if cleaned:
        assert_cleanup_is_attempted(lambda: close_stale_run(cluster, "snapshot.apply", ChangeOptions(unattended=True)))
    else:
        assert close_stale_run(cluster, "snapshot.apply", ChangeOptions(unattended=True)) == ""


def write_local_runs(directory: Path, *runs: str, over: str = "") -> None:
    """Write the journals of *runs* on the workstation. The run named by *over* is recorded as done."""
    own_fingerprint = ClusterFingerprint(sha256(KEY).hexdigest())
    for run_id in runs:
        write_journal_header(directory / "state" / "runs", replace(HEADER, id=run_id, fingerprint=own_fingerprint))
        if run_id == over:
            (directory / "state" / "runs" / run_id / "journal").write_text(
                f"{Entry(1, 1, '', '', RunState.DONE).line}\n"
            )


OLD, NEW = "20261120-000000-0001", "20261121-000000-0001"


def test_run_show_without_an_id_shows_the_newest_run(cluster: Fleet, tmp_path: Path) -> None:
    assert show_run(cluster) == RunNoteReport("", "no runs found", NAMES, ())

    write_local_runs(tmp_path, OLD, NEW, over=NEW)

    assert show_run(cluster).exit_code == 0
    assert [getattr(show_run(cluster, run), "id", "") for run in ("", OLD)] == [NEW, OLD]


@pytest.mark.parametrize("run_task", [resume_run, undo_run])
def test_resume_and_undo_without_an_id_prompt_for_the_newest_open_run(
    cluster: Fleet,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    run_task: Callable[[Fleet, str, ChangeOptions], Any],
) -> None:
    attended = replace(cluster, environment=Environment({"PVEFLEET_STATE": str(tmp_path / "state")}, True))
    assert run_task(attended, "", ChangeOptions()) == RunNoteReport("", "no run is open", NAMES, ())

    write_local_runs(tmp_path, OLD, NEW, over=NEW)
    monkeypatch.setattr("sys.stdin", io.StringIO("no\n"))
    # Both nodes report the hostname of this host.
    monkeypatch.setattr("pvefleet.engine.runs.identity_findings", lambda _facts: iter(()))
    with pytest.raises(Refused, match="canceled at the prompt"):
        run_task(attended, "", ChangeOptions())

    assert f" run {OLD} of me@here (lab): restart corosync on 2 nodes? [y/N]" in capsys.readouterr().err


def test_run_undo_with_yes_requires_a_run_id_when_several_runs_are_open(cluster: Fleet, tmp_path: Path) -> None:
    write_local_runs(tmp_path, OLD, NEW)

    with pytest.raises(UsageError, match="2 runs are open") as caught:
        undo_run(cluster, "", ChangeOptions(yes=True))
    assert caught.value.hint == f"specify a run ID: {NEW}, {OLD}"


def test_run_that_a_local_process_is_executing_is_shown_as_active_and_not_undone(
    cluster: Fleet, tmp_path: Path
) -> None:
    write_local_runs(tmp_path, OLD)

    with journal_copies.mark_active(tmp_path / "state" / "runs", OLD):
        undo_report, during = undo_run(cluster, "", ChangeOptions(yes=True)), show_run(cluster)
    after = show_run(cluster)

    assert undo_report == RunNoteReport("", f"run {OLD} is in progress, and no other run is open", NAMES, ())
    assert isinstance(during, ShownRun)
    assert isinstance(after, ShownRun)
    assert (during.notes, during.next_command) == (("the run is still in progress",), f"fab run.show {OLD}")
    assert (after.notes, after.next_command) == (
        ("the pvefleet process of this run has exited",),
        f"fab run.resume {OLD}",
    )


def test_run_pause_accepts_a_prefix_of_the_run_id(cluster: Fleet, tmp_path: Path) -> None:
    write_local_runs(tmp_path, OLD)
    for name in NAMES:
        (tmp_path / name / "runs" / OLD).mkdir(parents=True)

    report = pause_run(cluster, OLD[:8])

    assert (report.run, report.reached, report.missed) == (OLD, NAMES, ())
    assert (tmp_path / "pve01" / "runs" / OLD / "pause").exists()
