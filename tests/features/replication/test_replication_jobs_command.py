"""Tests that options and declaration files become job settings, or are rejected before any node is contacted."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from pvefleet.cli.fleet import Fleet
from pvefleet.core.errors import UsageError
from pvefleet.core.inventory import Endpoint, NodeEntry, Policy
from pvefleet.features.guests.replicas.jobs import JobSettings
from pvefleet.features.replication import jobs_command as replication_jobs
from pvefleet.features.replication.create import CreateJob
from pvefleet.features.replication.declared_jobs import Declaration
from pvefleet.features.replication.update import UpdateJob
from pvefleet.transport.environment import Environment

ENTRIES = tuple(NodeEntry(name, name, "lab", Endpoint("192.0.2.1", 22)) for name in ("pve01", "pve02"))
FLEET = Fleet(Environment({}, False), "lab", ENTRIES, ENTRIES, (), Policy())
TYPED = Path(__file__).resolve().parents[2] / "fixtures" / "typed" / "copies"
FILE = """\
[[copies]]
guests = "@tag-db"
nodes = ["pve01", "pve02"]
schedule = "*/5"
rate = 50
comment = "databases"

[[copies]]
guests = "200-299,-250"
nodes = ["pve02"]
disabled = true
"""


def create(guest: str = "100", target: str = "pve02", **options: str) -> CreateJob:
    return replication_jobs.create(FLEET, guest, target, **{"schedule": "", "rate": "", "comment": ""} | options)


def test_replication_create_uses_the_proxmox_defaults_unless_options_are_given() -> None:
    assert create() == CreateJob(100, "pve02", JobSettings("*/15"))
    assert create(schedule=" 2:00 ", rate="1.5", comment="shop").settings == JobSettings("2:00", 1.5, "shop")


def test_replication_create_accepts_a_fully_qualified_host_name_as_target() -> None:
    assert create(target="PVE02.example.net").target == "pve02"


@pytest.mark.parametrize(
    ("options", "why", "hint"),
    [
        ({"guest": "web01"}, "not a VMID", "fab guest.list"),
        ({"target": "pve09"}, "node 'pve09' is not defined in hosts.toml", "known names: pve01, pve02"),
        ({"target": "pve2"}, "node 'pve2' is not defined in hosts.toml", "did you mean pve02?"),
        ({"schedule": "*/60"}, "invalid schedule: expected a weekday", "for every hour write *:00"),
        ({"schedule": "2019-03-12"}, "has no future runs", "explain-schedule"),
        ({"rate": "0"}, "a number of at least 1", ""),
        ({"rate": "nan"}, "a number of at least 1", ""),
        ({"comment": "two\nlines"}, "single line", ""),
    ],
)
def test_replication_create_rejects_invalid_arguments_with_a_reason_and_a_hint(
    options: dict[str, str], why: str, hint: str
) -> None:
    with pytest.raises(UsageError, match=why) as refused:
        create(**options)
    assert hint in refused.value.hint


def test_replication_update_parses_the_given_settings_and_requires_at_least_one() -> None:
    update = replication_jobs.update

    assert update(FLEET, "100-0", schedule="", rate="none", comment=None) == UpdateJob("100-0", rate=0.0)
    assert update(FLEET, "100-0", schedule="", rate="", comment="") == UpdateJob("100-0", comment="")
    with pytest.raises(UsageError, match="no setting to change was given"):
        update(FLEET, "100-0", schedule="", rate="", comment=None)


def test_replication_delete_rejects_keep_together_with_forget() -> None:
    with pytest.raises(UsageError, match="cannot be used together"):
        replication_jobs.delete("100-0", keep=True, forget=True)


def test_replication_apply_parses_a_toml_file_into_declarations(tmp_path: Path) -> None:
    (tmp_path / "copies.toml").write_text(FILE)

    procedure = replication_jobs.apply(FLEET, str(tmp_path / "copies.toml"), prune=False)

    assert procedure.entries == (
        Declaration("@tag-db", ("pve01", "pve02"), JobSettings("*/5", 50.0, "databases"), comments=True),
        Declaration("200-299,-250", ("pve02",), JobSettings("*/15", disabled=True), comments=False),
    )


@pytest.mark.parametrize(
    ("old", "new", "why"),
    [
        ("[[copies]]", "[[copy]]", "line 1: copy: unknown key"),
        ("rate = 50", "speed = 50", "line 5: copies.speed (entry 1): unknown key"),
        ("rate = 50", "rate = true", "copies.rate (entry 1): must be a number"),
        ('guests = "@tag-db"', "", "line 1: copies.guests (entry 1): required key is missing"),
        ('guests = "@tag-db"', 'guests = ""', "copies.guests (entry 1): must not be empty"),
        ('guests = "@tag-db"', "guests = true", "copies.guests (entry 1): must be a quoted string or an integer"),
        ('nodes = ["pve01", "pve02"]', 'nodes = "pve01"', "copies.nodes (entry 1): must be a list"),
        ("disabled = true", 'disabled = "no"', "line 11: copies.disabled (entry 2): must be true or false"),
        ('"pve02"]\ndis', '"pve22"]\ndis', "line 10: copies.nodes (entry 2): node 'pve22' is not defined in hosts"),
        ("*/5", "*/65", "copies.schedule (entry 1): invalid schedule: expected a weekday"),
        ("@tag-db", "@tags-db", "copies.guests (entry 1): '@tags-db' is not a valid guest group"),
        ("[[copies]]", "[[copies", "copies.toml: line 1: invalid TOML: "),
    ],
)
def test_replication_apply_rejects_an_invalid_file_and_names_the_entry_and_key(
    tmp_path: Path, old: str, new: str, why: str
) -> None:
    file = tmp_path / "copies.toml"
    file.write_text(FILE.replace(old, new, 1))

    with pytest.raises(UsageError, match=re.escape(why)):
        replication_jobs.apply(FLEET, str(file), prune=False)


def test_replication_apply_raises_a_usage_error_for_a_missing_file(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="no such file"):
        replication_jobs.apply(FLEET, str(tmp_path / "none.toml"), prune=False)


@pytest.mark.parametrize("name", ["one-guest", "emoji-comment", "windows-bom"])
def test_replication_apply_accepts_files_with_a_single_vmid_an_emoji_or_a_bom(name: str) -> None:
    (entry,) = replication_jobs.apply(FLEET, str(TYPED / f"copies-{name}.toml"), prune=False).entries

    assert (entry.guests, entry.nodes) == ("100", ("pve01", "pve02"))
    assert entry.settings.comment == ("👨\u200d🔧 shop" if name == "emoji-comment" else "")


def test_replication_apply_rejects_an_empty_file_but_accepts_an_explicit_empty_list(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="is empty"):
        replication_jobs.apply(FLEET, str(TYPED / "copies-empty.toml"), prune=True)

    explicitly_empty = tmp_path / "copies.toml"
    explicitly_empty.write_text("copies = []\n")
    assert replication_jobs.apply(FLEET, str(explicitly_empty), prune=True).entries == ()
