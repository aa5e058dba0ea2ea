"""An anonymized poll gives the same findings. If a test here fails, vocabulary.txt usually lacks a word."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any

import pytest

from pvefleet.facts.cluster import RawFacts
from pvefleet.facts.replay.recording import RecordedOptions
from pvefleet.features.anonymize import pseudonyms
from pvefleet.features.anonymize.outputs import SourceMasker
from pvefleet.features.anonymize.poll import anonymize_poll
from pvefleet.features.anonymize.pseudonyms import Pseudonyms
from pvefleet.features.status.check import check_report, checked_sections
from pvefleet.model.cluster import reconcile
from tests.core.findings.cases import changes
from tests.core.findings.cases.case import Case
from tests.core.findings.cases.common import reboot_findings
from tests.core.findings.cases.table import CASES
from tests.parsers.cases import valid_cases
from tests.support.in_memory.world import World

CAPTURES = [case for case in valid_cases() if case.path.parent.name != "made"]
REPORT_CASES = [case for case in CASES if case not in changes.CASES and case.report is not reboot_findings]


def anonymized(raw_facts: RawFacts) -> RawFacts:
    return anonymize_poll(raw_facts, RecordedOptions(), Pseudonyms(b"key")).raw_facts


def check_codes(raw_facts: RawFacts) -> list[str]:
    return sorted(finding.code for finding in check_report(reconcile(raw_facts)).findings)


@pytest.mark.slow
@pytest.mark.parametrize("case", REPORT_CASES, ids=lambda case: case.code)
def test_a_fault_gives_the_same_finding_codes_with_pseudonyms(case: Case, monkeypatch: pytest.MonkeyPatch) -> None:
    world = case.build()
    case.fault(world)
    raw_facts = world.poll(*checked_sections())
    codes = check_codes(raw_facts)

    assert check_codes(anonymized(raw_facts)) == codes
    if case.code not in codes:
        # The case's own report may take a node's name as an argument, so the nodes keep their names.
        words, poll = pseudonyms.vocabulary() | {"pve#"}, World.poll
        monkeypatch.setattr(pseudonyms, "vocabulary", lambda: words)
        monkeypatch.setattr(World, "poll", lambda *args, **options: anonymized(poll(*args, **options)))
        assert case.code in {finding.code for finding in case.report(world)}


def without_text(value: Any) -> object:
    """Return the structure, numbers and flags of a parsed record."""
    if isinstance(value, Mapping):
        return without_text(list(value.values()))
    if isinstance(value, tuple | list):
        return sorted(map(without_text, value), key=repr)
    return bool(value) if isinstance(value, str) else value


@pytest.mark.parametrize("parser", sorted({case.parser for case in CAPTURES}))
def test_captured_output_parses_to_the_same_structure_with_pseudonyms(parser: str) -> None:
    masker = SourceMasker(Pseudonyms(b"key"), (), datetime(2026, 1, 1, tzinfo=UTC))
    for case in (case for case in CAPTURES if case.parser == parser):
        masked, _ = masker.mask("quorum", case.text.encode(), b"")

        assert without_text(case.module.parse(masked.decode())) == without_text(case.module.parse(case.text)), str(case)


@pytest.mark.parametrize(
    "text",
    [
        "local:backup/vzdump-qemu-150-2026_12_30-23_32_31.vma.zst",
        "pbs:backup/vm/150/2026-12-30T23:32:31Z",
        "rpool/data/vm-101-disk-0@__replicate_101-0_1798673540__",
        '{"duration": 5.1e-05, "ratio": 0.00123456789012345678}',
        "corosync 3.1.9-pve2, kernel 6.14.8-2-pve",
        "enp65s0f1np1.100 netmask 255.255.255.0 0.0.0.0/0 127.0.1.1 ::1",
    ],
)
def test_times_versions_and_device_names_are_kept(text: str) -> None:
    assert Pseudonyms(b"key").mask(text) == text
