"""What the loss of a node would cost each guest, and when that misses an objective."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.core.fingerprint import ClusterFingerprint
from pvefleet.failover.decide import FailoverOptions, decide_failover
from pvefleet.fleet.environment import Environment
from pvefleet.runbooks import recovery_history_command
from pvefleet.runbooks.drill import DRILL_SECTIONS, Objectives, PastRecovery, predict_recovery
from pvefleet.runbooks.drill_report import DrillMethod, DrillReport
from tests.support.failover_world import DEAD_FOR, FailoverWorld
from tests.support.fixes import objection
from tests.support.runbooks import with_a_dead_node

AGE = DEAD_FOR + 60
HEAD = "Volid Format Type Size VMID\n"


def drilled(
    world: FailoverWorld, rpo: float | None = None, rto: float | None = None, **proofs: PastRecovery
) -> DrillReport:
    report = predict_recovery(
        world.facts(*DRILL_SECTIONS), "pve02", Objectives(rpo, rto), dict.fromkeys([200], *proofs.values())
    )
    assert not any(objection(one) for one in report.findings)
    return report


def missed(report: DrillReport) -> set[tuple[str, str]]:
    return {(one.code, one.subject) for one in report.findings if one.code.startswith("DRL")}


def has_backups(world: FailoverWorld, node: str, text: str) -> FailoverWorld:
    world[node].overrides["backups"] = (0, f"zone +0100\n{HEAD}{text}", "")
    return world


def test_it_says_what_the_failover_would_do() -> None:
    world = with_a_dead_node()

    copied, lost = drilled(world).guests

    (going,) = decide_failover(world.failover(), FailoverOptions("pve02")).going
    assert (copied.way, copied.target, copied.moment) == (DrillMethod.FAILOVER, going.target, going.moment)
    assert (copied.age_seconds, copied.measured, copied.proven_at) == (AGE, False, "")
    assert (lost.way, lost.recovery_seconds) == (DrillMethod.NONE, None)
    assert missed(drilled(world)) == {("DRL-E-0001", "201")}


@pytest.mark.parametrize(
    ("rpo", "rto", "codes"),
    [(AGE, 60, []), (AGE - 1, None, ["DRL-W-0002"]), (AGE / 2 - 1, None, ["DRL-E-0003"]), (None, 5, ["DRL-W-0005"])],
)
def test_objectives(rpo: float | None, rto: float | None, codes: list[str]) -> None:
    assert [code for code, guest in missed(drilled(with_a_dead_node(), rpo, rto)) if guest == "200"] == codes


def test_the_newest_backup_counts_whether_by_vzdump_or_the_server() -> None:
    by_vzdump = "nas:backup/vzdump-qemu-201-2026_01_02-01_00_00.vma.zst vma.zst backup 1000000000 201\n"
    renamed = "nas:backup/mine.vma vma backup 5 201\n"
    by_server = "pbs:backup/vm/201/2026-01-02T00:30:00Z pbs-vm backup 2000000000 201\n"
    world = has_backups(with_a_dead_node(), "pve01", by_vzdump + renamed)
    older = drilled(world).guests[1]

    newer = drilled(has_backups(world, "pve03", by_server)).guests[1]

    assert (older.way, older.target, older.moment, older.recovery_seconds) == (
        DrillMethod.BACKUP,
        "pve01",
        1767312000,
        70,
    )
    assert (newer.target, newer.backup, newer.moment) == ("pve03", by_server.split()[0], 1767312000 + 1800)


def test_a_backup_on_the_lost_node_itself_is_lost_with_it() -> None:
    world = FailoverWorld()
    world.guest(201, {}, node="pve03")
    has_backups(world, "pve03", "local:backup/vzdump-qemu-201-2026_01_02-01_00_00.vma vma backup 10 201\n")

    (guest,) = predict_recovery(world.facts(*DRILL_SECTIONS), "pve03", Objectives(), {}).guests

    assert guest.backup == ""


def test_a_storage_that_does_not_answer_is_told() -> None:
    assert ("DRL-W-0006", "pve01") in missed(drilled(has_backups(with_a_dead_node(), "pve01", "unread pbs\n")))


@pytest.mark.parametrize("source", ["backups", "zfs-snapshots"])
def test_no_guest_is_called_lost_for_what_was_not_read(source: str) -> None:
    world = with_a_dead_node()
    world["pve01"].overrides[source] = (124, "", "")

    report = drilled(world)

    assert (report.guests[1].way, missed(report)) == (DrillMethod.UNKNOWN, {("DRL-W-0004", "201")})


def test_a_node_without_zfs_is_known_to_have_no_copy() -> None:
    world = with_a_dead_node()
    usual = drilled(world).findings
    world["pve01"].overrides |= dict.fromkeys(("zfs-datasets", "zfs-snapshots"), (127, "", "zfs: not found"))

    assert drilled(world).findings == usual


def test_a_copy_that_could_not_start_is_hindered() -> None:
    world = FailoverWorld()
    world.guest(200, {"pve03": 60}, "net0: virtio=BC:24:11:00:00:01,bridge=vmbr9\n")

    report = drilled(world)

    assert missed(report) == {("DRL-W-0004", "200")}
    assert "vmbr9" in " ".join(report.guests[0].obstacles)


def test_a_rehearsal_takes_the_place_of_the_estimate() -> None:
    guest = drilled(with_a_dead_node(), proof=PastRecovery("2026-12-01T00:00:00Z", 42)).guests[0]

    assert (guest.recovery_seconds, guest.measured, guest.proven_at) == (42, True, "2026-12-01T00:00:00Z")


def test_rehearsals_are_kept_for_their_own_cluster_and_past_a_damaged_line(tmp_path: Path) -> None:
    here = Environment({"PVEFLEET_STATE": str(tmp_path)}, False)
    ours, theirs = ClusterFingerprint(authkey="a"), ClusterFingerprint(authkey="b")
    (tmp_path / "rehearsals").write_text('[]\n{"format": 1, "auth')

    recovery_history_command.record_rehearsal(here, ours, "lost-node", {200: PastRecovery("", 42)})

    assert [one.seconds for one in recovery_history_command.last_rehearsals(here, ours).values()] == [42]
    assert recovery_history_command.last_rehearsals(here, theirs) == {}
