"""The program that replaces config.db: what it installs and keeps, and what a kill at any write leaves behind."""

from __future__ import annotations

import errno
import fcntl
import json
import signal
import sqlite3
import subprocess
from contextlib import closing, suppress
from itertools import count
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from lab.database_faults import FAULTS, damage
from lab.pve.pmxcfs.load_check import CannotLoad
from pvefleet.features.recovery.database import files_program, swap_program
from pvefleet.features.recovery.database.swap_program import SwapOrder, Unchanged
from pvefleet.features.recovery.sources.database_check_program import (
    HOST_COROSYNC_CONF,
    check_node,
    read_backup,
    read_files,
)
from tests.support.database_stage import (
    CONF,
    FILES,
    NODE,
    REPAIR_ID,
    WRITTEN_AT,
    Host,
    files_in,
    load_database,
    plain_files,
    write_database,
)
from tests.support.durability import record_syncs
from tests.support.in_memory.process import Killed
from tests.support.waiting import HANG_TIMEOUT_SECONDS

LOSSY = ("bad-page", "truncated", "directory-loop", "duplicate-vmid", "empty")
HA_UNITS = {"pve-ha-lrm", "pve-ha-crm"}


def order_for(host: Host, method: str = "copy", backup: Path | None = None) -> SwapOrder:
    kinds = tuple(defect.kind for defect in check_node(host.root, read_files(host.database)).defects)
    version = read_backup(backup)[0].version if backup else 0
    return SwapOrder(REPAIR_ID, method, NODE, kinds, str(backup or ""), version)


def execute(host: Host, statements: str) -> None:
    with closing(sqlite3.connect(host.database)) as connection:
        connection.executescript(statements)


@pytest.mark.parametrize("fault", [fault for fault in FAULTS if fault != "empty"])
def test_repaired_database_loads_and_never_has_a_higher_version(fault: str, tmp_path: Path) -> None:
    host = Host.install(tmp_path)
    # Some faults are a write of their own, and one lowers the version.
    highest = load_database(host.database).version + 1
    damage(fault, host.database)
    damaged = host.database.read_bytes()
    with suppress(sqlite3.Error, TypeError), closing(sqlite3.connect(host.database)) as connection:
        (highest,) = connection.execute("SELECT version FROM tree WHERE inode = 0").fetchone()

    host.execute_order(order_for(host))

    memdb, files = load_database(host.database), files_in(host.database)
    assert max(entry.inode for entry in memdb.entries()) <= memdb.version <= highest
    assert memdb.root.mtime < WRITTEN_AT
    assert files == plain_files(FILES) or fault in LOSSY
    assert set(files.values()) <= set(FILES.values())
    assert (host.work / "original/config.db").read_bytes() == damaged
    assert host.active == HA_UNITS | {"pve-cluster"}


def test_database_repair_keeps_the_later_duplicate_and_moves_the_other_to_lost_and_found(tmp_path: Path) -> None:
    host = Host.install(tmp_path, "duplicate-file")
    execute(host, "UPDATE tree SET data = x'4e' WHERE inode = (SELECT max(inode) FROM tree)")

    host.execute_order(order_for(host))

    (loser,) = (host.work / "lost+found").iterdir()
    assert files_in(host.database)["storage.cfg"] == b"N"
    assert (loser.name.partition("-")[2], loser.read_bytes()) == ("storage.cfg", FILES["storage.cfg"])


def test_database_repair_moves_guests_without_an_owner_node_to_lost_and_found(tmp_path: Path) -> None:
    host = Host.install(tmp_path, "missing-directory")
    execute(host, "DELETE FROM tree WHERE inode = (SELECT parent FROM tree WHERE name = '101.conf')")

    host.execute_order(order_for(host))

    kept = {path.read_bytes() for path in (host.work / "lost+found").iterdir()}
    assert len(kept) == 20
    assert kept | set(files_in(host.database).values()) == set(plain_files(FILES).values())


@pytest.mark.parametrize("fault", ["bad-page", "empty"])
def test_database_repair_recovers_lost_files_from_the_memory_of_a_running_pmxcfs(fault: str, tmp_path: Path) -> None:
    host = Host.install(tmp_path)
    host.start_pmxcfs()
    host.watchdog.mkdir()
    damage(fault, host.database)

    host.execute_order(order_for(host))

    assert files_in(host.database) == plain_files(FILES)
    assert host.active == HA_UNITS | {"pve-cluster"}


def test_database_repair_killed_after_stopping_pmxcfs_still_recovers_the_files_saved_from_its_memory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    host = Host.install(tmp_path)
    host.start_pmxcfs()
    damage("bad-page", host.database)
    order = order_for(host)

    def die(*_arguments: object) -> None:
        raise Killed

    with monkeypatch.context() as patch:
        patch.setattr(swap_program, "extract_files", die)
        with pytest.raises(Killed):
            host.execute_order(order)
    host.execute_order(order)

    assert files_in(host.database) == plain_files(FILES)


def test_resumed_repair_prefers_the_saved_pmxcfs_memory_to_a_blank_database(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    host = Host.install(tmp_path)
    host.start_pmxcfs()
    damage("empty", host.database)
    order = order_for(host)._replace(needs_memory=True)

    def die(*_arguments: object) -> None:
        raise Killed

    with monkeypatch.context() as patch:
        patch.setattr(swap_program, "extract_files", die)
        with pytest.raises(Killed):
            host.execute_order(order)
    host.database.unlink()
    write_database(host.database, {f"nodes/{NODE}/config": b""})
    host.start_pmxcfs()

    host.execute_order(order)

    assert files_in(host.database) == plain_files(FILES)


def test_database_repair_that_needs_the_memory_of_pmxcfs_is_refused_once_pmxcfs_has_stopped(tmp_path: Path) -> None:
    host = Host.install(tmp_path, "bad-page")

    with pytest.raises(Unchanged, match="pmxcfs has stopped"):
        host.execute_order(order_for(host)._replace(needs_memory=True))


def test_database_repair_stops_no_service_if_reading_etc_pve_times_out(tmp_path: Path) -> None:
    host = Host.install(tmp_path, "bad-page")

    with pytest.raises(Unchanged, match="unknown whether pmxcfs is running"):
        swap_program.Swap(order_for(host), tmp_path, lambda *_, **__: (False, swap_program.TIMED_OUT)).repair()


def test_database_repair_stops_no_service_on_a_nearly_full_disk(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    host = Host.install(tmp_path, "bad-page")
    monkeypatch.setattr("shutil.disk_usage", lambda _: SimpleNamespace(free=100_000))

    with pytest.raises(Unchanged, match="MiB of free space"):
        host.execute_order(order_for(host))

    assert not [command for command in host.commands if " stop " in command]


def test_database_repair_is_refused_and_leaves_pmxcfs_running_if_the_watchdog_stays_armed(tmp_path: Path) -> None:
    host = Host.install(tmp_path, "low-version")
    host.start_pmxcfs()
    host.watchdog.mkdir()
    host.lrm_releases_watchdog = False

    with pytest.raises(Unchanged, match="watchdog is still armed"):
        host.execute_order(order_for(host))

    assert "systemctl stop pve-cluster" not in host.commands
    assert host.active == HA_UNITS | {"pve-cluster"}


def test_database_repair_from_a_backup_keeps_the_current_corosync_conf_and_database_version(tmp_path: Path) -> None:
    host = Host.install(tmp_path, "root-name")
    before = check_node(host.root, read_files(host.database)).version
    more = {f"file-{number}.cfg": b"x" for number in range(9)}
    backup = host.back_up("20261101-000000-aaaa", {**FILES, **more, "corosync.conf": CONF + b"# old\n"})
    order = order_for(host, "backup", backup)

    host.execute_order(order)

    assert order.backup_version > before == load_database(host.database).version
    assert files_in(host.database) == plain_files(FILES) | more
    assert (host.work / "files/storage.cfg").read_bytes() == FILES["storage.cfg"]


@pytest.mark.parametrize("method", ["copy", "peers"])
def test_database_repair_restores_the_old_database_and_its_wal_if_the_new_database_does_not_work(
    method: str, tmp_path: Path
) -> None:
    host = Host.install(tmp_path, "duplicate-file")
    host.database.with_name("config.db-wal").write_bytes(b"old WAL")
    host.refuses_to_start, host.peers_supply = method == "copy", False
    before = read_files(host.database)

    with pytest.raises(Unchanged, match="the old database is back in place"):
        host.execute_order(order_for(host, method))

    assert (read_files(host.database), host.active) == (before, HA_UNITS)


def test_database_repair_is_refused_if_the_defects_have_changed_since_the_plan(tmp_path: Path) -> None:
    host = Host.install(tmp_path, "duplicate-file")
    order = order_for(host)
    damage("bad-page", host.database)

    with pytest.raises(Unchanged, match="changed since the plan"):
        host.execute_order(order)


def test_database_repair_starts_the_services_that_had_failed_without_pmxcfs(tmp_path: Path) -> None:
    host = Host.install(tmp_path, "no-name")
    host.active, host.failed = set(), {"pvestatd", "pve-ha-lrm"}

    host.execute_order(order_for(host, "peers"))

    assert host.active == {"pve-cluster", "pvestatd", "pve-ha-lrm"}


def test_undo_of_a_database_repair_restores_the_old_file_unless_the_configuration_has_changed(tmp_path: Path) -> None:
    undo = SwapOrder(REPAIR_ID, "undo", NODE)
    first, second = (Host.install(tmp_path / name, "no-name") for name in ("first", "second"))
    before = read_files(first.database)
    for host, path in ((first, "nodes/pve02/lrm_status"), (second, "nodes/pve02/qemu-server/300.conf")):
        host.execute_order(order_for(host))
        write_database(host.database, {path: b"new"})

    first.execute_order(undo)
    with pytest.raises(Unchanged, match=r"300\.conf was changed"):
        second.execute_order(undo)

    assert read_files(first.database) == before
    assert "nodes/pve02/qemu-server/300.conf" in files_in(second.database)


@pytest.mark.slow
@pytest.mark.parametrize("method", ["copy", "peers"])
def test_database_swap_killed_at_any_write_leaves_no_mixed_files_and_can_be_resumed(
    method: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write = files_program.write_durably
    for kill_at in count():
        host, writes = Host.install(tmp_path / str(kill_at)), count()
        # Only the WAL has the defect, so pmxcfs would start on the old file alone, with an outdated storage.cfg.
        with closing(sqlite3.connect(host.database, isolation_level=None)) as connection:
            connection.execute("UPDATE tree SET data = x'4e', type = 3 WHERE name = 'storage.cfg'")
            original = read_files(host.database)
        files_program.save_files(original, host.database.parent)
        expected = plain_files(FILES) | ({"storage.cfg": b"N"} if method == "copy" else {})
        order = order_for(host, method)

        def write_or_die(*arguments: Any, writes: Any = writes, kill_at: int = kill_at) -> None:
            if next(writes) >= kill_at:
                raise Killed
            write(*arguments)

        with monkeypatch.context() as patch, suppress(Killed):
            for module in (files_program, swap_program):
                patch.setattr(module, "write_durably", write_or_die)
            host.execute_order(order)
            break
        if host.database.exists():
            with suppress(CannotLoad):
                assert files_in(host.database) == expected

        host.execute_order(order)

        assert (files_in(host.database), (host.work / "state").read_text()) == (expected, "done")
        assert read_files(host.work / "original/config.db") == original
    assert kill_at > 6


def running_host(root: Path, fault: str = "bad-page") -> Host:
    """Return a node whose database was damaged while pmxcfs was running."""
    host = Host.install(root)
    host.start_pmxcfs()
    damage(fault, host.database)
    return host


def kill_before(method: str, host: Host, order: SwapOrder) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(swap_program.Swap, method, Mock(side_effect=Killed))
        with pytest.raises(Killed):
            host.execute_order(order)


def assert_refused_with_pmxcfs_running(host: Host, order: SwapOrder, reason: str) -> None:
    before = read_files(host.database)
    with pytest.raises(Unchanged, match=reason):
        host.execute_order(order)
    assert "systemctl stop pve-cluster" not in host.commands
    assert (read_files(host.database), host.active) == (before, HA_UNITS | {"pve-cluster"})


@pytest.mark.parametrize(("failing", "reason"), [("systemctl stop pve-ha-lrm", "did not stop"), ("cp", "cannot copy")])
def test_database_repair_leaves_pmxcfs_running_if_stopping_the_lrm_or_copying_etc_pve_fails(
    tmp_path: Path, failing: str, reason: str
) -> None:
    host = running_host(tmp_path)
    host.failing = (failing,)

    assert_refused_with_pmxcfs_running(host, order_for(host), reason)


def test_database_repair_from_peers_is_refused_on_a_node_without_corosync_conf(tmp_path: Path) -> None:
    host = running_host(tmp_path)
    (tmp_path / HOST_COROSYNC_CONF).unlink()

    assert_refused_with_pmxcfs_running(host, order_for(host, "peers"), "local mode")


@pytest.mark.parametrize(
    ("change", "reason"), [({"backup_version": 1}, "backup differs"), ({"node": "pve09"}, "no directory")]
)
def test_database_repair_refuses_a_backup_that_differs_from_the_plan_or_lacks_the_node(
    tmp_path: Path, change: dict[str, Any], reason: str
) -> None:
    host = running_host(tmp_path)
    order = order_for(host, "backup", host.back_up("20261101-000000-aaaa", FILES))

    assert_refused_with_pmxcfs_running(host, order._replace(**change), reason)


def test_database_repair_does_not_install_a_rebuilt_database_that_lacks_a_guest(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    host, write = running_host(tmp_path), files_program.database_content
    monkeypatch.setattr(
        swap_program, "database_content", lambda rows: write([row for row in rows if row.name != "200.conf"])
    )

    assert_refused_with_pmxcfs_running(host, order_for(host), "failed its verification")


def test_database_repair_changes_nothing_while_a_manually_started_pmxcfs_holds_the_lock(tmp_path: Path) -> None:
    host = running_host(tmp_path, "low-version")
    before, pauses = read_files(host.database), []

    with host.database.with_name(".pmxcfs.lockfile").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        with pytest.raises(Unchanged, match=r"still running.*not changed"):
            swap_program.Swap(order_for(host), tmp_path, host.run, pauses.append).repair()

    assert (read_files(host.database), sum(pauses)) == (before, 5)


def test_database_repair_reports_an_error_instead_of_no_change_if_pmxcfs_does_not_start_again(tmp_path: Path) -> None:
    host = running_host(tmp_path)
    host.refuses_to_start = True

    with pytest.raises(RuntimeError, match=r"does not start on the new database: no reason.*pmxcfs is not running"):
        host.execute_order(order_for(host))


def test_database_repair_from_peers_is_rolled_back_if_the_peers_data_does_not_arrive(tmp_path: Path) -> None:
    host = Host.install(tmp_path, "no-name")

    with pytest.raises(Unchanged, match=r"pve04 did not appear.*back in place"):
        host.execute_order(order_for(host, "peers")._replace(peer="pve04"))


def test_database_repair_saves_pmxcfs_memory_and_database_before_the_stop_and_rereads_memory_on_retry(
    tmp_path: Path,
) -> None:
    host, path = running_host(tmp_path), f"nodes/{NODE}/qemu-server/300.conf"
    order = order_for(host)._replace(needs_memory=True)
    kill_before("_replace", host, order)
    assert read_files(host.work / "before-stop/config.db") == read_files(host.database)
    assert f"sync -f {host.work}/mounted.incomplete" in host.commands
    (tmp_path / "etc/pve" / path).write_bytes(b"new")

    host.execute_order(order)

    assert files_in(host.database) == plain_files(FILES) | {path: b"new"}


def test_resumed_database_repair_keeps_changes_made_to_the_old_database_between_attempts(tmp_path: Path) -> None:
    host = Host.install(tmp_path, "low-version")
    first, order = read_files(host.database), order_for(host)
    kill_before("_start_and_verify", host, order)
    files_program.save_files(first, host.database.parent)
    execute(host, "UPDATE tree SET data = x'4e' WHERE name = '200.conf'")

    host.execute_order(order)

    assert files_in(host.database)["nodes/pve02/lxc/200.conf"] == b"N"
    assert read_files(host.work / "original.2/config.db") == first


def test_resumed_database_repair_keeps_changes_made_to_the_new_database_between_attempts(tmp_path: Path) -> None:
    host = Host.install(tmp_path, "no-name")
    order = order_for(host)
    kill_before("_start_and_verify", host, order)
    execute(host, "UPDATE tree SET data = x'4e' WHERE name = '200.conf'")

    host.execute_order(order)

    assert files_in(host.database)["nodes/pve02/lxc/200.conf"] == b"N"


def test_resumed_database_repair_moves_a_partly_synced_database_from_the_peers_aside(tmp_path: Path) -> None:
    host = Host.install(tmp_path, "no-name")
    order = order_for(host, "peers")
    kill_before("_start_and_verify", host, order)
    host.database.write_bytes(b"partial")
    host.database.with_name("config.db-shm").touch()

    kill_before("_start_and_verify", host, order)

    assert (host.work / "interrupted/config.db").read_bytes() == b"partial"
    assert list(host.database.parent.glob("config.db*")) == []


def test_undo_of_a_database_repair_changes_nothing_if_the_database_was_never_replaced(tmp_path: Path) -> None:
    host = Host.install(tmp_path, "no-name")
    before = read_files(host.database)

    host.execute_order(SwapOrder(REPAIR_ID, "undo", NODE))

    assert (read_files(host.database), host.commands) == (before, [])


def test_full_disk_stops_the_undo_of_a_database_repair_but_not_its_automatic_rollback(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def save(files: Any, directory: Path) -> None:
        if directory.name == "rejected":
            raise OSError(errno.ENOSPC, "disk full")
        files_program.save_files(files, directory)

    monkeypatch.setattr(swap_program, "save_files", save)
    host = Host.install(tmp_path, "no-name")
    host.refuses_to_start = True
    with pytest.raises(Unchanged, match="back in place"):
        host.execute_order(order_for(host))
    host.refuses_to_start = False
    host.execute_order(order_for(host))

    with pytest.raises(OSError, match="disk full"):
        host.execute_order(SwapOrder(REPAIR_ID, "undo", NODE))

    assert files_in(host.database) == plain_files(FILES)


def test_database_repair_lowers_a_high_version_number_that_was_written_in_pmxcfs_local_mode(tmp_path: Path) -> None:
    host = Host.install(tmp_path, clustered=False)
    (tmp_path / HOST_COROSYNC_CONF).write_bytes(CONF)
    execute(host, "UPDATE tree SET version = 90000 WHERE inode = 0")

    host.execute_order(order_for(host))

    assert load_database(host.database).version < 100


def test_database_repair_keeps_the_corosync_conf_of_the_database_and_resets_failed_services(tmp_path: Path) -> None:
    host = Host.install(tmp_path, "no-name")
    (tmp_path / HOST_COROSYNC_CONF).write_bytes(b"outdated")

    host.execute_order(order_for(host))

    assert files_in(host.database)["corosync.conf"] == CONF
    assert {"systemctl reset-failed pve-cluster", "systemctl reset-failed pve-ha-lrm pve-ha-crm"} <= set(host.commands)
    assert not (host.work / "stopped-units").exists()


def test_database_repair_leaves_the_database_unchanged_if_its_files_cannot_be_extracted(tmp_path: Path) -> None:
    host = Host.install(tmp_path, "duplicate-file")
    files_program.write_durably(host.work / "lost+found", b"not a directory")

    with pytest.raises(Unchanged, match="the database was not changed"):
        host.execute_order(order_for(host))


def test_write_durably_syncs_the_file_and_each_new_parent_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    synced = record_syncs(monkeypatch)

    files_program.write_durably(tmp_path / "repair/original/config.db", b"data")

    assert synced == [b"data", ["config.db"], ["original"], ["repair"]]


def test_database_swap_program_reports_success_failure_or_timeout_of_a_native_command(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    assert swap_program.run_native("echo", "active", seconds=HANG_TIMEOUT_SECONDS) == (True, "active")
    assert swap_program.run_native("false", seconds=HANG_TIMEOUT_SECONDS) == (False, "")
    monkeypatch.setattr("subprocess.run", Mock(side_effect=subprocess.TimeoutExpired("true", 1)))
    assert swap_program.run_native("true") == (False, swap_program.TIMED_OUT)


@pytest.mark.parametrize(
    ("method", "action", "error", "status"),
    [
        ("undo", "undo", None, 0),
        ("copy", "repair", Unchanged, swap_program.EXIT_UNCHANGED),
        ("copy", "repair", OSError, 1),
    ],
)
def test_database_swap_program_reports_its_outcome_and_turns_sigterm_into_an_error(
    monkeypatch: pytest.MonkeyPatch, method: str, action: str, error: type[Exception] | None, status: int
) -> None:
    swap, system, handlers = Mock(repair=Mock(side_effect=error)), Mock(), {}
    monkeypatch.setattr(swap_program, "Swap", lambda *_: swap)
    monkeypatch.setattr(swap_program, "os", system)
    monkeypatch.setattr(swap_program, "signal", Mock(SIGTERM=signal.SIGTERM, signal=handlers.__setitem__))
    monkeypatch.setattr("sys.argv", ["-c", json.dumps(SwapOrder(REPAIR_ID, method, NODE))])

    assert swap_program.main() == status

    getattr(swap, action).assert_called_once()
    system.umask.assert_called_once_with(0o077)
    with pytest.raises(TimeoutError):
        handlers[signal.SIGTERM](signal.SIGTERM, None)


def test_disk_space_required_for_a_repair_grows_with_the_database(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    host = running_host(tmp_path, "low-version")
    execute(host, "UPDATE tree SET data = zeroblob(500000) WHERE name = 'storage.cfg'")
    monkeypatch.setattr("shutil.disk_usage", lambda _: SimpleNamespace(free=4_000_000))

    assert_refused_with_pmxcfs_running(host, order_for(host), "MiB of free space")


def test_database_repair_prefers_the_chosen_backup_to_the_memory_of_a_running_pmxcfs(tmp_path: Path) -> None:
    host, files = running_host(tmp_path, "empty"), {**FILES, "storage.cfg": b"from the backup"}

    host.execute_order(order_for(host, "backup", host.back_up("20261101-000000-aaaa", files)))

    assert files_in(host.database) == plain_files(files)


def test_database_repair_from_a_newer_backup_keeps_the_mtime_below_the_clusters_last_write(tmp_path: Path) -> None:
    host = Host.install(tmp_path, "no-name")

    host.execute_order(order_for(host, "backup", host.back_up("20261101-000000-aaaa", FILES, at=WRITTEN_AT + 500)))

    assert load_database(host.database).root.mtime < WRITTEN_AT
