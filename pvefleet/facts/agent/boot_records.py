"""The black box's records of which guests ran before a node's boot, and the node's task history since then."""

from __future__ import annotations

from dataclasses import dataclass

from parsers import task_index
from parsers.errors import ParseError
from pvefleet.facts.agent.black_box import LAST_SEEN, parse_summary
from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import Source
from pvefleet.facts.task_logs import WITHOUT_ARGUMENTS

_BOOTS, _HISTORY = "boot-records", "task-history"
TASK_DIRECTORY = "/var/log/pve/tasks"


@dataclass(frozen=True, slots=True)
class TaskHistory:
    """A node's tasks in the order in which they started. Those that ended before *complete_since* may be missing."""

    complete_since: int
    tasks: tuple[task_index.Task, ...]


_READ_BOOTS = f'for file in {LAST_SEEN}/*.json; do [ ! -e "$file" ] || cat "$file" || exit 3; done'

# Proxmox VE renames "index" to "index.1" at 50 kB. The command substitution drops the NULs that a power cut leaves.
READ_HISTORY = f"""\
cd {TASK_DIRECTORY} || exit 3
if [ -e index.1 ]; then echo rotated; else echo complete; fi
for file in index.1 index active; do
  [ -e "$file" ] || continue
  tasks=$({WITHOUT_ARGUMENTS} "$file") || exit 3
  [ -z "$tasks" ] || printf '%s\\n' "$tasks"
done
"""


def read_history(text: str) -> TaskHistory:
    """Parse the output of :data:`READ_HISTORY`."""
    extent, _, listing = text.partition("\n")
    if extent not in ("rotated", "complete"):
        raise ParseError(_HISTORY, "expected the extent of the task history", excerpt=extent[:80])
    listed = task_index.read(listing)
    since = (listed[0].endtime or listed[0].upid.starttime) if listed and extent == "rotated" else 0
    return TaskHistory(since, task_index.in_start_order(listed))


BOOT_RECORDS = section_of(
    Source(_BOOTS, _READ_BOOTS, 4), LAST_SEEN, lambda text: tuple(map(parse_summary, text.splitlines()))
)
"""The black box's summary of every node, including the nodes that respond. There are none without the agent."""
TASK_HISTORY = section_of(Source(_HISTORY, READ_HISTORY, 4), TASK_DIRECTORY, read_history)
"""The node's last 500 to 1,000 Proxmox VE tasks."""
