"""The journal of a run without a lease, such as a runbook's, and the native commands that such a run gives.

The changes that it makes take the lease themselves, and nodes die and come back while it lasts, for days maybe. So it
is written here and on every node that answers, and one that does not keeps nobody from going on.
"""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from dataclasses import dataclass, field

from pvefleet.core.errors import NodeError, Refused
from pvefleet.core.node import CommandResult, Node
from pvefleet.core.remote_files import script
from pvefleet.engine import copies
from pvefleet.engine.guard import BASE, LANGUAGE, Guard
from pvefleet.engine.journal import Entry, Header
from pvefleet.engine.lease import WAIT
from pvefleet.engine.run_context import RunContext
from pvefleet.engine.step_execution import superseded

_SECONDS = 10.0
_WRITE = f"""\
set -u
umask 077
{LANGUAGE}\
dir={BASE}/runs/$1 epoch=$2
mkdir -p "$dir" || exit {Guard.DISK}
newest=$(sed -n 's/^{{"epoch":\\([0-9]*\\),.*/\\1/p' "$dir/journal" 2>/dev/null | sort -n | tail -n 1)
[ "${{newest:-0}}" -le "$epoch" ] || {{ echo "attempt $newest has taken over this run"; exit {Guard.STALE}; }}
[ "${{newest:-0}}" = "$epoch" ] || rm -f "$dir/pause"
[ -z "$header" ] || {{ printf '%s\\n' "$header" >"$dir/header.new" && mv -T "$dir/header.new" "$dir/header"; }} ||
  exit {Guard.DISK}
# A node that was installed anew has lost the beginning.
[ -s "$dir/header" ] || exit {Guard.HELD}
[ -z "$lines" ] || {{ printf '\\n%s\\n' "$lines" >>"$dir/journal" && sync "$dir"/*; }} || exit {Guard.DISK}
[ ! -e "$dir/pause" ] || exit {Guard.PAUSED}
"""
# What it prints and how it ends are kept in memory: the disk may be full, and the connection may go. One that has ended
# well is not run again.
_RUN = f"""\
set -u
{LANGUAGE}\
kept=/run/pvefleet-$1 seconds=$2
mkdir -p -m 700 "${{kept%/*}}" || exit {Guard.DISK}
lock={BASE}/lock
(umask 077; : >>"$lock") 2>/dev/null || lock=${{kept%/*}}/lock
exec 9>>"$lock"
flock -w {WAIT} 9 || {{ echo "another pvefleet command is still running on this node"; exit {Guard.BUSY}; }}
if [ -s {BASE}/lease ]; then
  read -r run _ <{BASE}/lease
  echo "another change has locked the cluster: run $run"
  exit {Guard.HELD}
fi
[ "$(cat "$kept.exit" 2>/dev/null)" = 0 ] ||
  (timeout -k 5 "$seconds" /bin/sh -c "$line" </dev/null >"$kept.out" 2>&1 9>&-; echo $? >"$kept.exit")
cat "$kept.exit"
tail -n 200 "$kept.out"
"""


@dataclass
class Logbook:
    """One process's attempt at such a run.

    Attributes:
        entries: all that there are, those of earlier attempts first.
        silent: nodes that are not waited for any more, until they are heard of.
        pause_asked: has somebody asked it to stop, as the nodes said last?
    """

    site: RunContext
    header: Header
    epoch: int
    entries: list[Entry]
    silent: set[str]
    pause_asked: bool = False
    _held: dict[str, int] = field(default_factory=dict)
    """How many of the entries each node has."""

    @property
    def held_by(self) -> tuple[str, ...]:
        """The nodes that have all of it."""
        return tuple(self._held)

    def note(self, step: str, phase: str, why: str = "") -> Entry:
        """Write an entry down everywhere; raise Superseded where another process has taken the run over."""
        number = sum(one.epoch == self.epoch for one in self.entries) + 1
        entry = Entry(self.epoch, number, self.site.time.timestamp(), step, phase, why)
        self.entries.append(entry)
        self._spread()
        try:
            if number == 1:
                copies.keep_header(self.site.folder, self.header)
            copies.keep(self.site.folder, self.header.id, self.entries if number == 1 else [entry])
        except OSError as error:
            if not self._held:
                raise Refused(
                    f"cannot write the run journal on any node or to {self.site.folder}: {error.strerror or error}",
                    hint="set PVEFLEET_STATE to a writable directory",
                ) from error
        return entry

    def _spread(self) -> None:
        nodes = [node for name, node in self.site.nodes.items() if name not in self.silent]
        for outcome in self.site.on_nodes(self._write, nodes, _SECONDS):
            name, result = outcome.node, outcome.value
            if result is not None and result.exit == Guard.STALE:
                raise superseded(name, result.text)
            if result is not None and result.exit in (Guard.OK, Guard.PAUSED):
                self._held[name] = len(self.entries)
                self.pause_asked |= result.exit == Guard.PAUSED
            else:
                self._held.pop(name, None)
                self.silent |= {name} if result is None else set()

    def _write(self, node: Node) -> CommandResult:
        lines = "\n".join(one.line for one in self.entries[self._held.get(node.name, 0) :])
        header = "" if node.name in self._held else self.header.line
        text = f"header={shlex.quote(header)} lines={shlex.quote(lines)}\n{_WRITE}"
        return script(node, text, self.header.id, str(self.epoch), timeout=_SECONDS)

    def run(self, node: str, line: str, *, name: str, seconds: float) -> tuple[int, Sequence[str]]:
        """Run a line of shell on a node, while no change has its lease; return its exit status and last lines.

        Args:
            name: tells it from all other commands of this run.

        Raises:
            Refused: it was not run.
            NodeError: the node was not reached, or the outcome is unknown.
        """
        text = f"line={shlex.quote(line)}\n{_RUN}"
        there = self.site.nodes[node]
        result = script(there, text, f"{self.header.id}/{name}", f"{seconds:g}", timeout=seconds + WAIT + _SECONDS)
        self.silent.discard(node)
        status, *said = result.text.splitlines() or [""]
        if result.exit in (Guard.BUSY, Guard.HELD, Guard.DISK):
            raise Refused(f"{node}: {status or 'cannot write to /run'}")
        if not status.isdecimal():
            raise NodeError(node, f"{node} did not report the exit status of the command")
        return int(status), said
