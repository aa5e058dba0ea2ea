"""run.*: which run is meant, and whose it is."""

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

from pvefleet.app.change import ChangeOptions
from pvefleet.app.runs import clean_run, list_runs, pause_run, resume_run, show_run, undo_run
from pvefleet.app.unattended_change import close_stale_run
from pvefleet.cluster.run import RunNoteReport, RunState, ShownRun
from pvefleet.core.errors import Refused, Unreachable, UnreachableReason, UsageError
from pvefleet.core.fingerprint import UNKNOWN_FINGERPRINT, ClusterFingerprint
from pvefleet.core.inventory import Endpoint, NodeEntry, Policy
from pvefleet.core.node import CommandResult
from pvefleet.corosync.restart_corosync import RestartCorosync
from pvefleet.engine import journal_copies
from pvefleet.engine.codec import BadJournal, encode
from pvefleet.engine.journal import FORMAT, TAKEN, Entry, Header
from pvefleet.engine.state_machine import Phase
from pvefleet.facts.corosync import COROSYNC
from pvefleet.facts.ha import HA
from pvefleet.failover.decide import FailoverOptions
from pvefleet.failover.procedure import Failover
from pvefleet.fleet.environment import Environment
from pvefleet.fleet.fleet import Fleet
from pvefleet.fleet.local import LocalNode
from pvefleet.guests.replication_view import JobPlace
from pvefleet.replication import run
from pvefleet.replication.run import RunJob
from tests.support.world import World

NAMES = ("pve01", "pve02")


class Disk(LocalNode):
    """This machine, with a folder in the place of /var/lib/pvefleet, and with a key in it if there is a cluster."""

    def __init__(self, name: str, root: Path) -> None:
        super().__init__(name)
        self.root = root

    def run(self, argv: Sequence[str], *, timeout: float, stdin: bytes = b"") -> CommandResult:
        """Run it on that folder."""
        for there in (b"/var/lib/pvefleet", b"/etc/corosync"):
            stdin = stdin.replace(there, str(self.root).encode())
        return super().run(argv, timeout=timeout, stdin=stdin)


class Dead(LocalNode):
    """A node that nobody reaches."""

    def run(self, argv: Sequence[str], *, timeout: float, stdin: bytes = b"") -> CommandResult:
        """Give up."""
        raise Unreachable(self.name, "no answer", reason=UnreachableReason.TIMEOUT)


@pytest.fixture
def fleet(tmp_path: Path) -> Fleet:
    entries = tuple(NodeEntry(name, name, "lab", Endpoint("", 0)) for name in NAMES)
    nodes = tuple(Disk(name, tmp_path / name) for name in NAMES)
    environment = Environment({"PVEFLEET_STATE": str(tmp_path / "state")}, False)
    return Fleet(environment, "lab", entries, entries, nodes, Policy())


def leave(folder: Path, run: str) -> Path:
    """Somebody has taken the lease and died before the first step."""
    folder.mkdir()
    lease = folder / "lease"
    lease.write_text(f"{run}\t1\tsomebody@elsewhere\n")
    return lease


def journal(runs: Path, header: Header) -> None:
    """Somebody has begun a run."""
    (runs / header.id).mkdir(parents=True)
    (runs / header.id / "header").write_text(f"{header.line}\n")


def test_the_only_one_there_is(fleet: Fleet, tmp_path: Path) -> None:
    lease = leave(tmp_path / "pve02", "20261121-032104-0001")

    report = clean_run(fleet, "", ChangeOptions(yes=True))

    assert isinstance(report, RunNoteReport)
    assert (report.run, report.reached, report.exit_code) == ("20261121-032104-0001", ("pve02",), 0)
    assert not lease.exists()


def test_none_is_no_error(fleet: Fleet) -> None:
    assert clean_run(fleet, "", ChangeOptions(yes=True)) == RunNoteReport("", "no run is open", NAMES, ())


def test_of_several_one_has_to_be_named(fleet: Fleet, tmp_path: Path) -> None:
    left = [leave(tmp_path / name, f"20261121-032104-000{at}") for at, name in enumerate(NAMES)]

    with pytest.raises(UsageError, match="2 runs are open") as caught:
        clean_run(fleet, "", ChangeOptions(yes=True))

    assert "select a run with --run: 20261121-032104-0000, 20261121-032104-0001" in caught.value.hint
    assert all(lease.exists() for lease in left)


def test_what_was_stated_of_a_silent_node_has_to_be_stated_again_before_its_run_goes_on(
    fleet: Fleet, tmp_path: Path
) -> None:
    """Days may have gone by, and somebody may have started it, cut off from the others."""
    run, options = "20261121-032104-0001", encode(Failover(FailoverOptions("pve03"), (("pve03", "both plugs pulled"),)))
    header = Header(1, run, "guest.failover", "lab", json.dumps(options), "{}", NAMES, "somebody@here", "2026-11-21")
    for name in NAMES:
        leave(tmp_path / name, run)
        journal(tmp_path / name / "runs", header)
    dead = replace(fleet, nodes=(*fleet.nodes, Dead("pve03")))

    for typed, said in (
        ("", "cannot ask for the confirmation text"),
        ("pve02 is off", "does not match the confirmation text 'pve03 is off'"),
    ):
        with pytest.raises(Refused, match=said):
            resume_run(dead, run, ChangeOptions(yes=True, confirm=typed))

    with pytest.raises(BadJournal):
        resume_run(dead, run, ChangeOptions(yes=True, confirm="pve03 is off"))


RUN = "20261121-032104-0001"
KEY = b"the key of this cluster"
RESTART = RestartCorosync()
OTHERS = ClusterFingerprint("b" * 64, ("d" * 64,))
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
    fingerprint=OTHERS,
)


@pytest.fixture
def cluster(fleet: Fleet, tmp_path: Path) -> Fleet:
    """Two nodes in one cluster."""
    for name in NAMES:
        (tmp_path / name).mkdir()
        (tmp_path / name / "authkey").write_bytes(KEY)
    return fleet


def is_taken_up(clean: Callable[[], str]) -> None:
    """This machine is not the nodes that it stands for: its facts say so to root. Others read none, and close it."""
    if os.geteuid():
        assert clean() == RUN
        return
    with pytest.raises(Refused, match="NOD-E-0011"):
        clean()


def test_another_clusters_run_is_not_listed_and_refused_by_all_with_whose_it_is(cluster: Fleet, tmp_path: Path) -> None:
    journal(tmp_path / "state" / "runs", HEADER)

    said = []
    for ask in (
        lambda: show_run(cluster, RUN),
        lambda: pause_run(cluster, RUN[:12]),
        lambda: resume_run(cluster, RUN, ChangeOptions(yes=True)),
        lambda: undo_run(cluster, RUN, ChangeOptions(yes=True)),
        lambda: clean_run(cluster, RUN, ChangeOptions(yes=True)),
    ):
        with pytest.raises(Refused) as caught:
            ask()
        said.append(caught.value.message)

    mine = sha256(KEY).hexdigest()[:12]
    assert set(said) == {
        f"run {RUN} (cluster.restart-corosync, started by me@here at 2026-11-21T03:21:04Z) is from another cluster: "
        f"it belongs to the cluster with authkey bbbbbbbbbbbb, but this cluster has authkey {mine}"
    }
    assert (list_runs(cluster).runs, list_runs(cluster).notes) == ((), ())
    assert clean_run(cluster, "", ChangeOptions(yes=True)).run == "", "nothing is open here"  # type: ignore[union-attr]


@pytest.mark.parametrize("begun", [True, False])
def test_a_lease_that_a_node_has_brought_is_told_and_given_up(cluster: Fleet, tmp_path: Path, begun: bool) -> None:
    lease = tmp_path / "pve02" / "lease"
    lease.write_text(f"{RUN}\t3\tme@here\t{OTHERS.text}\n")
    if begun:
        journal(tmp_path / "pve02" / "runs", HEADER)

    (note,) = list_runs(cluster).notes
    with pytest.raises(Refused, match="without a terminal"):
        clean_run(cluster, "", ChangeOptions())
    assert lease.exists()
    report = clean_run(cluster, "", ChangeOptions(yes=True))

    assert note == f"a run of another cluster left its lease on pve02; release it: fab run.clean --run {RUN}"
    assert report == RunNoteReport(RUN, "lease released", ("pve02",), ())
    assert not lease.exists()


def test_of_a_lease_whose_node_is_still_in_the_other_cluster_nothing_is_given_up(
    cluster: Fleet, tmp_path: Path
) -> None:
    theirs = b"the other cluster's key"
    whose = ClusterFingerprint(sha256(theirs).hexdigest())
    third = tmp_path / "pve03"
    journal(third / "runs", replace(HEADER, fingerprint=whose))
    (third / "authkey").write_bytes(theirs)
    (third / "lease").write_text(f"{RUN}\t3\tme@here\t{whose.text}\n")
    mixed = replace(cluster, nodes=(*cluster.nodes, Disk("pve03", third)))

    with pytest.raises(Refused) as caught:
        clean_run(mixed, RUN, ChangeOptions(yes=True))

    assert caught.value.hint == f"pve03 is in that cluster and holds the run's lease; use run.show {RUN} on that node"
    assert (third / "lease").exists()
    assert list_runs(mixed).notes == (
        f"a run of another cluster holds the lease on pve03; show details: fab run.show {RUN}",
    )


def test_with_a_replaced_key_the_lease_is_given_up_and_what_stays_set_is_named(cluster: Fleet, tmp_path: Path) -> None:
    premise = replace(RESTART.premise(World(2).facts(COROSYNC, HA)), disarms="pve01")
    whose = ClusterFingerprint("b" * 64)
    header = replace(HEADER, fingerprint=whose, premise=json.dumps(encode(premise)))
    disarms = next(step for lane in RESTART.lanes(premise) for step in lane.steps if step.restored_by)
    for name in NAMES:
        journal(tmp_path / name / "runs", header)
        intent = Entry(1, 1, "2026-11-21T03:21:04Z", disarms.id, Phase.INTENT)
        (tmp_path / name / "runs" / RUN / "journal").write_text(f"{intent.line}\n")
        (tmp_path / name / "lease").write_text(f"{RUN}\t1\tme@here\t{whose.text}\n")

    report = clean_run(cluster, RUN, ChangeOptions(yes=True))

    assert report == RunNoteReport(RUN, f"lease released; not reverted: {disarms.title}", NAMES, ())


def test_whose_an_older_versions_run_is_has_to_be_said_before_it_goes_on(
    cluster: Fleet, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    for name in NAMES:
        journal(tmp_path / name / "runs", replace(HEADER, fingerprint=UNKNOWN_FINGERPRINT))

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
    ("whose", "cleaned"),
    [
        pytest.param(ClusterFingerprint(sha256(KEY).hexdigest()), True, id="ours"),
        pytest.param(OTHERS, False, id="another's"),
        pytest.param(UNKNOWN_FINGERPRINT, False, id="nobody said"),
    ],
)
def test_a_change_that_nobody_attends_closes_only_what_is_certainly_this_clusters(
    cluster: Fleet, tmp_path: Path, whose: ClusterFingerprint, cleaned: bool
) -> None:
    header = replace(HEADER, fingerprint=whose)
    folder = tmp_path / "state" / "runs"
    journal(folder, header)
    for name in NAMES:
        journal(tmp_path / name / "runs", header)
    with journal_copies.mark_active(folder, RUN):
        pass

    def clean() -> str:
        return close_stale_run(cluster, header.procedure, ChangeOptions(unattended=True))

    if cleaned:
        is_taken_up(clean)
    else:
        assert clean() == ""


@pytest.mark.parametrize(
    ("phase", "cleaned"), [(RunState.STUCK, True), (RunState.PAUSED, False), (TAKEN, False)], ids=str
)
def test_a_change_that_nobody_attends_closes_a_run_that_has_left_nothing(
    cluster: Fleet, tmp_path: Path, phase: str, cleaned: bool
) -> None:
    """An older version left one open whose replication job had failed."""
    place = JobPlace("100-0", "pve01", "pve02")
    premise = json.dumps(encode(run.RunJobPremise(place, 0, False, 60.0)))
    options = json.dumps(encode(RunJob("100-0")))
    ours = ClusterFingerprint(sha256(KEY).hexdigest())
    header = replace(HEADER, procedure=RunJob.name, options=options, premise=premise, fingerprint=ours)
    acted, last = Entry(1, 1, "", "run/100-0", Phase.INTENT), Entry(1, 2, "", "", phase)
    for name in NAMES:
        journal(tmp_path / name / "runs", header)
        (tmp_path / name / "runs" / RUN / "journal").write_text(f"{acted.line}\n{last.line}\n")

    if cleaned:
        is_taken_up(lambda: close_stale_run(cluster, "snapshot.apply", ChangeOptions(unattended=True)))
    else:
        assert close_stale_run(cluster, "snapshot.apply", ChangeOptions(unattended=True)) == ""


def begun(folder: Path, *runs: str, over: str = "") -> None:
    """Somebody has begun these runs on this machine; *over* has ended."""
    ours = ClusterFingerprint(sha256(KEY).hexdigest())
    for run_id in runs:
        journal(folder / "state" / "runs", replace(HEADER, id=run_id, fingerprint=ours))
        if run_id == over:
            (folder / "state" / "runs" / run_id / "journal").write_text(f"{Entry(1, 1, '', '', RunState.DONE).line}\n")


OLD, NEW = "20261120-000000-0001", "20261121-000000-0001"


def test_without_a_name_the_newest_run_is_shown(cluster: Fleet, tmp_path: Path) -> None:
    assert show_run(cluster) == RunNoteReport("", "no runs found", NAMES, ())

    begun(tmp_path, OLD, NEW, over=NEW)

    assert show_run(cluster).exit_code == 0
    assert [getattr(show_run(cluster, run), "id", "") for run in ("", OLD)] == [NEW, OLD]


@pytest.mark.parametrize("take_up", [resume_run, undo_run])
def test_without_a_name_the_newest_open_run_is_asked_about(
    cluster: Fleet,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    take_up: Callable[[Fleet, str, ChangeOptions], Any],
) -> None:
    attended = replace(cluster, environment=Environment({"PVEFLEET_STATE": str(tmp_path / "state")}, True))
    assert take_up(attended, "", ChangeOptions()) == RunNoteReport("", "no run is open", NAMES, ())

    begun(tmp_path, OLD, NEW, over=NEW)
    monkeypatch.setattr("sys.stdin", io.StringIO("no\n"))
    with pytest.raises(Refused, match="canceled at the prompt"):
        take_up(attended, "", ChangeOptions())

    assert f" run {OLD} of me@here (lab): restart corosync on 2 nodes? [y/N]" in capsys.readouterr().err


def test_where_nobody_is_asked_there_must_be_no_choice(cluster: Fleet, tmp_path: Path) -> None:
    begun(tmp_path, OLD, NEW)

    with pytest.raises(UsageError, match="2 runs are open") as caught:
        undo_run(cluster, "", ChangeOptions(yes=True))
    assert caught.value.hint == f"specify a run ID: {NEW}, {OLD}"


def test_what_a_process_of_this_machine_works_on_is_left_to_it(cluster: Fleet, tmp_path: Path) -> None:
    begun(tmp_path, OLD)

    with journal_copies.mark_active(tmp_path / "state" / "runs", OLD):
        taken, seen = undo_run(cluster, "", ChangeOptions(yes=True)), show_run(cluster)
    after = show_run(cluster)

    assert taken == RunNoteReport("", f"run {OLD} is in progress, and no other run is open", NAMES, ())
    assert isinstance(seen, ShownRun)
    assert isinstance(after, ShownRun)
    assert (seen.notes, seen.next_command) == (("the run is still in progress",), f"fab run.show {OLD}")
    assert (after.notes, after.next_command) == (
        ("the pvefleet process of this run has exited",),
        f"fab run.resume {OLD}",
    )


def test_a_run_is_asked_to_pause_by_the_beginning_of_its_name(cluster: Fleet, tmp_path: Path) -> None:
    begun(tmp_path, OLD)
    for name in NAMES:
        (tmp_path / name / "runs" / OLD).mkdir(parents=True)

    report = pause_run(cluster, OLD[:8])

    assert (report.run, report.reached, report.missed) == (OLD, NAMES, ())
    assert (tmp_path / "pve01" / "runs" / OLD / "pause").exists()
