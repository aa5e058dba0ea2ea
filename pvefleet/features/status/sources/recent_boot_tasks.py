"""A node's task history if it has booted within the last day, and otherwise none, to keep frequent polls small."""

from __future__ import annotations

from pvefleet.facts.agent.boot_records import READ_HISTORY, TASK_DIRECTORY, read_history
from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import Source

_RECENT = "recent-boot-tasks"
_READ_RECENT = f"""\
read -r uptime _ </proc/uptime
if [ "${{uptime%.*}}" -ge 86400 ] || [ ! -d {TASK_DIRECTORY} ]; then echo complete; exit; fi
{READ_HISTORY}"""

TASKS_AFTER_RECENT_BOOT = section_of(Source(_RECENT, _READ_RECENT, 4), TASK_DIRECTORY, read_history, notes_only=True)
