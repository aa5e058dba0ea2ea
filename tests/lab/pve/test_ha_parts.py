"""Test the parts of the emulated HA stack in isolation: watchdog-mux, locks, section files, tables and timeouts."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from lab.pve.ha import section, versions
from lab.pve.ha.locks import Lock
from lab.pve.ha.section import Section
from lab.pve.ha.table import table
from lab.pve.ha.timing import Timing
from lab.pve.ha.watchdog import ALIVE, CLOSE, Client, Mux
from parsers import ha_rules_cfg


class TestWatchdogMux:
    @pytest.fixture
    def journal(self) -> list[str]:
        return []

    @pytest.fixture
    def mux(self, journal: list[str]) -> Mux:
        mux = Mux(Timing(), journal.append, names_pids=True)
        mux.clients[7] = Client(pid=64, last_update=0.0)
        return mux

    def test_watchdog_mux_keeps_the_node_running_while_its_client_updates_in_time(self, mux: Mux) -> None:
        assert mux.process_data(7, ALIVE, 59.0)
        assert mux.check(110.0)

    def test_watchdog_mux_warns_before_expiry_and_ignores_updates_after_it(self, mux: Mux, journal: list[str]) -> None:
        assert mux.check(51.0)
        assert not mux.check(61.0)
        mux.process_data(7, ALIVE, 62.0)
        assert not mux.check(63.0)
        assert journal == [
            "client (PID 64) watchdog is about to expire",
            "client (PID 64) watchdog expired - disable watchdog updates",
        ]

    def test_watchdog_mux_lets_a_client_disconnect_after_the_magic_close(self, mux: Mux, journal: list[str]) -> None:
        mux.process_data(7, CLOSE, 1.0)
        assert not mux.process_data(7, b"", 1.0)
        assert (mux.active, mux.check(100.0), journal) == (False, True, [])

    def test_watchdog_mux_stops_updates_when_a_client_disconnects_without_closing(
        self, mux: Mux, journal: list[str]
    ) -> None:
        mux.process_data(7, b"", 1.0)
        assert not mux.check(1.0)
        assert journal == ["client (PID 64) did not stop watchdog - disable watchdog updates"]

    def test_watchdog_mux_logs_no_client_pid_before_proxmox_ve_9(self, journal: list[str]) -> None:
        mux = Mux(Timing(), journal.append, names_pids=False)
        mux.clients[7] = Client(pid=64, last_update=0.0)
        assert not mux.check(61.0)
        assert journal == ["client watchdog expired - disable watchdog updates"]


class TestLock:
    @pytest.fixture
    def journal(self) -> list[str]:
        return []

    @pytest.fixture
    def lock(self, tmp_path: Path, journal: list[str]) -> Lock:
        return Lock(tmp_path / "ha_agent_pve1_lock", 120.0, journal.append)

    def test_ha_lock_is_acquired_renewed_and_released(self, lock: Lock, tmp_path: Path, journal: list[str]) -> None:
        assert lock.hold()
        os.utime(tmp_path / "ha_agent_pve1_lock", (1.0, 1.0))
        assert lock.hold()
        assert (tmp_path / "ha_agent_pve1_lock").stat().st_mtime > 1.0
        lock.release()
        assert list(tmp_path.iterdir()) == []
        assert journal == ["successfully acquired lock 'ha_agent_pve1_lock'"]

    def test_ha_lock_held_by_another_node_is_not_acquired_but_its_release_is_requested(
        self, lock: Lock, tmp_path: Path
    ) -> None:
        (tmp_path / "ha_agent_pve1_lock").mkdir()
        assert not lock.hold()
        assert (tmp_path / "ha_agent_pve1_lock").stat().st_mtime == 0.0

    def test_ha_lock_loss_is_logged_when_the_lock_cannot_be_renewed(
        self, lock: Lock, tmp_path: Path, journal: list[str]
    ) -> None:
        lock.hold()
        (tmp_path / "ha_agent_pve1_lock").rmdir()
        tmp_path.rmdir()
        assert not lock.hold()
        assert journal[-1].startswith("lost lock 'ha_agent_pve1_lock - ")


def test_ha_section_config_is_unchanged_after_parsing_and_writing() -> None:
    text = "vm: 100\n\tcomment tiny guest\n\tmax_relocate 2\n\tstate started\n\nct: 101\n\n"
    assert section.text(section.parse(text)) == text


def test_ha_rule_comment_with_special_characters_survives_writing_and_parsing() -> None:
    comment = "größer: 100 %\nzwei Zeilen"
    options = {"resources": "vm:100", "nodes": "pve1", "comment": section.encode_comment(comment), "disable": "1"}
    text = section.text({"r1": Section("node-affinity", "r1", options)}, flags=("disable",))
    (rule,) = ha_rules_cfg.read(text)
    assert (rule.comment, rule.disabled) == (comment, True)


def test_ha_manager_table_uses_ascii_borders_without_utf8() -> None:
    drawn = table([{"rule": "a"}, {"rule": "bcdef"}], ["rule"], utf8=False)
    assert drawn.splitlines() == [
        "+-------+",
        "| rule  |",
        "+=======+",
        "| a     |",
        "+-------+",
        "| bcdef |",
        "+-------+",
    ]


@pytest.mark.parametrize(
    ("release", "rules", "disarm"), [("8", False, False), ("9.0", True, False), ("9.2", True, True)]
)
def test_ha_rules_need_release_9_0_and_disarming_needs_release_9_2(release: str, rules: bool, disarm: bool) -> None:
    version = versions.of(release)
    assert (version >= versions.RULES, version >= versions.DISARM) == (rules, disarm)


def test_ha_time_scale_shortens_timeouts_but_not_the_status_age_limit() -> None:
    genuine, lab = Timing(), Timing(0.25)
    assert lab.lock == genuine.lock / 4
    assert lab.watchdog == genuine.watchdog / 4
    assert lab.old == genuine.old
