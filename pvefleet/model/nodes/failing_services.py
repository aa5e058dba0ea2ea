"""Services that systemd calls active, although their work fails again and again."""

from __future__ import annotations

import re
import shlex
from collections import Counter

from pvefleet.core.advice import Fix, manual_step, native_step
from pvefleet.facts.cluster_facts import NodeFacts
from pvefleet.facts.host.services import RECENT_ERRORS, SCHEDULER
from pvefleet.model.services import ServiceState, service_state

_MAX_AGE = 90.0
"""The scheduler makes one attempt in each minute."""
_WHOLE_RUN = re.compile(r"(?:jobs|replication): (?!.*(?:cfs-lock|quorum))")
"""The scheduler could run no job of a kind. A single job and a lost quorum have findings of their own."""
_PACKAGED_FILE = re.compile(
    r"Can't locate ([\w/]+\.pm) in @INC|syntax error at (/usr/[\w/.+-]+) line"
    r"|'(/(?:usr|var/log)/[\w/.+-]+)/[\w.+-]+' - No such file"
)


def repeated_error(node: NodeFacts, unit: str) -> str:
    """Return the error that the running *unit* keeps logging; empty if there is none, or if that was not read."""
    seen, machine = node.get(RECENT_ERRORS), node.machine.or_none
    if seen is None or machine is None or service_state(node, unit).or_none is not ServiceState.RUNNING:
        return ""
    entries = [entry for entry in seen.or_else({}).get(unit, ()) if entry.program != "systemd"]
    if unit == SCHEDULER:
        entries = [entry for entry in entries if _WHOLE_RUN.match(entry.message)]
    counts = Counter(entry.message for entry in entries)
    recent = (entry.message for entry in reversed(entries) if machine.clock - entry.at < _MAX_AGE)
    return next((message for message in recent if counts[message] > 1), "")


def reinstall_fix(node: str, error: str) -> Fix:
    """Return the steps that restore the missing or damaged file of a package that *error* names, if it names one."""
    if (match := _PACKAGED_FILE.search(error)) is None:
        return ()
    path = next(filter(None, match.groups()))
    return (
        native_step(
            f"Find the package of the missing or damaged file on {node}", f"dpkg -S {shlex.quote(path)}", node=node
        ),
        manual_step(
            "Restore the file with apt-get install --reinstall PACKAGE, or install the package that was removed"
        ),
    )
