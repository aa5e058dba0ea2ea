"""The journal and native commands of a run that holds no lease, such as a runbook run.

Each change in such a run takes its own lease. The run may last for days while nodes fail and return, so its journal is
written locally and on every node that responds, and an unresponsive node does not block it.
"""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from dataclasses import dataclass, field

from pvefleet.core.errors import NodeError, Refused
from pvefleet.core.node import CommandResult, Node
from pvefleet.core.remote_files import run_script
from pvefleet.engine import journal_copies
from pvefleet.engine.guard import BASE, SET_ENVIRONMENT, GuardStatus
from pvefleet.engine.journal import Entry, Header
from pvefleet.engine.lease import LOCK_TIMEOUT
from pvefleet.engine.run_context import RunContext
from pvefleet.engine.stale_leases import release_if_closed
from pvefleet.engine.step_execution import superseded_error
from pvefleet.facts.runs.held_run import HAS_LEASE

_WRITE_TIMEOUT = 10.0
_WRITE = f"""\
set -u
umask 077
{SET_ENVIRONMENT}\
dir={BASE}/runs/$1 epoch=$2
mkdir -p "$dir" || exit {GuardStatus.DISK}
newest=$(sed -n 's/^{{"epoch":\\([0-9]*\\),.*/\\1/p' "$dir/journal" 2>/dev/null | sort -n | tail -n 1)
[ "${{newest:-0}}" -le "$epoch" ] || {{ echo "attempt $newest has taken over this run"; exit {GuardStatus.STALE}; }}
[ "${{newest:-0}}" = "$epoch" ] || rm -f "$dir/pause"
[ -z "$header" ] || {{ printf '%s\\n' "$header" >"$dir/header.new" && mv -T "$dir/header.new" "$dir/header"; }} ||
  exit {GuardStatus.DISK}
# A reinstalled node has lost the header.
[ -s "$dir/header" ] || exit {GuardStatus.HELD}
[ -z "$lines" ] || {{ printf '\\n%s\\n' "$lines" >>"$dir/journal" && sync "$dir"/*; }} || exit {GuardStatus.DISK}
[ ! -e "$dir/pause" ] || exit {GuardStatus.PAUSED}
"""
# Output and exit status are stored in /run, because the disk may be full and the connection may drop. A command that
# has succeeded is not run again. The output is deleted when it has been sent, because it may contain secrets.
_RUN = f"""\
set -u
{SET_ENVIRONMENT}\
kept=/run/pvefleet-$1 seconds=$2
mkdir -p -m 700 "${{kept%/*}}" || exit {GuardStatus.DISK}
lock={BASE}/lock
(umask 077; : >>"$lock") 2>/dev/null || lock=${{kept%/*}}/lock
exec 9>>"$lock"
flock -w {LOCK_TIMEOUT} 9 || \
{{ echo "another pvefleet command is still running on this node"; exit {GuardStatus.BUSY}; }}
if {HAS_LEASE}; then
  read -r run _ <{BASE}/lease
  echo "$run"
  exit {GuardStatus.HELD}
fi
[ "$(cat "$kept.exit" 2>/dev/null)" = 0 ] ||
  (timeout -k 5 "$seconds" /bin/sh -c "$line" </dev/null >"$kept.out" 2>&1 9>&-; echo $? >"$kept.exit")
cat "$kept.exit"
[ ! -e "$kept.out" ] || {{ tail -n 200 "$kept.out" && rm "$kept.out"; }}
"""


@dataclass
class Logbook:
    """One process's attempt at a run without a lease.

    Attributes:
        entries: all journal entries, starting with those of earlier attempts.
        unresponsive: unresponsive nodes, which are skipped until they respond again.
        pause_requested: whether a node has reported that a pause was requested.
    """

    context: RunContext
    header: Header
    epoch: int
    entries: list[Entry]
    unresponsive: set[str]
    pause_requested: bool = False
    _entry_counts: dict[str, int] = field(default_factory=dict)
    """The number of entries that each node has."""

    @property
    def held_by(self) -> tuple[str, ...]:
        """The nodes that have the complete journal."""
        return tuple(self._entry_counts)

    def note(self, step: str, phase: str, why: str = "") -> Entry:
        """Write an entry to all copies. Raise Superseded if another process has taken over the run."""
        number = sum(entry.epoch == self.epoch for entry in self.entries) + 1
        entry = Entry(self.epoch, number, self.context.time.timestamp(), step, phase, why)
        self.entries.append(entry)
        self._write_to_nodes()
        try:
            if number == 1:
                journal_copies.write_header(self.context.runs_dir, self.header)
            journal_copies.append_entries(
                self.context.runs_dir, self.header.id, self.entries if number == 1 else [entry]
            )
        except OSError as error:
            if not self._entry_counts:
                raise Refused(
                    f"cannot write the run journal on any node or to {self.context.runs_dir}: "
                    f"{error.strerror or error}",
                    hint="set PVEFLEET_STATE to a writable directory",
                ) from error
        return entry

    def _write_to_nodes(self) -> None:
        nodes = [node for name, node in self.context.nodes.items() if name not in self.unresponsive]
        for outcome in self.context.on_nodes(self._write, nodes, _WRITE_TIMEOUT):
            name, result = outcome.node, outcome.value
            if result is not None and result.exit == GuardStatus.STALE:
                raise superseded_error(name, result.text)
            if result is not None and result.exit in (GuardStatus.OK, GuardStatus.PAUSED):
                self._entry_counts[name] = len(self.entries)
                self.pause_requested |= result.exit == GuardStatus.PAUSED
            else:
                self._entry_counts.pop(name, None)
                self.unresponsive |= {name} if result is None else set()

    def _write(self, node: Node) -> CommandResult:
        lines = "\n".join(entry.line for entry in self.entries[self._entry_counts.get(node.name, 0) :])
        header = "" if node.name in self._entry_counts else self.header.line
        text = f"header={shlex.quote(header)} lines={shlex.quote(lines)}\n{_WRITE}"
        return run_script(node, text, self.header.id, str(self.epoch), timeout=_WRITE_TIMEOUT)

    def run(self, node: str, line: str, *, name: str, seconds: float) -> tuple[int, Sequence[str]]:
        """Run a shell command on a node unless a change holds the lease. Return its exit status and last output lines.

        Args:
            name: identifies the command within this run.

        Raises:
            Refused: the command was not run.
            NodeError: the node was not reached, or the outcome is unknown.
        """
        text = f"line={shlex.quote(line)}\n{_RUN}"
        arguments, timeout = (f"{self.header.id}/{name}", f"{seconds:g}"), seconds + LOCK_TIMEOUT + _WRITE_TIMEOUT
        result = run_script(self.context.nodes[node], text, *arguments, timeout=timeout)
        if result.exit == GuardStatus.HELD and release_if_closed(result.text.strip(), self.context):
            result = run_script(self.context.nodes[node], text, *arguments, timeout=timeout)
        self.unresponsive.discard(node)
        status, *output = result.text.splitlines() or [""]
        if result.exit == GuardStatus.HELD:
            raise Refused(f"{node}: another change has locked the cluster: run {status}")
        if result.exit in (GuardStatus.BUSY, GuardStatus.DISK):
            raise Refused(f"{node}: {status or 'cannot write to /run'}")
        if not status.isdecimal():
            raise NodeError(node, f"{node} did not report the exit status of the command")
        return int(status), output
