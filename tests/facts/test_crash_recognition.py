"""A node has crashed if its previous boot did not end with ``stopall``."""

import pytest

from pvefleet.facts.advice_needs import has_crashed_recently
from pvefleet.facts.pve.ha import HA
from tests.support.in_memory.world import World

UPTIME = 600


@pytest.mark.parametrize(
    ("tasks", "has_crashed"),
    [
        pytest.param([(20, "startall"), (90, "qmstart")], False, id="first boot"),
        pytest.param([(-9000, "startall"), (-60, "stopall"), (20, "startall")], False, id="clean reboot"),
        pytest.param([(-9000, "startall"), (20, "startall")], True, id="crash"),
        pytest.param([(-3700, "stopall"), (-3600, "startall"), (20, "startall")], True, id="crash after a reboot"),
        pytest.param([(20, "startall"), *[(90, "qmstart")] * 24], True, id="older tasks may have been dropped"),
        pytest.param([], True, id="no tasks"),
    ],
)
def test_crash_is_recognized_from_the_tasks_around_the_boot(tasks, has_crashed):
    world = World()
    node = world["pve01"]
    node.uptime = UPTIME
    times = [(int(node.now) - UPTIME + offset, kind) for offset, kind in tasks]
    lines = (f"UPID:pve01:00000001:00001234:{at:08X}:{kind}::root@pam: 1 {at:08X} OK\n" for at, kind in times)
    node.outputs["ha-tasks"] = (0, "".join(lines), "")

    assert has_crashed_recently(world.facts(HA).node("pve01")) is has_crashed
