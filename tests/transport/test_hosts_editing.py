"""Tests for editing a hand-written hosts.toml while preserving its comments, order and style."""

from __future__ import annotations

import tomllib
from pathlib import Path

import pytest

from pvefleet.core.errors import Refused
from pvefleet.transport.hosts_editing import CannotEditError, HostsChange, apply_changes
from pvefleet.transport.hosts_file import read_hosts_file

NODE = ("clusters", "prod", "nodes", "pve02")
ADD_NODE = HostsChange(NODE, {"address": "10.0.1.12", "links": ["10.0.2.12"]}, "more of it")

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
DOTTED = """\
[clusters.prod]
nodes.pve01.address = "10.0.1.11"
transport = "openssh"
"""
COMMENTED = TABLES.replace("[groups]", "# racks\n[groups]")
NEW_TABLE = '[clusters.prod.nodes.pve02]\naddress = "10.0.1.12"\nlinks = ["10.0.2.12"]\n# more of it\n'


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
            f"{ONE_LINERS}\n{NEW_TABLE}",
        ),
        (INLINE, f"{INLINE}\n{NEW_TABLE}"),
        (DOTTED, f"{DOTTED}\n{NEW_TABLE}"),
        (DOTTED.rstrip(), f"{DOTTED}\n{NEW_TABLE}"),
        (COMMENTED, COMMENTED.replace("# racks", f"{NEW_TABLE}\n# racks")),
        (
            "",
            '[clusters.prod.nodes.pve02]\naddress = "10.0.1.12"\nlinks = ["10.0.2.12"]\n# more of it\n',
        ),
    ],
)
def test_new_node_is_added_to_hosts_toml_without_changing_other_lines(before: str, after: str) -> None:
    assert apply_changes(before, [ADD_NODE]) == after


def test_new_node_is_added_inside_an_inline_table_in_hosts_toml() -> None:
    before = 'clusters.prod = { nodes = { pve01 = { address = "10.0.1.11" } } }  # all in one\n'

    after = apply_changes(before, [ADD_NODE])

    assert tomllib.loads(after)["clusters"]["prod"]["nodes"] == {
        "pve01": {"address": "10.0.1.11"},
        "pve02": ADD_NODE.value,
    }
    assert after.endswith("}  # all in one\n")


def test_updating_a_table_in_hosts_toml_keeps_its_other_keys() -> None:
    before = '[gateways.bastion]\naddress = "old"\nport = 2222  # forwarded\n'

    after = apply_changes(before, [HostsChange(("gateways", "bastion"), {"address": "new"})])

    assert after == before.replace("old", "new")


@pytest.mark.parametrize(
    ("line", "after"),
    [
        ('links = ["10.9.9.9"]  # two "#"', 'links = ["10.0.2.11"]  # two "#"'),
        ("links = [ # why\n  '10.9.9.9', # b\n]", 'links = [ # why\n  "10.0.2.11", # b\n]'),
        ('address = "x"\n\n# racks\n[groups]', 'address = "x"\nlinks = ["10.0.2.11"]\n\n# racks\n[groups]'),
        ('address = "x"\n# racks\n[groups]', 'address = "x"\nlinks = ["10.0.2.11"]\n# racks\n[groups]'),
        ('address = "x"', 'address = "x"\nlinks = ["10.0.2.11"]'),
        ("", 'links = ["10.0.2.11"]\n'),
    ],
)
def test_setting_a_hosts_toml_value_replaces_or_adds_it_and_keeps_comments(line: str, after: str) -> None:
    keys = ("clusters", "prod", "nodes", "pve01")
    before = f"[clusters.prod.nodes.pve01]\n{line}\n"
    assert (
        apply_changes(before, [HostsChange((*keys, "links"), ["10.0.2.11"])])
        == f"[clusters.prod.nodes.pve01]\n{after}\n"
    )


def test_setting_a_key_in_an_implicit_toml_table_adds_a_table_header() -> None:
    before = "# all\n\n# first\n[clusters.prod.nodes.pve01]\naddress = '10.0.1.11'\n"
    after = "# all\n\n[clusters.prod]\ndefault = true\n\n# first\n[clusters.prod.nodes.pve01]\naddress = '10.0.1.11'\n"
    assert apply_changes(before, [HostsChange(("clusters", "prod", "default"), True)]) == after


def test_hosts_toml_edit_that_would_lose_a_comment_fails_and_shows_the_line() -> None:
    with pytest.raises(CannotEditError, match=r"clusters\.prod\.nodes\.pve01\.links = "):
        apply_changes(
            '[clusters.prod.nodes.pve01.links]\n0 = "10.0.2.11"  # switch A\n',
            [HostsChange(("clusters", "prod", "nodes", "pve01", "links"), ["10.0.2.12"])],
        )


@pytest.mark.parametrize("mark", [b"", b"\xef\xbb\xbf"])
@pytest.mark.parametrize("end", [b"\n", b"\r\n"])
def test_editing_hosts_toml_preserves_bom_line_endings_symlink_and_permissions(
    tmp_path: Path, mark: bytes, end: bytes
) -> None:
    real = tmp_path / "real.toml"
    real.write_bytes(mark + TABLES.encode().replace(b"\n", end))
    real.chmod(0o640)
    link = tmp_path / "hosts.toml"
    link.symlink_to(real.name)

    file = read_hosts_file(link)
    text, inventory = file.with_changes([ADD_NODE])
    file.write(text)

    assert link.is_symlink()
    assert real.stat().st_mode & 0o777 == 0o640
    assert real.read_bytes() == mark + apply_changes(TABLES, [ADD_NODE]).encode().replace(b"\n", end)
    assert [node.name for node in inventory.nodes] == ["pve01", "pve02"]
    assert sorted(path.name for path in tmp_path.iterdir()) == ["hosts.toml", "real.toml"]


def test_hosts_toml_is_not_overwritten_if_it_changed_after_it_was_read(tmp_path: Path) -> None:
    path = tmp_path / "hosts.toml"
    path.write_text(TABLES)
    file = read_hosts_file(path)
    path.write_text(ONE_LINERS)

    with pytest.raises(Refused, match="has not been overwritten"):
        file.write(file.with_changes([ADD_NODE])[0])
    assert path.read_text() == ONE_LINERS


def test_edit_that_would_make_hosts_toml_invalid_is_refused(tmp_path: Path) -> None:
    path = tmp_path / "hosts.toml"
    path.write_text(TABLES)

    with pytest.raises(Refused, match=r"would make .* invalid: .*is already the address of pve01"):
        read_hosts_file(path).with_changes([HostsChange(NODE, {"address": "10.0.1.11"})])
    assert tomllib.loads(path.read_text())
