"""Tests for the program name that messages use in suggested commands."""

import pytest

from pvefleet.core.program import program_name, with_program_name


@pytest.mark.parametrize(
    ("argv0", "name"),
    [
        ("/usr/local/bin/pvefleet", "pvefleet"),
        (".venv/bin/fab", "fab"),
        ("/usr/bin/inv", "inv"),
        ("/mnt/usb stick/pvefleet.pyz", "python3 '/mnt/usb stick/pvefleet.pyz'"),
        ("/opt/venv/site-packages/pvefleet/__main__.py", "python3 -m pvefleet"),
        ("/usr/local/bin/nightly-report.py", "pvefleet"),
        ("", "pvefleet"),
    ],
)
def test_program_name_is_the_command_that_the_operator_would_type_again(argv0, name):
    assert program_name(argv0) == name


def test_program_name_is_substituted_in_command_lines_but_not_in_prose_or_paths():
    text = "pvefleet reads ~/.config/pvefleet -- run pvefleet -H pve01 cluster.join, or pvefleet\nexplain CODE"
    expected = "pvefleet reads ~/.config/pvefleet -- run fab -H pve01 cluster.join, or fab\nexplain CODE"
    assert with_program_name(text) == expected
