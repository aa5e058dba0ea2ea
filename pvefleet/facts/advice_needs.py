"""The facts that advice depends on. Every report reads them, so that a finding has the same advice in all reports.

They are kept apart from the report's own sections, and add no findings. :mod:`pvefleet.cluster.advice_facts` uses them.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from pvefleet.facts.agent.black_box import BLACK_BOX
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.guests.held import HELD_GUESTS
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.guests.replication import REPLICATION
from pvefleet.facts.host.services import UNIT_JOURNALS
from pvefleet.facts.isolation import ISOLATION
from pvefleet.facts.pve.ha import HA
from pvefleet.facts.runs.held_run import RUNS
from pvefleet.facts.section import Section


@dataclass(frozen=True, slots=True)
class AdviceNeed:
    """The sections that one piece of advice needs.

    Attributes:
        occurs: whether the first poll shows the fault. A follow-up poll then reads the sections. None adds them to the
            first poll, which is only for sections that start no program on a healthy node.
    """

    sections: tuple[Section, ...]
    occurs: Callable[[ClusterFacts], bool] | None = None


def _is_a_node_unread(facts: ClusterFacts) -> bool:
    return any(node.is_known_quorate for node in facts.nodes) and not all(node.responded for node in facts.nodes)


def _has_a_lock_without_task(facts: ClusterFacts) -> bool:
    sections = [node.guests for node in facts.nodes if node.guests]
    # A backup of several guests is one task without a VMID.
    tasks = {task.upid.id or task.upid.type for section in sections for task in section.tasks.value or ()}
    in_use = (None, "suspended", "backup" if "vzdump" in tasks else None)
    files = (file for section in sections if section.files.value for file in section.files.value.files)
    return any(file.conf and file.conf.get("lock") not in in_use and str(file.vmid) not in tasks for file in files)


POWER_ON_NODE = AdviceNeed((REPLICATION, HA, BLACK_BOX), _is_a_node_unread)
START_UNLOCKED_GUEST = AdviceNeed((GUESTS, HELD_GUESTS), _has_a_lock_without_task)
RECONNECT_NODE = AdviceNeed((ISOLATION,))
START_SERVICE = AdviceNeed((UNIT_JOURNALS,))
RUN_A_CHANGE = AdviceNeed((RUNS,))
NEEDS = (POWER_ON_NODE, START_UNLOCKED_GUEST, RECONNECT_NODE, START_SERVICE, RUN_A_CHANGE)
IN_FIRST_POLL = frozenset(section for need in NEEDS if need.occurs is None for section in need.sections)
