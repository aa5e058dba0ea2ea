"""The campaign's judgement detects each violation, and its seeds cover every choice."""

from __future__ import annotations

from tests.campaign.history import CRASHES, ManualAction, Partition, history_of
from tests.campaign.ledger import Failover, Record, destroyed_records, double_runs, understated_losses


def records(instance: str, first: int, last: int, volume: str = "vm-200-disk-0") -> frozenset[Record]:
    return frozenset(Record(float(second), volume, instance, second) for second in range(first, last + 1))


def test_crash_test_checker_reports_a_guest_as_running_twice_only_if_its_instances_overlap_in_time() -> None:
    first = records("a", 1, 10)

    assert list(double_runs(first | records("b", 9, 12))) == ["guest 200 ran twice, as a and b"]
    assert list(double_runs(first | records("b", 11, 12) | records("c", 1, 12, "vm-201-disk-0"))) == []


def test_crash_test_checker_reports_data_loss_above_the_maximum_stated_in_the_failover_plan() -> None:
    written, kept = records("a", 1, 30) | records("b", 40, 50), records("a", 1, 9) | records("b", 40, 50)

    assert list(understated_losses(written, Failover(200, 31, 20, kept))) == []
    assert list(understated_losses(written, Failover(200, 31, 19, kept))) == [
        "vm-200-disk-0 lost 20 s of writes, but the plan stated at most 19 s"
    ]


def test_crash_test_checker_reports_acknowledged_writes_that_are_missing_from_a_disk() -> None:
    found = destroyed_records(records("a", 1, 9), records("a", 1, 3) | records("a", 7, 10))

    assert list(found) == ["vm-200-disk-0 lost 3 acknowledged records of a (4 to 6)"]


def test_first_15_crash_test_seeds_cover_every_crash_scenario_and_guest_option() -> None:
    histories = [history_of(seed) for seed in range(1, 16)]

    assert {(history.activity, history.victim) for history in histories} == set(CRASHES)
    for choice in ("container", "disks", "thick", "ha", "replicas"):
        assert len({getattr(history.subject, choice) for history in histories}) == 2, choice


def test_crash_test_seeds_41_to_60_cover_every_manual_action_partition_and_way_to_close_a_run() -> None:
    histories = [history_of(seed) for seed in range(41, 61)]

    assert {history.manual_action for history in histories} == {None, *ManualAction}
    assert {history.partition for history in histories} == {None, *Partition}
    assert {history.closing for history in histories} == {"run.resume", "run.undo", "run.clean"}
    assert not any(history.subject.ha for history in histories if history.manual_action)
