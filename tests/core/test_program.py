"""The program's name in messages."""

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
def test_the_program_name_is_what_the_operator_would_type_again(argv0, name):
    assert program_name(argv0) == name


def test_only_command_lines_get_the_program_name():
    text = "pvefleet reads ~/.config/pvefleet -- run pvefleet -H pve01 cluster.join, or pvefleet\nexplain CODE"
    expected = "pvefleet reads ~/.config/pvefleet -- run fab -H pve01 cluster.join, or fab\nexplain CODE"
    assert with_program_name(text) == expected
