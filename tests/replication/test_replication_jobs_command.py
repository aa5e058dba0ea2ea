"""What is typed and what stands in a file becomes a job's settings, or is refused before any node is asked."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.core.errors import UsageError
from pvefleet.core.inventory import Endpoint, NodeEntry, Policy
from pvefleet.fleet.environment import Environment
from pvefleet.fleet.fleet import Fleet
from pvefleet.guests.replication_jobs import JobSettings
from pvefleet.replication import jobs_command as replication_jobs
from pvefleet.replication.create import CreateJob
from pvefleet.replication.declared_jobs import Declaration
from pvefleet.replication.update import UpdateJob

ENTRIES = tuple(NodeEntry(name, name, "lab", Endpoint("192.0.2.1", 22)) for name in ("pve01", "pve02"))
FLEET = Fleet(Environment({}, False), "lab", ENTRIES, ENTRIES, (), Policy())
TYPED = Path(__file__).resolve().parents[1] / "fixtures" / "typed" / "copies"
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


def test_without_options_a_job_has_proxmox_own_defaults() -> None:
    assert create() == CreateJob(100, "pve02", JobSettings("*/15"))
    assert create(schedule=" 2:00 ", rate="1.5", comment="shop").settings == JobSettings("2:00", 1.5, "shop")


def test_a_target_may_be_typed_as_a_host_name() -> None:
    assert create(target="PVE02.example.net").target == "pve02"


@pytest.mark.parametrize(
    ("options", "why", "hint"),
    [
        ({"guest": "web01"}, "not a VMID", "fab guest.list"),
        ({"target": "pve09"}, "node 'pve09' is not defined in hosts.toml", "known names: pve01, pve02"),
        ({"target": "pve2"}, "node 'pve2' is not defined in hosts.toml", "did you mean pve02?"),
        ({"schedule": "*/60"}, "invalid schedule: expected a weekday", "for every hour write *:00"),
        ({"schedule": "2015-10-21"}, "has no future runs", "explain-schedule"),
        ({"rate": "0"}, "a number of at least 1", ""),
        ({"rate": "nan"}, "a number of at least 1", ""),
        ({"comment": "two\nlines"}, "single line", ""),
    ],
)
def test_what_cannot_be_meant_is_refused_with_what_to_write(options: dict[str, str], why: str, hint: str) -> None:
    with pytest.raises(UsageError, match=why) as refused:
        create(**options)
    assert hint in refused.value.hint


def test_an_update_changes_what_is_named() -> None:
    update = replication_jobs.update

    assert update(FLEET, "100-0", schedule="", rate="none", comment=None) == UpdateJob("100-0", rate=0.0)
    assert update(FLEET, "100-0", schedule="", rate="", comment="") == UpdateJob("100-0", comment="")
    with pytest.raises(UsageError, match="no setting to change was given"):
        update(FLEET, "100-0", schedule="", rate="", comment=None)


def test_a_copy_cannot_be_kept_and_forgotten() -> None:
    with pytest.raises(UsageError, match="cannot be used together"):
        replication_jobs.delete("100-0", keep=True, forget=True)


def test_a_file_of_copies(tmp_path: Path) -> None:
    (tmp_path / "copies.toml").write_text(FILE)

    made = replication_jobs.apply(FLEET, str(tmp_path / "copies.toml"), prune=False)

    assert made.entries == (
        Declaration("@tag-db", ("pve01", "pve02"), JobSettings("*/5", 50.0, "databases"), comments=True),
        Declaration("200-299,-250", ("pve02",), JobSettings("*/15", disabled=True), comments=False),
    )


@pytest.mark.parametrize(
    ("old", "new", "why"),
    [
        ("[[copies]]", "[[copy]]", r"must contain only \[\[copies\]\] tables"),
        ("rate = 50", "speed = 50", "entry 1: unknown key 'speed'"),
        ("rate = 50", "rate = true", "entry 1: rate must be a number"),
        ('guests = "@tag-db"', "", "entry 1: guests is missing"),
        ('guests = "@tag-db"', "guests = true", "entry 1: guests must be a string or a single VMID"),
        ('nodes = ["pve01", "pve02"]', 'nodes = "pve01"', "entry 1: nodes must be a list of node names"),
        ("disabled = true", 'disabled = "yes"', "entry 2: disabled must be true or false"),
        ('"pve02"]\ndis', '"pve22"]\ndis', "entry 2: node 'pve22' is not defined in hosts.toml"),
        ("*/5", "*/65", "entry 1: invalid schedule: expected a weekday"),
        ("@tag-db", "@tags-db", "entry 1: '@tags-db' is not a valid guest group"),
        ("[[copies]]", "[[copies", "copies.toml: line 1: invalid TOML: "),
    ],
)
def test_a_broken_file_is_refused_with_entry_and_key(tmp_path: Path, old: str, new: str, why: str) -> None:
    file = tmp_path / "copies.toml"
    file.write_text(FILE.replace(old, new, 1))

    with pytest.raises(UsageError, match=why):
        replication_jobs.apply(FLEET, str(file), prune=False)


def test_a_file_that_is_not_there(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="no such file"):
        replication_jobs.apply(FLEET, str(tmp_path / "none.toml"), prune=False)


@pytest.mark.parametrize("name", ["one-guest", "emoji-comment", "windows-bom"])
def test_a_file_as_people_type_it_is_taken(name: str) -> None:
    (entry,) = replication_jobs.apply(FLEET, str(TYPED / f"copies-{name}.toml"), prune=False).entries

    assert (entry.guests, entry.nodes) == ("100", ("pve01", "pve02"))
    assert entry.settings.comment == ("👨\u200d🔧 shop" if name == "emoji-comment" else "")


def test_an_empty_file_does_not_ask_for_no_job_at_all(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="is empty"):
        replication_jobs.apply(FLEET, str(TYPED / "copies-empty.toml"), prune=True)

    meant = tmp_path / "copies.toml"
    meant.write_text("copies = []\n")
    assert replication_jobs.apply(FLEET, str(meant), prune=True).entries == ()
