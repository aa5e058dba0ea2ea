"""Starting a long native command detached: a unit of the node's own, which neither our connection nor pmxcfs ends.

Proxmox VE ends a task whose reader has gone at the next line it prints. Under a unit it always finishes, and
:mod:`pvefleet.facts.detached` tells how: a step that starts one is done by what the world shows, and gives up at once
where :func:`pvefleet.cluster.detached_tasks.not_failed` says that it has failed.
"""

from __future__ import annotations

from collections.abc import Sequence

from pvefleet.engine.procedure import REFUSED, Command
from pvefleet.engine.tasks_on_node import RUNNING
from pvefleet.facts.detached import FOLDER, UNIT

_START_SECONDS = 20.0
_WATCH_SECONDS = 5.0
"""So often an operator is told what a task says meanwhile."""
_PAUSE_SECONDS = 0.05

# A unit has no HOME, which ssh-copy-id and others want. No word may begin with $, or have $$ or ${: systemd would take
# it for its own.
_RUN = """\
dir=$1 in=$2
shift 2
umask 022
HOME=/root LC_ALL=C "$@" <"$in" >"$dir/log" 2>&1
echo $? >"$dir/exit"
"""

_START = f"""\
set -eu
umask 077
task=$1 seconds=$2 typed=$3 run=$4
shift 4
unit={UNIT}$task dir={FOLDER}/$task
if [ -e "$dir" ] && systemctl is-active --quiet "$unit"; then echo "$unit is still running"; exit {REFUSED}; fi
rm -rf "$dir"
mkdir -p "$dir"
date +%s >"$dir/began"
in=/dev/null
if [ "$typed" = yes ]; then in=$dir/in; mkfifo "$in"; fi
systemd-run --quiet --collect --unit="$unit" --property=WorkingDirectory=/root --property=RuntimeMaxSec="$seconds" \\
  /bin/sh -c "$run" "$unit" "$dir" "$in" "$@"
# Through a pipe without a file behind it: what is typed is never on a disk.
if [ "$typed" = yes ]; then timeout 10 /bin/sh -c 'cat >"$1"' "$unit" "$in"; rm "$in"; fi
"""

_ENDED = f"""\
task={FOLDER}/$1 tries=$2 writable=$3
while [ "$tries" -gt 0 ]; do
  if [ ! -e "$task" ] || [ -s "$task/exit" ]; then
    [ -n "$writable" ] && [ "$(timeout 5 stat -c %A /etc/pve/local 2>/dev/null)" = lr-xr-xr-x ] || exit 0
  fi
  tries=$((tries - 1))
  sleep {_PAUSE_SECONDS}
done
"""


def start(node: str, task: str, argv: Sequence[str], *, seconds: float, typed: str = "", note: str = "") -> Command:
    """Return the command that starts a detached one, and refuses where an earlier attempt of it still runs.

    The *task* is its name on that node: letters, digits, dashes. *typed* names what an operator types for its standard
    input.
    """
    if any(word.startswith("$") or "${" in word or "$$" in word for word in argv):
        raise ValueError(f"systemd would change a word of {argv[0]}: it begins with $, or has $$ or ${{")
    words = (task, f"{seconds:.0f}", "yes" if typed else "no", _RUN, *argv)
    whole = ("/bin/sh", "-c", _START, "pvefleet-start", *words)
    return Command(node, whole, _START_SECONDS, note=note or " ".join(argv), may_refuse=True, stdin_prompt=typed)


def ended(node: str, task: str, *, writable: bool = False) -> Command:
    """Return the command that waits some seconds for a detached one to end, and for a *writable* /etc/pve if asked."""
    tries = f"{_WATCH_SECONDS / _PAUSE_SECONDS:.0f}"
    argv = ("/bin/sh", "-c", _ENDED, "pvefleet-ended", task, tries, "yes" if writable else "")
    return Command(node, argv, 2 * _WATCH_SECONDS)


def queue_ended(node: str) -> Command:
    """Return the command that waits some seconds for the end of all queued commands of a node."""
    argv = ("flock", "-w", f"{_WATCH_SECONDS:g}", f"{FOLDER}/{RUNNING}", "true")
    return Command(node, argv, 2 * _WATCH_SECONDS)
