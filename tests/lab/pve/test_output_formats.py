"""The lab's emulated programs give pvefleet's sources the formats of the real programs."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from lab.client import Lab
from lab.launch import free_block
from pvefleet.facts.pve.pmxcfs import PROBE
from pvefleet.facts.section import all_sections
from pvefleet.facts.sources import compose_script, decode_answers, extend_timeouts
from pvefleet.features.diagnosis.reboot_cause.sources import BOOTS, MEMBERSHIPS
from tests.lab.pve.conftest import FIRST_BLOCK
from tests.outputs.formats import formats_of, real_formats
from tests.support.local_sources import NONCE

pytestmark = pytest.mark.lab

SOURCES_OF_EMULATIONS = {
    *("unit-states", "ntp", "memberships", "corosync-log", "boots", "membership-log", "upgrade", "pveversion"),
    *("zfs-datasets", "zfs-snapshots", "zfs-references", "snapshot-sizes", "local-volumes"),
    "room-storages",
}
"""These sources run emulated programs, and have something to report on the sample cluster."""


@pytest.fixture
def sample_lab(tmp_path: Path) -> Iterator[Lab]:
    lab = Lab.up(tmp_path / "lab", block=free_block(FIRST_BLOCK), tied=True)
    yield lab
    lab.down()


def test_emulated_programs_print_only_formats_of_the_real_programs(sample_lab: Lab, tmp_path: Path) -> None:
    real = real_formats(tmp_path)
    declared = [source for section in all_sections().values() if not section.is_variant for source in section.sources]
    by_name = {source.name: source for source in (*declared, BOOTS, MEMBERSHIPS)}
    sources = [by_name[name] for name in SOURCES_OF_EMULATIONS]
    script = compose_script(*extend_timeouts(sources, PROBE, slowdown=10, max_seconds=120), slowdown=10)

    _, output, _ = sample_lab.exec("pve01", ["sh", "-s", "--", NONCE], stdin=script.encode(), timeout=150)

    answers = decode_answers(output, NONCE).by_name
    emulated = {source.name: formats_of(answers[source.name].stdout.decode()) for source in sources}
    assert [name for name in emulated if not emulated[name]] == []
    assert {name: invented for name in emulated if (invented := emulated[name] - real[name])} == {}
