"""A plan names the hardware settings that it did not check, and needs no acceptance for them."""

from __future__ import annotations

import pytest

from pvefleet.engine.first_polls import first_poll
from pvefleet.features.guests.placement.host_tuning import host_tuning_findings
from tests.support.drain_stage import make_drain_world


@pytest.mark.parametrize(
    ("line", "shown"),
    [
        ("cpu: custom-avx,hidden=1", "cpu: custom-avx"),
        ("cpu: hidden=1,cputype=custom-avx", "cpu: custom-avx"),
        ("affinity: 32-35", "affinity: 32-35"),
        ("hugepages: 1024", "hugepages: 1024"),
    ],
)
def test_unchecked_hardware_setting_is_a_note_for_the_target_node(line: str, shown: str) -> None:
    world = make_drain_world()
    world.vm(105, "pve02", f"{line}\n")

    (note,) = host_tuning_findings(world.facts(*first_poll("node.drain")), {100: "pve01", 105: "pve03"})

    assert (note.subject, note.evidence, note.acceptable) == ("pve03", (f"VM 105 has {shown}",), False)
