"""Changing a hosts.toml as people write them: comments, order and style stay."""

from __future__ import annotations

import tomllib
from pathlib import Path

import pytest

from pvefleet.core.errors import Refused
from pvefleet.fleet.hosts_editing import CannotEditError, HostsChange, apply_changes
from pvefleet.fleet.hosts_file import read_hosts_file

NODE = ("clusters", "prod", "nodes", "pve02")
NEW = HostsChange(NODE, {"address": "10.0.1.12", "links": ["10.0.2.12"]}, "more of it")

TABLES = """\
# ours
[clusters.prod]   # the big one
default = true

[clusters.prod.nodes.pve01]
address = "10.0.1.11"
# bmc = "later"

[groups]  # of racks
a = ["pve01"]
"""
ONE_LINERS = """\
clusters.prod.nodes.pve01.address = "10.0.1.11" # first
known_hosts = "k"
"""
INLINE = """\
[clusters.prod.nodes]
  pve01 = { address = "10.0.1.11" }
  # the end
"""


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (
            TABLES,
            TABLES.replace(
                "[groups]",
                '[clusters.prod.nodes.pve02]\naddress = "10.0.1.12"\nlinks = ["10.0.2.12"]\n# more of it\n\n[groups]',
            ),
        ),
        (
            ONE_LINERS,
            ONE_LINERS.replace(
                "known",
                'clusters.prod.nodes.pve02.address = "10.0.1.12"\nclusters.prod.nodes.pve02.links = ["10.0.2.12"]\n'
                "# more of it\nknown",
            ),
        ),
        (
            INLINE,
            INLINE.replace(
                "  # the",
                '  pve02 = { address = "10.0.1.12", links = ["10.0.2.12"] }\n# more of it\n  # the',
            ),
        ),
        (
            "",
            '[clusters.prod.nodes.pve02]\naddress = "10.0.1.12"\nlinks = ["10.0.2.12"]\n# more of it\n',
        ),
    ],
)
def test_a_node_is_written_as_the_others_are(before: str, after: str) -> None:
    assert apply_changes(before, [NEW]) == after


def test_a_node_in_a_table_that_is_closed_joins_it() -> None:
    before = 'clusters.prod = { nodes = { pve01 = { address = "10.0.1.11" } } }  # all in one\n'
    assert apply_changes(before, [NEW]) == (
        'clusters.prod = { nodes = { pve01 = { address = "10.0.1.11" }, '
        'pve02 = { address = "10.0.1.12", links = ["10.0.2.12"] } } }  # all in one\n'
    )


@pytest.mark.parametrize(
    ("line", "after"),
    [
        ('links = ["10.9.9.9"]  # two "#"', 'links = ["10.0.2.11"]  # two "#"'),
        ("links = [ # why\n  '10.9.9.9', # b\n]", '# why\n# b\nlinks = ["10.0.2.11"]'),
        ('address = "x"', 'address = "x"\nlinks = ["10.0.2.11"]'),
        ("", 'links = ["10.0.2.11"]\n'),
    ],
)
def test_a_value_takes_the_place_of_the_old_one(line: str, after: str) -> None:
    keys = ("clusters", "prod", "nodes", "pve01")
    before = f"[clusters.prod.nodes.pve01]\n{line}\n"
    assert (
        apply_changes(before, [HostsChange((*keys, "links"), ["10.0.2.11"])])
        == f"[clusters.prod.nodes.pve01]\n{after}\n"
    )


def test_a_table_that_has_only_tables_gets_a_heading_of_its_own() -> None:
    before = "# all\n\n# first\n[clusters.prod.nodes.pve01]\naddress = '10.0.1.11'\n"
    after = "# all\n\n[clusters.prod]\ndefault = true\n\n# first\n[clusters.prod.nodes.pve01]\naddress = '10.0.1.11'\n"
    assert apply_changes(before, [HostsChange(("clusters", "prod", "default"), True)]) == after


def test_what_cannot_be_said_beside_the_rest_is_left_to_the_operator() -> None:
    with pytest.raises(CannotEditError, match=r"clusters\.prod\.nodes\.pve01\.links = "):
        apply_changes(
            '[clusters.prod.nodes.pve01.links]\n0 = "10.0.2.11"\n',
            [HostsChange(("clusters", "prod", "nodes", "pve01", "links"), ["10.0.2.12"])],
        )


@pytest.mark.parametrize("mark", [b"", b"\xef\xbb\xbf"])
@pytest.mark.parametrize("end", [b"\n", b"\r\n"])
def test_marks_line_ends_links_and_rights_of_the_file_stay(tmp_path: Path, mark: bytes, end: bytes) -> None:
    real = tmp_path / "real.toml"
    real.write_bytes(mark + TABLES.encode().replace(b"\n", end))
    real.chmod(0o640)
    link = tmp_path / "hosts.toml"
    link.symlink_to(real.name)

    file = read_hosts_file(link)
    text, inventory = file.with_changes([NEW])
    file.write(text)

    assert link.is_symlink()
    assert real.stat().st_mode & 0o777 == 0o640
    assert real.read_bytes() == mark + apply_changes(TABLES, [NEW]).encode().replace(b"\n", end)
    assert [node.name for node in inventory.nodes] == ["pve01", "pve02"]
    assert sorted(one.name for one in tmp_path.iterdir()) == ["hosts.toml", "real.toml"]


def test_a_file_that_somebody_has_changed_meanwhile_stays_theirs(tmp_path: Path) -> None:
    path = tmp_path / "hosts.toml"
    path.write_text(TABLES)
    file = read_hosts_file(path)
    path.write_text(ONE_LINERS)

    with pytest.raises(Refused, match="has not been overwritten"):
        file.write(file.with_changes([NEW])[0])
    assert path.read_text() == ONE_LINERS


def test_what_would_be_no_hosts_toml_is_refused(tmp_path: Path) -> None:
    path = tmp_path / "hosts.toml"
    path.write_text(TABLES)

    with pytest.raises(Refused, match=r"would make .* invalid: .*is already the address of pve01"):
        read_hosts_file(path).with_changes([HostsChange(NODE, {"address": "10.0.1.11"})])
    assert tomllib.loads(path.read_text())
