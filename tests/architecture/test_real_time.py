"""Real deadlines expire only in tests that are marked as depending on real time."""

from __future__ import annotations

import subprocess
import time

import pytest

from pvefleet.cli.evidence.watch import BackgroundQuery
from pvefleet.core.errors import TimedOut
from pvefleet.facts.sources import Source
from pvefleet.transport.local import LocalNode
from tests.support import local_sources
from tests.support.fleets import fleet_of
from tests.support.in_memory.world import World
from tests.support.waiting import wait_until


def test_timeout_command_does_not_expire_in_tests_without_the_clocked_marker() -> None:
    assert subprocess.run(["sh", "-c", "timeout -k 1 0.01 sh -c 'sleep 0.1; exit 7'"], check=False).returncode == 7


def test_fact_source_that_sets_path_does_not_time_out_without_the_clocked_marker() -> None:
    assert local_sources.run_sources(Source("slow", "sleep 0.1", 0.01)).by_name["slow"].exit == 0


def test_local_command_does_not_time_out_without_the_clocked_marker() -> None:
    assert LocalNode("pve01").run(("sleep", "0.1"), timeout=0.01).exit == 0


def test_fan_out_ignores_its_deadline_without_the_clocked_marker() -> None:
    fleet = fleet_of(World(1))
    (outcome,) = fleet.fan_out(lambda _: time.sleep(0.1), nodes=fleet.nodes, seconds=-60)
    assert outcome.error is None


def test_wait_until_ignores_its_timeout_without_the_clocked_marker() -> None:
    assert wait_until(iter((False, True)).__next__, seconds=0)


def test_background_liveness_probe_fails_a_test_without_the_clocked_marker() -> None:
    with pytest.raises(pytest.fail.Exception, match="clocked"):
        BackgroundQuery(int, clock=time.monotonic, every=1.0).wake()


@pytest.mark.clocked
def test_timeouts_expire_in_tests_with_the_clocked_marker() -> None:
    assert local_sources.run_sources(Source("slow", "sleep 60", 0.1)).by_name["slow"].timed_out
    with pytest.raises(TimedOut):
        LocalNode("pve01").run(("sleep", "60"), timeout=0.01)
