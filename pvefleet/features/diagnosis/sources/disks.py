"""The state and SMART health of a node's physical disks."""

from __future__ import annotations

import json
import re
from dataclasses import dataclass
from typing import Any

from pvefleet.core.node_runtime.scripts import shell_script
from pvefleet.facts.observation import Problem, ProblemKind, Seen
from pvefleet.facts.probes import MARKER_PREFIX, split_probes, with_probes
from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import Answers, Source, expecting


@dataclass(frozen=True, slots=True)
class Smart:
    """The health that a disk reports about itself.

    Attributes:
        passed: the overall result; None if the disk is asleep or does not support SMART.
        failing_attributes: the ATA attributes that are at or below their threshold now.
        pending_sectors: the sectors that the disk could not read and has not yet reallocated.
        reallocated_sectors: the ATA attribute. The unit differs between SSDs.
        grown_defects: the sectors that a SAS disk has reallocated.
        critical_warning: the bit field of the NVMe health log.
        media_errors: the unrecovered errors in the NVMe health log.
        failed_self_test: the result of the latest self-test of an ATA disk, if that test failed.
        message: the reason that a SAS disk gives for its result, or why smartctl has no result.
        has_error: whether smartctl reported an error of its own.
    """

    passed: bool | None
    failing_attributes: tuple[str, ...]
    pending_sectors: int
    reallocated_sectors: int
    grown_defects: int
    critical_warning: int
    media_errors: int
    failed_self_test: str
    is_ssd: bool
    message: str
    has_error: bool


@dataclass(frozen=True, slots=True)
class Disk:
    """A disk, except a LUN of an iSCSI or Fibre Channel SAN.

    Attributes:
        states: the kernel's state of the disk or of each of its NVMe controllers, such as ``running`` or ``live``.
            There is none if the kernel reports none.
        smart: None if the disk was not queried.
        skipped: why a physical disk was not queried: ``usb``, ``raid``, ``asleep`` or ``no-smartctl``.
    """

    name: str
    states: tuple[str, ...]
    smart: Seen[Smart] | None
    skipped: str = ""


_DISKS = shell_script(__package__, "disks.sh", MARKER_PREFIX=MARKER_PREFIX)
_HEALTH = Source("disk-health", with_probes("disk-health", 15, _DISKS), 20)

_ANY_EXIT = range(256)
"""The exit status of smartctl is a bit field, and its JSON document has the same information."""
_SKIPPED = re.compile(r"^skipped (\S+) (\S+)\n", re.MULTILINE)
_PENDING = ("Current_Pending_Sector", "Pending_Sector_Count")
"""The meaning of an attribute's ID depends on the model. smartctl's drive database sets the name accordingly."""
_MAX_COUNT = 1 << 31
"""A larger value is a counter that the firmware has decremented below zero, or has filled with other data."""


def _disks(text: str) -> tuple[Disk, ...]:
    probes = split_probes(text)
    listing = probes.read("script", "/sys/block", str).or_none or ""
    skipped, disks = dict(_SKIPPED.findall(listing)), []
    for line in _SKIPPED.sub("", listing).splitlines():
        name, _, states = line.partition(" ")
        known = tuple(state for state in states.split(",") if state != "unknown")
        smart = _read_smart(probes, name) if name in probes.by_name else None
        disks.append(Disk(name, known, smart, skipped.get(name, "")))
    return tuple(disks)


def _read_smart(probes: Answers, name: str) -> Seen[Smart]:
    seen = probes.read(name, f"smartctl /dev/{name}", _smart, exits=_ANY_EXIT)
    if seen.or_none and seen.value.passed is None and seen.value.has_error:
        return Seen(seen.source, problem=Problem(ProblemKind.FAILED, seen.value.message))
    return seen


def _smart(text: str) -> Smart:
    with expecting("smartctl", "expected the JSON document of smartctl", text):
        return _smart_record(json.loads(text))


def _smart_record(document: Any) -> Smart:
    table = document.get("ata_smart_attributes", {}).get("table", ())
    counts = {row["name"]: int(count[0]) for row in table if (count := re.match(r"\d+", row["raw"]["string"]))}
    status, nvme = document.get("smart_status", {}), document.get("nvme_smart_health_information_log", {})
    tests = document.get("ata_smart_self_test_log", {}).get("standard", {}).get("table", ())
    latest_test = tests[0]["status"] if tests else {}
    messages = document.get("smartctl", {}).get("messages", ())
    errors = [message["string"] for message in messages if message.get("severity") == "error"]
    asleep = [message["string"] for message in messages if message["string"].startswith("Device is in ")]
    reasons = [status.get("scsi", {}).get("ie_string"), *errors, *(text.partition(", exit(")[0] for text in asleep)]
    return Smart(
        passed=status.get("passed"),
        failing_attributes=tuple(row["name"] for row in table if row["when_failed"] == "now"),
        pending_sectors=sum(_plausible(counts.get(name, 0)) for name in _PENDING),
        reallocated_sectors=_plausible(counts.get("Reallocated_Sector_Ct", 0)),
        grown_defects=_plausible(document.get("scsi_grown_defect_list", 0)),
        critical_warning=int(nvme.get("critical_warning", 0)),
        media_errors=_plausible(nvme.get("media_errors", 0)),
        failed_self_test=str(latest_test["string"]) if latest_test.get("passed") is False else "",
        is_ssd=document.get("rotation_rate") == 0,
        message=str(next(filter(None, reasons), "")),
        has_error=bool(errors),
    )


def _plausible(count: int) -> int:
    return count if count < _MAX_COUNT else 0


DISKS = section_of(_HEALTH, "the health of the disks", _disks, notes_only=True)
"""The state and SMART health of each disk. Sleeping disks are not woken."""
