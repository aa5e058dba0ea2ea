"""The shell scripts through which every change runs on a node: lease, epoch, intent, commands and result.

Each node has the directory ``/var/lib/pvefleet`` (0700). It contains ``lock`` (held with flock while a script runs),
``lease`` (the run that may act, and the cluster in which the lease was taken) and ``runs/ID/`` with ``header``,
``journal``, ``pause``, ``expected`` and ``out``. Every write is synced before anything depends on it.

A lease that cannot be deleted, as on a read-only file system, is void while ``/run`` has a copy of it.
"""

from __future__ import annotations

import base64
import re
import shlex
from collections.abc import Sequence
from dataclasses import dataclass
from enum import IntEnum
from math import inf

from pvefleet.core.failure_reason import failure_reason, last_message, specific_reason
from pvefleet.core.node_runtime.revert_timer import FIRED
from pvefleet.core.node_runtime.scripts import shell_script
from pvefleet.engine import queued_tasks
from pvefleet.engine.commands import REFUSED, Command, with_hidden_input
from pvefleet.engine.journal import CLOSED_PATTERN
from pvefleet.facts.agent.alerts import SETTINGS_FILE
from pvefleet.facts.pve.fingerprint import CA_CERTIFICATE
from pvefleet.facts.runs.held_run import HAS_LEASE, VOID_LEASE
from pvefleet.facts.task_logs import WITHOUT_OPTIONS

_EXIT_LINE = re.compile(r"exit (\d+)")
_IDLE_TIMES = re.compile(r"([\d.]+) ([\d.]+)")
_ALERTS = "alerts"
BACKUPS = "/var/lib/pvefleet/backups"
BASE = "/var/lib/pvefleet"
_MTIME_TOLERANCE = 0.05
"""Seconds by which a file's modification time may lag behind the clock."""
MAX_KEPT_RUNS = 100
"""The number of runs to keep. Open runs are always kept."""
CLUSTER_LOCK = "/etc/pve/priv/lock/pvefleet"


class GuardStatus(IntEnum):
    """Exit statuses of the guarded scripts. Any other status means that the script itself was killed."""

    OK = 0
    BUSY = 91
    """A command of this or another run is still running on the node."""
    HELD = 92
    """Another run holds the lease. The script prints that lease."""
    STALE = 93
    """A newer epoch of the same run has taken over, or the lease is gone."""
    PAUSED = 94
    """A pause was requested for this run."""
    DISK = 95
    """The lease or the journal could not be written, so nothing was run."""


SET_ENVIRONMENT = "export LC_ALL=C.UTF-8 PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin\n"
_HEAD = shell_script(
    __package__,
    "guard.sh",
    SET_ENVIRONMENT,
    BASE=BASE,
    VOID_LEASE=VOID_LEASE,
    BUSY=GuardStatus.BUSY,
    DISK=GuardStatus.DISK,
)
"""The start of every guarded script. Unless stated otherwise, the arguments are run, epoch and lock timeout."""

_REQUIRE_LEASE = f"""\
{_HEAD}\
if [ "$held_run" != "$run" ] || [ "$held_epoch" != "$epoch" ]; then
  echo "the lease is held by ${{held_run:-no run}}${{held_by:+ ($held_by)}}, attempt $held_epoch"
  exit {GuardStatus.STALE}
fi
"""

_TAKE = shell_script(
    __package__, "take_lease.sh", _HEAD, VOID_LEASE=VOID_LEASE, HELD=GuardStatus.HELD, STALE=GuardStatus.STALE
)
_RELEASE_LOCKS = shell_script(__package__, "release_locks.sh", CLUSTER_LOCK=CLUSTER_LOCK)
_CLUSTER_LOCK = shell_script(
    __package__, "take_cluster_lock.sh", CLUSTER_LOCK=CLUSTER_LOCK, CLOSED_PATTERN=CLOSED_PATTERN, HELD=GuardStatus.HELD
)


RELEASE = _HEAD + _RELEASE_LOCKS
"""Releases the lease and the cluster-wide lock."""
TAKE_CLUSTER_LOCK = _REQUIRE_LEASE + _CLUSTER_LOCK
"""Takes only the lock in /etc/pve."""
PAUSE = f'set -u\n[ -d "{BASE}/runs/$1" ] && : >"{BASE}/runs/$1/pause"\n'
"""Asks the run given as the only argument to stop before its next step. Does not wait for any lock."""


def take_lease_script(*, cluster_lock: bool) -> str:
    """Return the script that takes the lease. Extra arguments: the owner and, optionally, the cluster's fingerprint."""
    report = f'echo "$idle_times"\n[ ! -e {SETTINGS_FILE} ] || echo {_ALERTS}\n'
    return _TAKE + (_CLUSTER_LOCK if cluster_lock else "") + report


def has_alerts(output: str) -> bool:
    """Check whether the node has alerts configured, from the output of :func:`take_lease_script`."""
    return _ALERTS in output.split()


def reports_read_only(output: str) -> bool:
    """Check whether a script that ended with :attr:`GuardStatus.DISK` has quoted the C library's text for EROFS."""
    return "Read-only file system" in output


def announce_script(line: str) -> str:
    """Return the script that replaces a run's announcement. It does not wait for the lock, which a command may hold."""
    return f"""\
umask 077
{SET_ENVIRONMENT}\
cd {BASE} && read -r run epoch _ <lease && [ "$run $epoch" = "$1 $2" ] && cd "runs/$run" || exit {GuardStatus.STALE}
printf '%s\\n' {shlex.quote(line)} >expected.new && mv -T expected.new expected
"""


def lease_idle_seconds(output: str) -> float:
    """Return the seconds since a lease was last taken or released, from the output of :func:`take_lease_script`."""
    times = output.strip().removesuffix(_ALERTS).strip()
    if times == "ever":
        return inf
    match = _IDLE_TIMES.fullmatch(times)
    return max(0.0, float(match[1]) - float(match[2]) - _MTIME_TOLERANCE) if match else 0.0


def start_journal_script(header: str, first: str) -> str:
    """Return the script that starts a journal and prunes old runs. Extra argument: a summary for the system log."""
    return f'{write_header_script(header, [first])}logger -t pvefleet -- "$4" 2>/dev/null || true\n{_PRUNE}'


_PRUNE = f"""\
[ ! -d {BASE}/runs ] || (
  cd {BASE}/runs && set -- * && [ $# -gt {MAX_KEPT_RUNS} ] && ls -r | tail -n +{MAX_KEPT_RUNS + 1} \
| sed 's|$|/journal|' |
    xargs -r -d '\\n' grep -lsE {shlex.quote(CLOSED_PATTERN)} -- | sed 's|/journal$||' | xargs -r -d '\\n' rm -rf --
) 2>/dev/null || true
"""
"""Deletes old closed runs. It starts only a few processes, even for thousands of runs."""


def write_header_script(header: str, lines: Sequence[str] = ()) -> str:
    """Return the script that writes or replaces a run's header, and appends *lines* to its journal."""
    return f'{_REQUIRE_LEASE}put "$dir/header" {shlex.quote(header)} || unwritable\n' + (
        _append_lines(lines) if lines else ""
    )


def backup_script(program: str) -> str:
    """Return the script that runs the Python backup *program*. Extra argument: the procedure's name."""
    return f'{_REQUIRE_LEASE}python3 -ISB - "$run" "$4" <<\'end of program\'\n{program}\nend of program\n'


def append_script(lines: Sequence[str], *, summary: str = "", over: bool = False, pauses: bool = False) -> str:
    """Return the script that appends lines to the journal.

    It also writes *summary* to the system log, releases the lease if the run is *over*, and with *pauses* keeps queued
    commands from starting.
    """
    log_command = f"logger -t pvefleet -- {shlex.quote(summary)} 2>/dev/null || true\n" if summary else ""
    pause = ': >"$dir/pause"\n' if pauses else ""
    return _REQUIRE_LEASE + _append_lines(lines) + pause + log_command + (_RELEASE_LOCKS if over else "")


def annotate_script(line: str) -> str:
    """Return the script that appends an entry of phase RESULT to a journal, also after the lease was released."""
    return f'{_HEAD}[ -e "$dir/journal" ] || exit 0\n{_append_lines([line])}'


def _append_lines(lines: Sequence[str]) -> str:
    """Return shell code that appends lines to the journal, and exits if that fails."""
    return f"note {shlex.quote(chr(10).join(lines))} || unwritable\n"


@dataclass(frozen=True, slots=True)
class StepCommands:
    """The commands of one step on one node, with the journal lines to write before and after them.

    A failed command skips the remaining ones, unless *continues_after_failure*. A command that refuses (see
    ``may_refuse``) always does.
    """

    commands: Sequence[Command]
    intent: str
    result: str
    continues_after_failure: bool = False


def commands_script(parts: Sequence[StepCommands], *, nonce: str, before: Sequence[str] = ()) -> str:
    """Return the script that runs the commands of several steps on one node, in order.

    The pending journal lines in *before* and then all intents are synced to disk before the first command. Output goes
    to a file and is printed at the end, so that a lost connection does not kill the commands;
    :func:`split_step_output` splits it at *nonce*. The lock is held until the last command has ended, even if the
    script is killed. Queued commands are submitted together, after all other commands have ended.
    """
    earlier = _append_lines(before) if before else ""
    lines = [
        _REQUIRE_LEASE,
        f'[ ! -e "$dir/pause" ] || {{\n{earlier}echo "a pause was requested"\nexit {GuardStatus.PAUSED}\n}}\n',
        _append_lines([*before, *(part.intent for part in parts)]),
        ': >"$dir/out" || unwritable\nresults=\nset --\n',
    ]
    submissions = []
    for number, part in enumerate(parts):
        queued = [command for command in part.commands if command.queued]
        lines.append("declined= skip=\n")
        lines += [_run(command, part.continues_after_failure) for command in part.commands if not command.queued]
        add_result = f'[ -n "$declined" ] || results="$results\n"{shlex.quote(part.result)}'
        if queued:
            submissions.append(queued_tasks.Submission(number, part.result, queued))
            lines.append(f'if [ -z "$skip" ]; then set -- "$@" {number}; else {add_result}; fi\n')
        else:
            lines.append(f"{add_result}\n")
        lines.append(f'printf \'@%s %s %s\\n\' {nonce} {number} "$declined" >>"$dir/out"\n')
    if submissions:
        lines.append(queued_tasks.submit_script(submissions, nonce=nonce))
    lines += ['[ -z "$results" ] || note "${results#?}"\n', f'{WITHOUT_OPTIONS} "$dir/out"\n', "exit 0\n"]
    return "".join(lines)


def _run(command: Command, continues_after_failure: bool) -> str:
    source, before = "</dev/null", ""
    argv: Sequence[str] = ("timeout", "-k", "5", f"{command.timeout:g}", *command.argv)
    if command.stdin:
        # printf is built into the shell, so the input is not an argument of any process.
        before = f"printf %s {shlex.quote(base64.b64encode(command.stdin).decode())} | base64 -d | "
        source = ""
        if not command.public_stdin:
            argv = with_hidden_input(argv)
    # The subshell holds the lock and the command does not, so that a daemon that it starts cannot keep the lock.
    run = f'{before}{shlex.join(argv)} {source} >>"$dir/out" 2>&1 9>&-; said=$?; echo "exit $said" >>"$dir/out"'
    on_refusal = f"{REFUSED}) declined=yes skip=yes ;; " if command.may_refuse else ""
    on_failure = "" if continues_after_failure else "*) skip=yes ;; "
    return f'[ -n "$skip" ] || ({run}; exit "$said")\ncase $? in 0) ;; {on_refusal}{on_failure}esac\n'


def split_step_output(output: str, nonce: str) -> dict[int, tuple[str, bool]]:
    """Split the output of :func:`commands_script`.

    Return, by step number, the step's output and whether a command refused.

    Each command's exit status is on its own line. Steps that the script did not reach are missing.
    """
    found: dict[int, tuple[str, bool]] = {}
    text, *parts = output.split(f"@{nonce} ")
    for part in parts:
        marker, _, following = part.partition("\n")
        number, _, declined = marker.partition(" ")
        before, refused = found.get(int(number), ("", False))
        found[int(number)] = (before + text, refused or declined == "yes")
        text = following
    return found


def first_failure(output: str) -> str:
    """Return the error of the first failed command in one step's output, or an empty string if none failed."""
    printed: list[str] = []
    for line in output.splitlines():
        exit_line = _EXIT_LINE.fullmatch(line)
        if exit_line is None:
            printed.append(line)
        elif exit_line[1] == "0":
            printed.clear()
        else:
            last = failure_reason(printed)
            why = specific_reason(last, last, printed)
            return f"{why} (exit status {exit_line[1]})" if why else f"exit status {exit_line[1]}"
    return ""


def count_ended_commands(output: str) -> int:
    """Return how many commands have run or were submitted, from one step's output."""
    return sum(1 for line in output.splitlines() if _EXIT_LINE.fullmatch(line))


def last_output_line(output: str) -> str:
    """Return the last line that a command printed in one step's output."""
    lines = [line for line in output.splitlines() if not _EXIT_LINE.fullmatch(line)]
    return last_message(lines) or "no output"


_CLUSTER = f"""\
sum=$(sha256sum /etc/corosync/authkey 2>/dev/null)
printf '@%s cluster\\n%s:' "$nonce" "${{sum%% *}}"
# A read of /etc/pve can hang so that the reader cannot be killed. Such a reader is abandoned.
place=$(mktemp -d /run/pvefleet.XXXXXXXX 2>/dev/null || mktemp -d) && mkfifo "$place/sum" && {{
  (timeout -k 1 2 sh -c 'sum=$(sha256sum {CA_CERTIFICATE}); echo "${{sum%% *}}" >"$1"' sh "$place/sum") \\
    >/dev/null 2>&1 </dev/null &
  timeout 1 cat "$place/sum"
  rm -rf "$place"
}}
printf '\\n'
"""
"""Prints the fingerprint of the node's cluster."""


def list_runs_script() -> str:
    """Return the script that prints a node's lease, run headers, journals and cluster fingerprint.

    Its arguments are a nonce that frames the output and, optionally, one run id.
    """
    return f"""\
set -u
{SET_ENVIRONMENT}\
nonce=$1 only=${{2:-*}}
{_CLUSTER}\
! {HAS_LEASE} || {{ printf '@%s lease\\n' "$nonce"; cat {BASE}/lease; }}
# One process reads all files, and prints the name of each before its content.
[ ! -d {BASE}/runs ] || (
  cd {BASE}/runs && printf '%s\\0' $only/header $only/journal $only/{FIRED} |
    xargs -0 sed -s -e "1i@$nonce file" -e 1F --
  echo
) 2>/dev/null
printf '@%s end\\n' "$nonce"
"""


def script_timeout(commands: Sequence[Command]) -> float:
    """Return the maximum duration of the script from :func:`commands_script`, in seconds."""
    queued = max((command.timeout + 6 for command in commands if command.queued), default=0.0)
    return sum(command.timeout + 6 for command in commands if not command.queued) + queued + 15
