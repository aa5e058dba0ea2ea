"""The shell text that every change goes through on a node: lease, epoch, intent, commands, result.

One folder per node, ``/var/lib/pvefleet`` (0700): ``lock`` (held by flock while anything acts), ``lease`` (who may
act, and which cluster it was taken in), ``runs/ID/`` with ``header``, ``journal``, ``pause``, ``out``. Whatever is
written is synced before anything rests on it.
"""

from __future__ import annotations

import base64
import re
import shlex
from collections.abc import Sequence
from dataclasses import dataclass
from enum import IntEnum
from math import inf

from pvefleet.core import failure_words
from pvefleet.engine import tasks
from pvefleet.engine.journal import OVER
from pvefleet.engine.procedure import REFUSED, Command
from pvefleet.facts.certificates import AUTHORITY

_ENDED = re.compile(r"exit (\d+)")
_CALM = re.compile(r"([\d.]+) ([\d.]+)")
BASE = "/var/lib/pvefleet"
_COARSE = 0.05
"""A file's time may be behind the clock by so many seconds."""
KEPT = 100
"""So many runs are kept, and those that are still open."""
CLUSTER_LOCK = "/etc/pve/priv/lock/pvefleet"


class Guard(IntEnum):
    """Exit statuses of the guarded scripts; any other one means that the script itself was stopped."""

    OK = 0
    BUSY = 91
    """A command of this or another run still acts on the node."""
    HELD = 92
    """Another run holds the lease; it is printed."""
    STALE = 93
    """A newer epoch of the same run has taken over, or the lease is gone."""
    PAUSED = 94
    """Somebody asked this run to pause."""
    DISK = 95
    """The journal could not be written: nothing was run."""


LANGUAGE = "export LC_ALL=C.UTF-8 PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin\n"
_HEAD = f"""\
set -u
umask 077
{LANGUAGE}\
base={BASE} run=$1 epoch=$2
dir=$base/runs/$run
unwritable() {{ echo "cannot write to $base"; exit {Guard.DISK}; }}
[ -d "$base/runs" ] || mkdir -p "$base/runs" || unwritable
exec 9>>"$base/lock" || unwritable
flock -w "$3" 9 || {{ echo "another pvefleet command is still running on this node"; exit {Guard.BUSY}; }}
held_run= held_epoch=0 held_by= held_in=
[ ! -s "$base/lease" ] || IFS='\t' read -r held_run held_epoch held_by held_in <"$base/lease"
put() {{
  # put FILE LINE: whole or not at all
  printf '%s\\n' "$2" >"$1.new" && sync "$1.new" && mv -T "$1.new" "$1" && sync "${{1%/*}}"
}}
note() {{
  # The empty line parts it from one that a full disk or a power cut has left unfinished.
  printf '\\n%s\\n' "$1" >>"$dir/journal" && sync "$dir/journal"
}}
"""
"""Its arguments are those of every script here, if not said otherwise: run, epoch, seconds to wait."""

_MINE = f"""\
{_HEAD}\
if [ "$held_run" != "$run" ] || [ "$held_epoch" != "$epoch" ]; then
  echo "the lease is held by ${{held_run:-no run}}${{held_by:+ ($held_by)}}, attempt $held_epoch"
  exit {Guard.STALE}
fi
"""

_TAKE = f"""\
{_HEAD}\
if [ -n "$held_run" ] && [ "$held_run" != "$run" ]; then
  printf '%s\\t%s\\t%s\\t%s\\n' "$held_run" "$held_epoch" "$held_by" "$held_in"
  exit {Guard.HELD}
fi
if [ "$held_run" = "$run" ] && [ "$held_epoch" -ge "$epoch" ]; then
  echo "attempt $held_epoch has taken over this run"
  exit {Guard.STALE}
fi
# Since when has nobody taken a lease here, or given one up? Both change this folder; without any run nobody ever has.
calm=ever
for one in "$base/runs"/*; do
  [ ! -e "$one" ] || calm="$(date +%s.%N) $(stat -c %.Y "$base")"
  break
done
mkdir -p "$dir" || unwritable
put "$base/lease" "$run\t$epoch\t$4${{5:+\t$5}}" || unwritable
[ ! -e "$dir/pause" ] || rm -f "$dir/pause"
"""

_GIVE_UP = f"""\
if [ "$held_run" = "$run" ] && [ "$held_epoch" = "$epoch" ]; then
  rm -f "$base/lease"
  sync "$base"
fi
if [ -e {CLUSTER_LOCK}/owner ] && [ "$(timeout 3 cat {CLUSTER_LOCK}/owner)" = "$run" ]; then
  # pmxcfs refuses for a moment when a node comes or goes.
  timeout 12 sh -c 'for pause in 0 0.3 1 2; do
    sleep $pause
    owner=$(cat "$1/owner" 2>/dev/null)
    [ "${{owner:-$2}}" = "$2" ] || break
    rm -f "$1/owner"
    if rmdir "$1" 2>/dev/null || [ ! -d "$1" ]; then break; fi
  done' sh {CLUSTER_LOCK} "$run"
fi
exit 0
"""

_CLUSTER_LOCK = f"""\
if timeout 5 mkdir {CLUSTER_LOCK} 2>/dev/null; then
  echo "$run" | timeout 5 tee {CLUSTER_LOCK}/owner >/dev/null || exit 1
else
  owner=$(timeout 3 cat {CLUSTER_LOCK}/owner 2>/dev/null)
  if [ -z "$owner" ]; then
    # Left by somebody who died between making it and signing it: pmxcfs gives it up once it is two minutes old.
    timeout 5 touch -d @0 {CLUSTER_LOCK} 2>/dev/null
    timeout 5 mkdir {CLUSTER_LOCK} 2>/dev/null || exit {Guard.HELD}
    echo "$run" | timeout 5 tee {CLUSTER_LOCK}/owner >/dev/null || exit 1
  elif [ "$owner" != "$run" ]; then
    # A run that is over has nothing to lock: without quorum it could not give its lock up.
    # Only its last entry counts, because run.undo opens a failed run again.
    if ! grep -s '"step":""' "$base/runs/$owner/journal" | tail -n 1 | grep -qE {shlex.quote(OVER)}; then
      echo "$owner"
      exit {Guard.HELD}
    fi
    echo "$run" | timeout 5 tee {CLUSTER_LOCK}/owner >/dev/null || exit 1
    # Somebody else may have found the same: who came last has it.
    sleep 0.3
    [ "$(timeout 3 cat {CLUSTER_LOCK}/owner 2>/dev/null)" = "$run" ] || exit {Guard.HELD}
  fi
fi
"""


RELEASE = _HEAD + _GIVE_UP
"""Gives up lease and cluster lock."""
TAKE_CLUSTER_LOCK = _MINE + _CLUSTER_LOCK
"""Takes the lock in /etc/pve alone."""
PAUSE = f'set -u\n[ -d "{BASE}/runs/$1" ] && : >"{BASE}/runs/$1/pause"\n'
"""Asks a run, its only argument, to stop before its next step. It waits for no lock."""


def take(*, cluster_lock: bool) -> str:
    """Return the script that takes the lease. More arguments: owner, and maybe the cluster's fingerprint."""
    return _TAKE + (_CLUSTER_LOCK if cluster_lock else "") + 'echo "$calm"\n'


def lease_idle_seconds(output: str) -> float:
    """Return for how many seconds nobody had taken a lease or given one up, by the output of :func:`take`."""
    if output.strip() == "ever":
        return inf
    told = _CALM.fullmatch(output.strip())
    return max(0.0, float(told[1]) - float(told[2]) - _COARSE) if told else 0.0


def begin(header: str, first: str) -> str:
    """Return the script that begins a run's journal and removes old ones. One more argument: a summary for the log."""
    return head(header, [first]) + 'logger -t pvefleet -- "$4" 2>/dev/null || true\n' + _prune(OVER)


def _prune(closed: str) -> str:
    """Return the shell text that lets go of old runs that are over, with a few processes for thousands of them."""
    return f"""\
[ ! -d {BASE}/runs ] || (
  cd {BASE}/runs && set -- * && [ $# -gt {KEPT} ] && ls -r | tail -n +{KEPT + 1} | sed 's|$|/journal|' |
    xargs -r -d '\\n' grep -lsE {shlex.quote(closed)} -- | sed 's|/journal$||' | xargs -r -d '\\n' rm -rf --
) 2>/dev/null || true
"""


def head(header: str, lines: Sequence[str] = ()) -> str:
    """Return the script that writes or replaces a run's header, and appends *lines* to its journal."""
    return f'{_MINE}put "$dir/header" {shlex.quote(header)} || unwritable\n' + (_note(lines) if lines else "")


def backup(program: str) -> str:
    """Return the script that makes a backup by a Python program. One more argument: the procedure."""
    return f'{_MINE}python3 -ISB - "$run" "$4" <<\'end of program\'\n{program}\nend of program\n'


def append(lines: Sequence[str], *, summary: str = "", over: bool = False, pauses: bool = False) -> str:
    """Return the script that appends lines to the journal. The options are those of ``Conductor.note``."""
    said = f"logger -t pvefleet -- {shlex.quote(summary)} 2>/dev/null || true\n" if summary else ""
    pause = ': >"$dir/pause"\n' if pauses else ""
    return _MINE + _note(lines) + pause + said + (_GIVE_UP if over else "")


def _note(lines: Sequence[str]) -> str:
    """Return the shell text that writes lines into the journal, or ends the script."""
    return f"note {shlex.quote(chr(10).join(lines))} || unwritable\n"


@dataclass(frozen=True, slots=True)
class Part:
    """What one step does on a node, and the journal's lines for before and after.

    A command that fails does not stop the next: the world is looked at afterwards. One that refuses, as it may, does.
    """

    commands: Sequence[Command]
    intent: str
    result: str


def act(parts: Sequence[Part], *, nonce: str, before: Sequence[str] = ()) -> str:
    """Return the script that runs steps on one node, one after another.

    All intents are on disk before the first command, behind the lines *before* that the journal still lacks. The output
    goes to a file first, so that a connection that dies does not kill the commands, and is printed at the end:
    :func:`split_step_output` takes it apart by the *nonce*. The lock stays held until the last of them has ended, even if this
    script is killed. Queued commands are begun together, when all others have ended.
    """
    earlier = _note(before) if before else ""
    lines = [
        _MINE,
        f'[ ! -e "$dir/pause" ] || {{\n{earlier}echo "a pause was requested"\nexit {Guard.PAUSED}\n}}\n',
        _note([*before, *(part.intent for part in parts)]),
        ': >"$dir/out" || unwritable\nresults=\nset --\n',
    ]
    begun = []
    for number, part in enumerate(parts):
        queued = [command for command in part.commands if command.queued]
        lines.append("declined=\n")
        lines += [_run(command) for command in part.commands if not command.queued]
        if queued:
            begun.append(tasks.Begun(number, part.result, queued))
            lines.append(f'[ -n "$declined" ] || set -- "$@" {number}\n')
        else:
            lines.append(f'[ -n "$declined" ] || results="$results\n"{shlex.quote(part.result)}\n')
        lines.append(f'printf \'@%s %s %s\\n\' {nonce} {number} "$declined" >>"$dir/out"\n')
    if begun:
        lines.append(tasks.begin(begun, nonce=nonce))
    lines += ['[ -z "$results" ] || note "${results#?}"\n', 'cat "$dir/out"\n', "exit 0\n"]
    return "".join(lines)


def _run(command: Command) -> str:
    source, before = "</dev/null", ""
    if command.stdin:
        before = f"printf %s {shlex.quote(base64.b64encode(command.stdin).decode())} | base64 -d | "
        source = ""
    argv = shlex.join(("timeout", "-k", "5", f"{command.timeout:g}", *command.argv))
    # The subshell keeps the lock, the command does not: a daemon that it starts must not hold it for ever.
    run = f'{before}{argv} {source} >>"$dir/out" 2>&1 9>&-; said=$?; echo "exit $said" >>"$dir/out"'
    look = f'[ "$?" -ne {REFUSED} ] || declined=yes\n' if command.may_refuse else ""
    return f'[ -n "$declined" ] || ({run}; exit "$said")\n{look}'


def split_step_output(output: str, nonce: str) -> dict[int, tuple[str, bool]]:
    """Return what the commands of each step printed, by the output of :func:`act`; and did one refuse?

    Each command's exit status has a line of its own. Steps that the script did not come to are missing.
    """
    found: dict[int, tuple[str, bool]] = {}
    text, *parts = output.split(f"@{nonce} ")
    for part in parts:
        ended, _, following = part.partition("\n")
        number, _, declined = ended.partition(" ")
        before, refused = found.get(int(number), ("", False))
        found[int(number)] = (before + text, refused or declined == "yes")
        text = following
    return found


def failure(output: str) -> str:
    """Return why the first command that failed did so, by what :func:`split_step_output` gives of a step; empty where none did."""
    printed: list[str] = []
    for line in output.splitlines():
        ended = _ENDED.fullmatch(line)
        if ended is None:
            printed.append(line)
        elif ended[1] == "0":
            printed.clear()
        else:
            why = failure_words.reason(printed)
            return f"{why} (exit status {ended[1]})" if why else f"exit status {ended[1]}"
    return ""


def last_output_line(output: str) -> str:
    """Return the last line that a command printed, of what :func:`split_step_output` gives."""
    lines = [line for line in output.splitlines() if not _ENDED.fullmatch(line)]
    return failure_words.last_words(lines) or "no output"


_CLUSTER = f"""\
sum=$(sha256sum /etc/corosync/authkey 2>/dev/null)
printf '@%s cluster\\n%s:' "$nonce" "${{sum%% *}}"
# /etc/pve may hang so that nothing ends whoever reads there: he is left behind.
place=$(mktemp -d /run/pvefleet.XXXXXXXX 2>/dev/null || mktemp -d) && mkfifo "$place/sum" && {{
  (timeout -k 1 2 sh -c 'sum=$(sha256sum {AUTHORITY}); echo "${{sum%% *}}" >"$1"' sh "$place/sum") \\
    >/dev/null 2>&1 </dev/null &
  timeout 1 cat "$place/sum"
  rm -rf "$place"
}}
printf '\\n'
"""
"""Prints which cluster the node is in."""


def runs(closed: str = "") -> str:
    """Return the script that prints what a node knows of runs: its lease, headers and journals, and its cluster.

    Its arguments are a nonce that frames them, and maybe the one run that is meant. With *closed*, the expression for a
    journal's line by which a run is over, it first lets go of old ones.
    """
    return f"""\
set -u
{LANGUAGE}\
nonce=$1 only=${{2:-*}}
{_CLUSTER}\
[ ! -s {BASE}/lease ] || {{ printf '@%s lease\\n' "$nonce"; cat {BASE}/lease; }}
{_prune(closed) if closed else ""}\
# One process for all files: each begins with a line that names it.
[ ! -d {BASE}/runs ] || (
  cd {BASE}/runs && printf '%s\\0' $only/header $only/journal | xargs -0 sed -s -e "1i@$nonce file" -e 1F --
  echo
) 2>/dev/null
printf '@%s end\\n' "$nonce"
"""


def seconds(commands: Sequence[Command]) -> float:
    """Return how long the script of :func:`act` may take at the very most, in seconds."""
    begun = max((command.timeout + 6 for command in commands if command.queued), default=0.0)
    return sum(command.timeout + 6 for command in commands if not command.queued) + begun + 15
