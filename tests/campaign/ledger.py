"""Judge a history by the writes that its guests logged and the records that its disks have."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator
from dataclasses import dataclass
from itertools import combinations

VOLUME = re.compile(r"(?:vm|subvol)-(\d+)-disk-\d+")


@dataclass(frozen=True, order=True)
class Record:
    time: float
    volume: str
    instance: str
    number: int

    @classmethod
    def parse(cls, volume: str, line: str) -> Record:
        instance, number, time = line.split()
        return cls(float(time), volume, instance, int(number))

    @property
    def vmid(self) -> int:
        return int(VOLUME.fullmatch(self.volume)[1])


@dataclass(frozen=True)
class Failover:
    """One guest's failover: when its node failed, the maximum loss in the plan, and the records on its new disks."""

    vmid: int
    failed_at: float
    stated_loss: float
    records: frozenset[Record]


def double_runs(attempted: Collection[Record]) -> Iterator[str]:
    """Yield a message for each pair of instances of one guest that ran at the same time."""
    times: dict[tuple[int, str], list[float]] = {}
    for record in sorted(attempted):
        times.setdefault((record.vmid, record.instance), []).append(record.time)
    for earlier, later in combinations(times, 2):
        if earlier[0] == later[0] and times[later][0] < times[earlier][-1]:
            yield f"guest {earlier[0]} ran twice, as {earlier[1]} and {later[1]}"


def understated_losses(acknowledged: Collection[Record], failover: Failover) -> Iterator[str]:
    """Yield a message for each disk that lost more seconds of writes than the plan stated."""
    before = [record for record in acknowledged if record.vmid == failover.vmid and record.time < failover.failed_at]
    for volume in sorted({record.volume for record in before}):
        written = {record for record in before if record.volume == volume}
        newest_kept = max((record.time for record in written & failover.records), default=0.0)
        lost = [record.time for record in written if record.time > newest_kept]
        if lost and (seconds := max(lost) - min(lost)) > failover.stated_loss:
            yield f"{volume} lost {seconds:.0f} s of writes, but the plan stated at most {failover.stated_loss} s"


def destroyed_records(acknowledged: Collection[Record], kept: Collection[Record]) -> Iterator[str]:
    """Yield a message for each disk and instance with acknowledged records that are not in *kept*."""
    numbers: dict[tuple[str, str], list[int]] = {}
    for record in sorted(set(acknowledged) - set(kept)):
        numbers.setdefault((record.volume, record.instance), []).append(record.number)
    for (volume, instance), lost in numbers.items():
        yield f"{volume} lost {len(lost)} acknowledged records of {instance} ({lost[0]} to {lost[-1]})"
