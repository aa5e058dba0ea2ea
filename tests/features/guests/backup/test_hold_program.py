"""Holding and releasing guests edits only their own settings, and survives an interruption at any write."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import asdict
from pathlib import Path

import pytest

from pvefleet.facts.guests.held import read_record
from pvefleet.features.guests.backup import hold_program
from pvefleet.features.guests.backup.hold import HeldFor
from pvefleet.features.guests.backup.hold_program import RECORD, Mounted
from pvefleet.model.ha.state import SAVED_STATES_FILE

FILES = {
    "nodes/pve01/qemu-server/100.conf": "#caf\xe9\nname: db\nonboot: 1\n\n[before]\nonboot: 1\n",
    "nodes/pve01/lxc/101.conf": "hostname: dns\n\n[before]\nonboot: 1\n",
    "nodes/pve02/qemu-server/1000.conf": "onboot: 1\n",
    "ha/resources.cfg": "vm: 100\n\tstate started\n\nct: 101\n\tstate stopped\n\nvm: 1000\n\tstate started\n",
    "replication.cfg": "local: 100-0\n\ttarget pve02\n\nlocal: 100-1\n\tdisable\n\ttarget pve03\n\n"
    "local: 1000-0\n\ttarget pve01\n",
    "user.cfg": "pool:prod::100,101::\n",
    "jobs.cfg": "vzdump: everything\n\tall 1\n\texclude 101\n\n"
    "vzdump: listed\n\tenabled 1\n\tvmid 100,1000\n\n"
    "vzdump: only\n\tenabled 1\n\tvmid 100\n\n"
    "vzdump: pooled\n\tenabled 1\n\tpool prod\n\n"
    "vzdump: off\n\tenabled 0\n\tpool prod\n",
    "vzdump.cron": "0 1 * * 6 root vzdump 100 --quiet 1\n0 2 * * 6 root vzdump 1000 --bwlimit 100\n",
}
STAND_IN = (
    "vzdump: pvefleet-hold-1e7eda56\n\tcomment replaces pooled while pvefleet holds guests of its pool\n"
    "\tvmid 101\n\tenabled 1\n\n"
)


@pytest.fixture
def root(tmp_path: Path) -> Path:
    for name, text in FILES.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text, encoding="latin-1")
    return tmp_path


def contents(root: Path) -> dict[str, str]:
    return {str(file.relative_to(root)): file.read_text("latin-1") for file in root.rglob("*") if file.is_file()}


def settings(files: dict[str, str]) -> dict[str, list[list[str]]]:
    """Return the files without the order of the lines within each section."""
    return {name: [sorted(part.split("\n")) for part in text.split("\n\n")] for name, text in files.items()}


def test_a_hold_disables_only_the_settings_of_its_guest(root: Path) -> None:
    hold_program.main(str(root), "hold", "node.restore", "100")
    files = contents(root)
    held = read_record(files.pop(RECORD))[100]
    assert (held.ha_state, held.onboot, held.replication_jobs, held.complete) == ("started", True, ("100-0",), True)
    assert files == FILES | {
        "nodes/pve01/qemu-server/100.conf": "#caf\xe9\nname: db\nonboot: 0\n\n[before]\nonboot: 1\n",
        "ha/resources.cfg": FILES["ha/resources.cfg"].replace("started", "ignored", 1),
        "replication.cfg": FILES["replication.cfg"].replace(" 100-0\n", " 100-0\n\tdisable 1\n"),
        "jobs.cfg": "vzdump: everything\n\tall 1\n\texclude 100,101\n\n"
        "vzdump: listed\n\tenabled 1\n\tvmid 1000\n\n"
        "vzdump: only\n\tenabled 0\n\n"
        f"{STAND_IN}vzdump: pooled\n\tenabled 0\n\tpool prod\n\n"
        "vzdump: off\n\tenabled 0\n\tpool prod\n",
        "vzdump.cron": FILES["vzdump.cron"].replace("vzdump", "#vzdump", 1),
    }
    assert not list((root / "priv/lock").iterdir())


def test_a_pool_backup_job_stays_disabled_until_its_last_held_guest_is_released(root: Path) -> None:
    files = Mounted(root)
    hold_program.hold(files, [100], "node.restore", 1)
    hold_program.hold(files, [101], "node.restore", 1)
    hold_program.release(files, [100])
    assert "pooled\n\tenabled 0" in files.read("jobs.cfg")
    hold_program.release(files, [101])
    assert settings(contents(root)) == settings(FILES)


def test_the_other_guests_of_a_pool_are_backed_up_while_its_job_is_disabled(root: Path) -> None:
    files = Mounted(root)
    hold_program.hold(files, [100, 101], "node.restore", 1)
    assert "pvefleet-hold" not in files.read("jobs.cfg")

    hold_program.release(files, [101])
    assert STAND_IN in files.read("jobs.cfg")

    hold_program.hold(files, [101], "node.restore", 1)
    assert "pvefleet-hold" not in files.read("jobs.cfg")


@pytest.mark.parametrize(
    ("job", "stand_in"),
    [
        ("100 101 1000 --bwlimit 100", "101 1000 --bwlimit 100"),
        ("--quiet 1 --pool prod --storage nas", "101 --quiet 1 --storage nas"),
        ("--all 1 --exclude-path /tmp >/dev/null", "--exclude 100 --all 1 --exclude-path /tmp >/dev/null"),
        ("--exclude 1000 --all 1", "--exclude 100,1000 --all 1"),
    ],
)
def test_the_other_guests_of_a_cron_job_are_backed_up_until_the_release(root: Path, job: str, stand_in: str) -> None:
    files, line = Mounted(root), "30 1 * * 6           root {}\n"
    (root / "vzdump.cron").write_text(before := line.format(f"vzdump {job}"))

    for _ in range(2):
        hold_program.hold(files, [100], "node.restore", 1)
    disabled, mark, copy = files.read("vzdump.cron").splitlines(keepends=True)
    hold_program.release(files, [100])

    assert (disabled, copy) == (line.format(f"#vzdump {job}"), line.format(f"vzdump {stand_in}"))
    assert mark.startswith("# pvefleet-hold")
    assert files.read("vzdump.cron") == before


def test_the_copy_of_a_cron_job_omits_each_guest_only_while_it_is_held(root: Path) -> None:
    files = Mounted(root)
    (root / "vzdump.cron").write_text("0 1 * * 6 root vzdump 100 101 1000\n")

    hold_program.hold(files, [100], "node.restore", 1)
    hold_program.hold(files, [101], "node.restore", 1)
    assert files.read("vzdump.cron").endswith(" root vzdump 1000\n")

    hold_program.release(files, [100])
    assert files.read("vzdump.cron").endswith(" root vzdump 100 1000\n")
    assert files.read("vzdump.cron").count("root vzdump") == 1


def test_discarding_a_hold_restores_only_the_backup_jobs(root: Path) -> None:
    hold_program.main(str(root), "hold", "node.restore", "100")
    expected = contents(root) | {name: FILES[name] for name in ("jobs.cfg", "vzdump.cron")}
    del expected[RECORD]

    hold_program.main(str(root), "discard", "", "100")

    assert settings(contents(root)) == settings(expected)


def test_discarding_the_hold_of_a_deleted_guest_does_not_list_its_vmid_in_a_job(root: Path) -> None:
    hold_program.main(str(root), "hold", "node.restore", "100")
    (root / "nodes/pve01/qemu-server/100.conf").unlink()

    hold_program.main(str(root), "discard", "100", "100")

    jobs = FILES["jobs.cfg"].replace("100,1000", "1000").replace("enabled 1\n\tvmid 100\n", "enabled 0\n")
    assert (contents(root)["jobs.cfg"], RECORD in contents(root)) == (jobs, False)


@pytest.mark.parametrize("holds_again", [False, True])
def test_a_new_guest_does_not_inherit_the_settings_of_a_held_guest_with_its_vmid(root: Path, holds_again: bool) -> None:
    files, config = Mounted(root), root / "nodes/pve01/qemu-server/100.conf"
    config.write_text("onboot: 1\nsmbios1: uuid=1111\n")
    hold_program.hold(files, [100], "node.restore", 1)
    config.write_text("smbios1: uuid=2222\n")

    if holds_again:
        hold_program.hold(files, [100], "node.restore", 2)
    hold_program.release(files, [100])

    assert (config.read_text(), files.read(RECORD)) == ("smbios1: uuid=2222\n", "")
    assert files.read("ha/resources.cfg").startswith("vm: 100\n\tstate ignored\n")


def test_releasing_a_hold_keeps_an_ha_state_that_the_operator_has_set(root: Path) -> None:
    files = Mounted(root)
    hold_program.hold(files, [100], "node.restore", 1)
    files.edit("ha/resources.cfg", lambda text: text.replace("ignored", "disabled"))
    hold_program.release(files, [100])
    assert files.read("ha/resources.cfg").startswith("vm: 100\n\tstate disabled\n")


def test_a_hold_takes_over_the_ha_state_that_a_shutdown_has_saved(root: Path) -> None:
    files, saved = Mounted(root), root / "ha" / SAVED_STATES_FILE
    files.edit("ha/resources.cfg", lambda text: text.replace("started", "ignored"))
    saved.write_text("vm:100 started\nvm:1000 started\n")

    hold_program.hold(files, [100], "guest.shutdown", 1)

    assert saved.read_text() == "vm:100 ignored\nvm:1000 started\n"
    assert read_record(files.read(RECORD))[100].ha_state == "started"


def test_a_partial_release_keeps_the_hold_on_ha_and_on_a_replication_job(root: Path) -> None:
    files = Mounted(root)
    hold_program.hold(files, [100], "guest.restore", 1)
    hold_program.release(files, [100], ["ha", "100-0"])
    held = read_record(files.read(RECORD))[100]
    assert (held.ha_state, held.onboot, held.replication_jobs, held.backup_jobs) == ("started", False, ("100-0",), ())
    assert "ignored" in files.read("ha/resources.cfg")
    hold_program.release(files, [100])
    assert settings(contents(root)) == settings(FILES)


class Interrupted(Mounted):
    def __init__(self, root: Path, edits: int) -> None:
        super().__init__(root)
        self.edits = edits

    def edit(self, path: str, change: Callable[[str], str]) -> None:
        self.edits -= 1
        if self.edits == -1:
            raise InterruptedError
        super().edit(path, change)


@pytest.mark.parametrize("edits", range(19))
def test_an_interrupted_hold_or_release_can_be_repeated(root: Path, edits: int) -> None:
    files = Interrupted(root, edits)
    for operation in (
        lambda: hold_program.hold(files, [100, 101], "node.restore", 1),
        lambda: hold_program.release(files, [100, 101]),
    ):
        try:
            operation()
        except InterruptedError:
            operation()
    assert files.edits < 0
    assert settings(contents(root)) == settings(FILES)


def hold_for_site(root: Path, vmid: int, *, taken: int = 0, onboot: bool = False) -> None:
    hold_program.hold(Mounted(root), [vmid], "guest.restore", 500, asdict(HeldFor("prod", taken, onboot)))


@pytest.mark.parametrize(("taken", "expected"), [(0, ("prod", 500, False)), (400, ("prod", 400, True))])
def test_a_hold_for_a_site_records_the_site_and_the_time_of_the_guest_data(
    root: Path, taken: int, expected: tuple[object, ...]
) -> None:
    hold_for_site(root, 100, taken=taken)
    hold_program.main(str(root), "hold", "guest.restore", "100")

    held = read_record(contents(root)[RECORD])[100]

    assert (held.site, held.data_time, held.from_backup) == expected


def test_releasing_a_hold_sets_onboot_for_a_guest_that_was_restored_without_onboot(root: Path) -> None:
    hold_for_site(root, 102, taken=400, onboot=True)
    (config := root / "nodes/pve01/lxc/102.conf").write_text("hostname: web\nonboot: 0\n")

    hold_program.main(str(root), "release", "", "102")

    assert (config.read_text(), RECORD in contents(root)) == ("hostname: web\nonboot: 1\n", False)


def test_a_partial_release_ends_the_hold_for_the_site(root: Path) -> None:
    hold_for_site(root, 100)

    hold_program.main(str(root), "release", "100-0", "100")

    assert read_record(contents(root)[RECORD])[100].site == ""
