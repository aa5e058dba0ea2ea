"""Run a long native command as a transient systemd unit, which survives a lost connection and a pmxcfs restart.

Proxmox VE aborts a task at its next output line if the reader has disappeared. In a unit the task always finishes, and
:mod:`pvefleet.facts.runs.detached` reads the result. The step's own checks decide about success; with
:func:`pvefleet.model.runs.detached_tasks.not_failed` the step stops waiting as soon as the task has failed.
"""

from __future__ import annotations

from collections.abc import Sequence

from pvefleet.engine.commands import REFUSED, UNLIMITED, Command, with_hidden_input
from pvefleet.engine.tasks_on_node import BACKLOG, RUNNING
from pvefleet.facts.runs.detached import FOLDER, UNIT

_START_SECONDS = 20.0
_WATCH_SECONDS = 5.0
"""Maximum seconds that a watch command waits, and so the interval at which a task's progress is reported."""
_PAUSE_SECONDS = 0.05

# A unit has no HOME, which ssh-copy-id and other programs need. No argument may begin with $ or contain $$ or ${,
# because systemd would expand it.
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
# Pass the input through a FIFO, so that it is never written to disk.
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


def start(
    node: str, task: str, argv: Sequence[str], *, seconds: float, stdin_prompt: str = "", note: str = ""
) -> Command:
    """Return the command that starts *argv* as a detached task. It refuses if an earlier attempt is still running.

    *task* is the task's name on the node and consists of letters, digits and dashes. *stdin_prompt* names a secret that
    the operator enters, that becomes the standard input, and that is kept out of the task's log. The task is stopped
    after *seconds*, unless UNLIMITED.
    """
    if any(argument.startswith("$") or "${" in argument or "$$" in argument for argument in argv):
        raise ValueError(f"systemd would change a word of {argv[0]}: it begins with $, or has $$ or ${{")
    limit = "infinity" if seconds == UNLIMITED else f"{seconds:.0f}"
    arguments = (
        task,
        limit,
        "yes" if stdin_prompt else "no",
        _RUN,
        *(with_hidden_input(argv) if stdin_prompt else argv),
    )
    script_argv = ("/bin/sh", "-c", _START, "pvefleet-start", *arguments)
    return Command(
        node, script_argv, _START_SECONDS, note=note or " ".join(argv), may_refuse=True, stdin_prompt=stdin_prompt
    )


def watch_task(node: str, task: str, *, writable: bool = False) -> Command:
    """Return a watch command that waits a few seconds for a task to end and, with *writable*, for /etc/pve too."""
    tries = f"{_WATCH_SECONDS / _PAUSE_SECONDS:.0f}"
    argv = ("/bin/sh", "-c", _ENDED, "pvefleet-ended", task, tries, "yes" if writable else "")
    return Command(node, argv, 2 * _WATCH_SECONDS)


def watch_queue(node: str) -> Command:
    """Return a watch command that waits a few seconds for all queued commands on a node to end."""
    return _watch_lock(node, RUNNING)


def watch_backlog(node: str) -> Command:
    """Return a watch command that waits a few seconds for all queued commands on a node to start."""
    return _watch_lock(node, BACKLOG)


def _watch_lock(node: str, name: str) -> Command:
    argv = ("flock", "-w", f"{_WATCH_SECONDS:g}", f"{FOLDER}/{name}", "true")
    return Command(node, argv, 2 * _WATCH_SECONDS)
