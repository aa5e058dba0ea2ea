"""TASKS: native commands that were started detached on the node, and how they ended."""

from __future__ import annotations

from dataclasses import dataclass
from itertools import pairwise

from parsers import task_log
from parsers.errors import ParseError
from pvefleet.core import failure_words
from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.sources import Answers, Source

FOLDER = "/var/lib/pvefleet/tasks"
"""One folder per task: when it began, what it printed, and how it ended."""
UNIT = "pvefleet-task-"
"""How the name of a task's unit begins."""
STAT = "stat"
"""In the folder of one of many tasks: what the kernel said of its process when that began."""


@dataclass(frozen=True, slots=True)
class DetachedTask:
    """One command, as its node knows it.

    Attributes:
        exit: None while it runs, and where it was killed or its node restarted.
        upid: the name of Proxmox VE's own task in it; empty where it has none.
        status: Proxmox VE's word on how that task ended, such as ``OK`` or an error; None without an end.
        said: the last line that was printed.
        why: the line that says why it has failed; empty where that is not told.
    """

    name: str
    runs: bool
    exit: int | None
    upid: str
    status: str | None
    said: str
    why: str = ""

    @property
    def failure(self) -> str:
        """Why it failed; empty while it runs, or well. Its status decides, where there is one: exit statuses lie."""
        if self.runs:
            return ""
        if self.status is not None:
            return "" if self.status == "OK" or self.status.startswith("WARNINGS:") else self.why or self.status
        if self.upid or self.exit is None:
            return "the task was interrupted"
        return "" if self.exit == 0 else f"{self.why or self.said or 'no output'} (exit status {self.exit})"


_NAME = "detached-tasks"
_LINES = 40
"""Where a task has failed, so much of its log is read: the reason stands before what it cleaned up."""

# Hundreds of these may be looked at again and again, while their node has better things to do: what `read` reads costs
# a call for each character, and most of them are seen to by one process.
_OF_MANY = f"""\
nl='
'
seen= IFS=$nl
for line in $(grep -Hs . */{STAT}); do
  task=${{line%%/*}} was=${{line#*:}}
  if [ "$was" != "$seen" ]; then
    seen=$was now= unit=inactive IFS=' '
    read -r now 2>/dev/null <"/proc/${{was%% *}}/stat"
    set -- ${{was##*") "}}
    began=${{20}}
    set -- ${{now##*") "}}
    [ "${{20-}}" != "$began" ] || unit=active
    IFS=$nl
  fi
  said= exit=
  [ ! -s "$task/exit" ] || read -r exit 2>/dev/null <"$task/exit"
  case $exit in ''|0) lines=1 ;; *) lines={_LINES} ;; esac
  [ ! -s "$task/log" ] || said=$(tail -n $lines "$task/log")
  # One that has ended well is gone.
  [ -d "$task" ] || continue
  printf 'task %s\nunit %s\n' "$task" "$unit"
  [ -z "$exit" ] || echo "exit $exit"
  case $said in *"$nl"*) printf '%s\\n' "$said" | sed 's/^/said /' ;; *) echo "said $said" ;; esac
done
unset IFS
"""

_UNITS = f"""\
for began in */began; do
  [ -r "$began" ] || continue
  task=${{began%/*}}
  unit={UNIT}$task
  # The unit first: one that has ended has written its exit status before.
  printf "task %s\nunit %s\n" "$task" "$(systemctl is-active "$unit")"
  [ ! -r "$task/exit" ] || printf "exit %s\n" "$(cat "$task/exit")"
  # The unit's own journal names the task beyond doubt; the list of tasks may have several of its kind.
  upid=$(journalctl -q --no-pager -o cat -u "$unit" --since "@$(cat "$began")" |
    sed -n 's/.*starting task \\(UPID:[^ ]*\\).*/\\1/p' | head -n 1)
  log=$task/log
  if [ -n "$upid" ]; then
    printf "upid %s\n" "$upid"
    start=${{upid#UPID:*:*:*:}} start=${{start%%:*}}
    log=/var/log/pve/tasks/${{start#???????}}/$upid
  fi
  tail -n {_LINES} "$log" 2>/dev/null | sed 's/^/said /'
done
"""

SOURCES = (Source(_NAME, f"cd {FOLDER} 2>/dev/null || exit 0\n{_OF_MANY}{_UNITS}", 4),)


def detached(answers: Answers) -> Seen[tuple[DetachedTask, ...]]:
    """Return the node's detached tasks, those that have ended included."""
    return answers.read(_NAME, FOLDER, _parse)


def _parse(text: str) -> tuple[DetachedTask, ...]:
    lines = text.splitlines()
    starts = [at for at, line in enumerate(lines) if line.startswith("task ")]
    if lines and starts[:1] != [0]:
        raise ParseError(_NAME, "expected a task name", excerpt=text[:80])
    return tuple(_task(lines[at:end]) for at, end in pairwise((*starts, len(lines))))


def _task(lines: list[str]) -> DetachedTask:
    found = dict(line.partition(" ")[::2] for line in lines if not line.startswith("said "))
    exit_ = found.get("exit", "")
    if "unit" not in found:
        raise ParseError(_NAME, "the state of the task's unit is missing", excerpt="\n".join(lines)[:80])
    printed = [line[5:] for line in lines if line.startswith("said ")]
    log = task_log.read("".join(f"{line}\n" for line in printed))
    upid = found.get("upid", "")
    return DetachedTask(
        name=found["task"],
        runs=not exit_ and found["unit"] in ("active", "activating", "deactivating"),
        # What a full disk has left of it says nothing, and hides no other task.
        exit=int(exit_) if exit_.isdecimal() else None,
        upid=upid,
        status=log.status if upid else None,
        said=next((line.strip() for line in reversed(log.lines) if line.strip()), ""),
        why=_why(printed, exit_, upid),
    )


def _why(printed: list[str], exit_: str, upid: str) -> str:
    """Return the line that says why a task has failed. Of one of Proxmox VE's own, its status does where no other."""
    if upid:
        return failure_words.error(printed)
    return failure_words.reason(printed) if exit_ not in ("", "0") else ""


TASKS = ParsedSection("tasks", SOURCES, detached)
"""Native commands that were started detached on the node, and their results."""
