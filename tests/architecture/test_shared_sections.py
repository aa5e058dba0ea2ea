"""The search behind the import-linter contract on shared sections."""

from __future__ import annotations

import pytest

from tests.architecture import shared_sections
from tests.architecture.shared_sections import SharedSectionsContract, foreign_reads


@pytest.mark.parametrize(
    ("expression", "is_found"),
    [
        ("node[HA]", True),
        ("node.get(HA)", True),
        ("node.has(HA)", True),
        ("HA in node.sections", True),
        ("fleet.facts(HA)", False),
    ],
)
def test_the_search_finds_each_form_of_a_read(expression: str, is_found: bool) -> None:
    assert bool(list(foreign_reads(f"from pvefleet.facts.pve.ha import HA\n{expression}"))) is is_found


def test_the_contract_is_broken_by_a_feature_that_reads_a_shared_section(tmp_path, monkeypatch) -> None:
    (tmp_path / "ha").mkdir()
    (tmp_path / "ha/checks.py").write_text("from pvefleet.facts.pve.ha import HA\nnode[HA]\n")
    monkeypatch.setattr(shared_sections, "FEATURES", tmp_path)

    check = SharedSectionsContract("sections", {}, {}).check(None, verbose=False)

    assert (check.kept, check.metadata["lines"]) == (False, [f"{tmp_path}/ha/checks.py:2"])
