"""The campaign's judgement detects each violation, and its seeds cover every choice."""

from __future__ import annotations

from tests.campaign.history import CRASHES, history_of
from tests.campaign.ledger import Failover, Record, destroyed_records, double_runs, understated_losses


def records(instance: str, first: int, last: int, volume: str = "vm-200-disk-0") -> frozenset[Record]:
    return frozenset(Record(float(second), volume, instance, second) for second in range(first, last + 1))


def test_only_overlapping_instances_of_one_guest_are_a_double_run() -> None:
    first = records("a", 1, 10)

    assert list(double_runs(first | records("b", 9, 12))) == ["guest 200 ran twice, as a and b"]
    assert list(double_runs(first | records("b", 11, 12) | records("c", 1, 12, "vm-201-disk-0"))) == []


def test_campaign_reports_data_loss_above_the_stated_maximum() -> None:
    written, kept = records("a", 1, 30) | records("b", 40, 50), records("a", 1, 9) | records("b", 40, 50)

    assert list(understated_losses(written, Failover(200, 31, 20, kept))) == []
    assert list(understated_losses(written, Failover(200, 31, 19, kept))) == [
        "vm-200-disk-0 lost 20 s of writes, but the plan stated at most 19 s"
    ]


def test_a_gap_in_the_kept_records_is_reported() -> None:
    found = destroyed_records(records("a", 1, 9), records("a", 1, 3) | records("a", 7, 10))

    assert list(found) == ["vm-200-disk-0 lost 3 acknowledged records of a (4 to 6)"]


def test_the_first_15_seeds_cover_every_crash_and_kind_of_guest() -> None:
    histories = [history_of(seed) for seed in range(1, 16)]

    assert {(history.activity, history.victim) for history in histories} == set(CRASHES)
    for choice in ("container", "disks", "thick", "ha", "replicas"):
        assert len({getattr(history.subject, choice) for history in histories}) == 2, choice
