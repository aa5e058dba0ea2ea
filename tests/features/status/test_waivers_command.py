"""Tests for loading the waivers file, and for the errors that name the file and the invalid entry or key."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.core.errors import UsageError
from pvefleet.features.status.check_report import Waiver
from pvefleet.features.status.waivers_command import load_waivers

GOOD = """\
[[waiver]]
code = "ARC-W-0001"
subject = "lab"
owner = "ops"
reason = "two nodes are what we have"
expires = 2027-06-30
"""


def test_load_waivers_parses_a_complete_entry(tmp_path: Path) -> None:
    path = tmp_path / "waivers.toml"
    path.write_text(GOOD)

    assert load_waivers(path, required=True) == (
        Waiver("ARC-W-0001", "lab", "ops", "two nodes are what we have", "2027-06-30"),
    )


def test_a_missing_waivers_file_is_an_error_only_if_it_was_named_explicitly(tmp_path: Path) -> None:
    assert load_waivers(tmp_path / "waivers.toml", required=False) == ()
    with pytest.raises(UsageError):
        load_waivers(tmp_path / "waivers.toml", required=True)


@pytest.mark.parametrize(
    ("old", "new", "expected_text"),
    [
        ('owner = "ops"\n', "", "owner"),
        ('reason = "two nodes are what we have"\n', 'reason = ""\n', "reason"),
        ("expires = 2027-06-30\n", "", "expires"),
        ("2027-06-30", '"soon"', "expires"),
        ("2027-06-30", "2027-06-30T10:00:00", "expires"),
        ("ARC-W-0001", "ARC-W-9999", "ARC-W-9999"),
        ("owner", "onwer", "onwer"),
        ('subject = "lab"', "subject = true", "subject"),
        ("[[waiver]]", "[[waivers]]", "waivers"),
        ("[[waiver]]", "[waiver]", "waiver"),
        (GOOD, "waiver = [1]", "line 1: waiver (entry 1): must be a table"),
        ("[[waiver]]", "[[waiver", "waivers.toml"),
    ],
)
def test_load_waivers_rejects_an_invalid_entry_and_names_the_file_and_the_problem(
    tmp_path: Path, old: str, new: str, expected_text: str
) -> None:
    path = tmp_path / "waivers.toml"
    path.write_text(GOOD.replace(old, new))

    with pytest.raises(UsageError) as caught:
        load_waivers(path, required=True)
    assert expected_text in caught.value.message
    assert str(path) in caught.value.message
