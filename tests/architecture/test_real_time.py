"""Real deadlines expire only in tests that are marked as depending on real time."""

from __future__ import annotations

import subprocess
import time

import pytest

from pvefleet.core.errors import TimedOut
from pvefleet.evidence.watch import BackgroundQuery
from pvefleet.facts.sources import Source
from pvefleet.fleet.local import LocalNode
from tests.support import sources
from tests.support.fleets import fleet_of
from tests.support.waiting import wait_until
from tests.support.world import World


def test_timeout_in_a_script_does_not_expire() -> None:
    assert subprocess.run(["sh", "-c", "timeout -k 1 0.01 sh -c 'sleep 0.1; exit 7'"], check=False).returncode == 7


def test_a_source_does_not_time_out_although_its_script_sets_the_path() -> None:
    assert sources.run(Source("slow", "sleep 0.1", 0.01)).by_name["slow"].exit == 0


def test_a_local_command_does_not_time_out() -> None:
    assert LocalNode("pve01").run(("sleep", "0.1"), timeout=0.01).exit == 0


def test_the_fan_out_does_not_abandon_a_node() -> None:
    fleet = fleet_of(World(1))
    (outcome,) = fleet.fan_out(lambda _: time.sleep(0.1), nodes=fleet.nodes, seconds=-60)
    assert outcome.error is None


def test_wait_until_does_not_give_up() -> None:
    assert wait_until(iter((False, True)).__next__, seconds=0)


def test_liveness_probes_refuse_to_start() -> None:
    with pytest.raises(pytest.fail.Exception, match="clocked"):
        BackgroundQuery(int, clock=time.monotonic, every=1.0).wake()


@pytest.mark.clocked
def test_a_clocked_test_keeps_its_deadlines() -> None:
    assert sources.run(Source("slow", "sleep 60", 0.1)).by_name["slow"].timed_out
    with pytest.raises(TimedOut):
        LocalNode("pve01").run(("sleep", "60"), timeout=0.01)
