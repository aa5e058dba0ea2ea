"""How a restore test runs native commands: their errors, timeouts and stalls."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.facts.guests.transfers_program import position_of
from pvefleet.features.recovery.guest_restore import trial_host_program
from pvefleet.features.recovery.guest_restore.trial_host_program import Host, StepFailed
from tests.support.waiting import HANG_TIMEOUT_SECONDS


def test_restore_test_program_reports_the_error_or_timeout_of_a_native_command(tmp_path: Path) -> None:
    (tmp_path / "run").mkdir()
    host = Host(tmp_path, tmp_path, "unit", tmp_path)

    with pytest.raises(StepFailed, match="failed: no space left"):
        host.run(
            ("sh", "-c", "echo progress; echo no space left >&2; echo command \\'tar\\' failed; exit 1"),
            HANG_TIMEOUT_SECONDS,
        )
    with pytest.raises(StepFailed, match="timed out"):
        host.run(("sleep", "60"), -1)


def test_restore_test_program_ends_a_copy_only_after_it_has_stalled(tmp_path: Path, monkeypatch) -> None:
    (tmp_path / "run").mkdir()
    hours = []

    def copy_for_two_days(pid: int) -> int:
        assert position_of(pid) == (0, 0)
        hours.append(pid)
        return min(len(hours), 48)

    monkeypatch.setattr(trial_host_program, "_HEARTBEAT_SECONDS", 0)
    monkeypatch.setattr(trial_host_program, "position_of", copy_for_two_days)
    monkeypatch.setattr(Host, "monotonic", lambda _host: 3600 * len(hours))

    with pytest.raises(StepFailed, match="made no progress for 3600 s"):
        Host(tmp_path, tmp_path, "unit", tmp_path).run(("sleep", "60"), 3600, follow=True)

    assert (len(hours), position_of(hours[0])) == (50, None)
