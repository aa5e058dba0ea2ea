"""The in-memory cluster answers in the formats of the real programs."""

from __future__ import annotations

import pytest

from pvefleet.facts.section import all_sections
from tests.installations.profiles import LINKED_CLONE, PROFILES, Installation
from tests.outputs.formats import formats_of, real_formats

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def real(tmp_path_factory: pytest.TempPathFactory) -> dict[str, set[str]]:
    return real_formats(tmp_path_factory.mktemp("replays"))


@pytest.mark.parametrize("profile", PROFILES)
def test_in_memory_answers_have_only_formats_of_the_real_programs(real: dict[str, set[str]], profile: str) -> None:
    world = Installation(PROFILES[profile])
    world.add_snapshot(LINKED_CLONE, "one")
    sources = real.keys() & {source.name for section in all_sections().values() for source in section.sources}

    emulated = {source: formats_of(world.answer("pve01", source)[1]) for source in sources}

    assert {source: invented for source in sources if (invented := emulated[source] - real[source])} == {}
    assert emulated["room-machinery"]


@pytest.mark.parametrize(
    ("emulated", "real"),
    [
        ("  vm-100-disk-0\n", "  vm-100-disk-0    \n"),
        ("rpool 4096\n", "rpool\t4096\n"),
        ('{"report": [{"lv": [{"name": "data"}]}]}', '{"report": [{"lv": [{"lv_name": "data"}]}]}'),
        ('rbd\t[{"protected": true}]', 'rbd\t[{"protected": "true"}]'),
    ],
)
def test_padding_separators_json_keys_and_json_types_are_part_of_a_format(emulated: str, real: str) -> None:
    assert formats_of(emulated) - formats_of(real)
