"""Wait for the locks in /etc/pve/priv/lock that the native commands of a step will take.

A node that dies or loses quorum while it holds such a lock leaves it behind. pmxcfs removes the lock on request once it
is 120 s old, but a native command gives up after 10 s. The engine waits before the step acts, so that no command has to
be repeated and the gate can be checked again afterwards. If another node takes the lock just after that wait, a step
that consists of one configuration command gets a second attempt.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from pvefleet.engine.comment_commands import native_argv
from pvefleet.engine.guard import SET_ENVIRONMENT
from pvefleet.engine.run_context import RunContext
from pvefleet.engine.steps import ActionStep

DIRECTORY = "/etc/pve/priv/lock"
COROSYNC_CONF = "file-corosync_conf"
_EXPIRY = 120
_TIMEOUT = _EXPIRY + 15.0
_POLL_INTERVAL = 2.0
_TIMEOUT_ERROR = "got lock request timeout"
_ONE_WRITE_PROGRAMS = frozenset({"ha-manager", "pvesr"})
"""Programs that change nothing unless they get their lock."""

_LOCKS_BY_COMMAND = {
    r"ha-manager (add|set|remove|rules|group\w+|crm-command|migrate|relocate)": ("domain-ha",),
    r"pvesr (create-local-job|update|enable|disable|delete)": ("file-replication_cfg",),
    # A migration reverses the direction of the guest's replication job.
    r"(qm|pct) migrate": ("file-replication_cfg",),
    # A RAM state is a volume. Allocating or freeing a volume locks a shared storage.
    r"qm (snapshot .*--vmstate|delsnapshot|rollback)": ("storage-*",),
    r"pvecm (add|delnode|qdevice)": (COROSYNC_CONF,),
    r"pvecm updatecerts": ("authkey",),
    r"pvenode acme account": ("acme-*",),
    r"pvenode acme plugin": ("file-priv_acme_plugins_cfg",),
}
"""Shell patterns of the lock names, by a regular expression for the native command that takes them."""

# Setting the time to 0 is the request to remove an expired lock. Without quorum no lock expires.
_PROBE = f"""\
{SET_ENVIRONMENT}\
timeout 5 sh -c '
[ "$(stat -c %A /etc/pve/local 2>/dev/null)" != lr-xr-xr-x ] && cd {DIRECTORY} || exit 0
for lock in $*; do
  [ -d "$lock" ] || continue
  touch -c -d @0 "$lock"
  echo "$lock"
done' sh "$@" 2>/dev/null
"""


def locks_taken_by(step: ActionStep) -> frozenset[str]:
    """Return the patterns of the locks that a step needs. Native commands are found inside scripts too."""
    text = "\n".join(f"{' '.join(command.argv)}\n{command.note}" for command in step.act)
    found = (locks for command, locks in _LOCKS_BY_COMMAND.items() if re.search(rf"\b{command}\b", text))
    return frozenset(step.cfs_locks).union(*found)


@dataclass
class LockWaiter:
    """Waits once for each step of a run and once for its retry, and never again for a lock that did not expire.

    The wait never fails a step. If a lock stays, the native command reports it, or does not need it after all.
    """

    context: RunContext
    _checked_steps: set[str] = field(default_factory=set)
    _retried_steps: set[str] = field(default_factory=set)
    _unexpired_locks: set[str] = field(default_factory=set)

    def wait(self, steps: Sequence[ActionStep], report: Callable[[ActionStep, str, float], None]) -> bool:
        """Wait until the locks of *steps* are free, and return whether any time was spent waiting.

        *report* receives the waiting step, a message and the remaining seconds.
        """
        needed = [
            (step, locks) for step in steps if step.id not in self._checked_steps if (locks := locks_taken_by(step))
        ]
        self._checked_steps.update(step.id for step in steps)
        if not needed:
            return False
        nodes = sorted({command.node for step, _ in needed for command in step.act})
        patterns = sorted({pattern for _, locks in needed for pattern in locks})
        time = self.context.time
        deadline, waited = time.monotonic() + _TIMEOUT, False
        while held := self._probe(nodes, patterns):
            remaining = deadline - time.monotonic()
            if remaining <= 0:
                self._unexpired_locks |= held
                break
            # A lock that is in normal use is free again at the second poll, and needs no message.
            if waited:
                paths = ", ".join(f"{DIRECTORY}/{name}" for name in sorted(held))
                report(needed[0][0], f"{paths} is locked; a stale lock expires after {_EXPIRY} s", remaining)
            time.pause(_POLL_INTERVAL)
            waited = True
        return waited

    def grant_retry(self, step: ActionStep, error: str) -> bool:
        """Return whether *step* may act again after *error*, because it has only failed to get its lock."""
        is_one_write = len(step.act) == 1 and native_argv(step.act[0])[0] in _ONE_WRITE_PROGRAMS
        is_hopeless = step.id in self._retried_steps or not self._unexpired_locks.isdisjoint(locks_taken_by(step))
        if _TIMEOUT_ERROR not in error or not is_one_write or is_hopeless:
            return False
        self._retried_steps.add(step.id)
        self._checked_steps.discard(step.id)
        return True

    def _probe(self, nodes: Sequence[str], patterns: Sequence[str]) -> set[str]:
        """Return the locks that are seen to be held, and ask pmxcfs to remove the expired locks."""
        outcomes = self.context.run_script([self.context.nodes[name] for name in nodes], _PROBE, *patterns)
        held = {name for outcome in outcomes if outcome.value for name in outcome.value.text.split()}
        return held - self._unexpired_locks
