"""Sources of facts: shell fragments that only read, run side by side on a node in one round trip.

Every fragment has its own limit in seconds. One that does not end, not even after SIGKILL (a read from a hung
/etc/pve can be unkillable), is left behind on the node and costs its limit once; the others' answers still arrive.
The script also samples the node's load, before and after its sources.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cache, partial
from typing import TypeVar

from parsers.errors import ParseError
from pvefleet.core.remote_files import READ_WHOLE
from pvefleet.facts import load
from pvefleet.facts.observation import Problem, ProblemKind, Seen

T = TypeVar("T")

_NAME = re.compile(r"[a-z][a-z0-9-]*\Z")
_ONE_COMMAND = re.compile(r"[a-z][a-z-]*( [\w./:=,-]+)+\Z")
"""A program and its arguments: it needs no shell of its own."""
_TAR_CHANGED = 1
"""GNU tar's exit status where a file was replaced or removed while it read."""
_TIMED_OUT = frozenset({124, 137})
_NOT_FOUND = 127
_TOO_MUCH = 153
"""SIGXFSZ: what it printed filled its share of the node's memory, in which answers wait."""
_MOST_BLOCKS = 200_000
"""About 100 MB, in the blocks of 512 bytes that sh counts. No cluster's answers come near."""


@dataclass(frozen=True, slots=True)
class Source:
    """One thing to read on a node.

    Attributes:
        name: unique key of the answer: lower-case letters, digits, dashes.
        shell: POSIX shell text; its standard input is empty.
        seconds: it is stopped after this long.
        needs_pmxcfs: skip it where the probe of /etc/pve fails or hangs.
        quick: reads some small files and waits for nobody. All of these take turns in one shell, which costs the node
            half; the longest of their limits is the limit of all. Those that it cuts off count as stopped, each.
    """

    name: str
    shell: str
    seconds: float
    needs_pmxcfs: bool = False
    quick: bool = False


@dataclass(frozen=True, slots=True)
class Answer:
    """What one source gave. The exit status is None where it never ended, or was skipped as /etc/pve did not answer."""

    exit: int | None
    stdout: bytes
    stderr: bytes
    skipped: bool = False

    @property
    def timed_out(self) -> bool:
        """Was it stopped, or left behind, at its limit?"""
        return not self.skipped and (self.exit is None or self.exit in _TIMED_OUT)


def scaled(seconds: int) -> str:
    """Return shell text for a timeout inside a source, which grows with the node's load as the source's own does."""
    return f"$(({seconds} * ${{slowdown:-1}}))"


def read_once(path: str) -> str:
    """Return shell text that prints a file of the cluster file system as it is now, and of one version."""
    return f"{READ_WHOLE} if={shlex.quote(path)}"


def read_generated(path: str) -> str:
    """Return shell text that prints a JSON file that pmxcfs makes up when it is read, by a single read as well.

    One that grows while it is read is cut off. A whole one has its last brace by itself.
    """
    return (
        f"for n in 1 2 3 4 5; do all=$({read_once(path)}) || exit; "
        "case $all in *'\n}') break ;; esac; done; printf '%s\\n' \"$all\""
    )


_HEAD = f"""\
set -u
umask 077
ulimit -c 0
ulimit -f {_MOST_BLOCKS}
flood={_TOO_MUCH}
export LC_ALL=C.UTF-8 TZ=UTC
PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
nonce=$1
{load.SAMPLE}\
print_load() {{ printf '\\n@%s {load.NAME} 0\\n%s\\n@%s stderr\\n' "$nonce" "$load" "$nonce"; }}
sample_load
"""

_DEFER = """\
if [ -n "$busy" ]; then print_load; printf '\\n@%s end 0 0\\n' "$nonce"; exit; fi
"""

_RUNNER = """\
began=$(date +%s.%N)
d=$(mktemp -d /run/pvefleet.XXXXXXXX 2>/dev/null || mktemp -d) || exit 90
watch=
trap 'rm -rf "$d"; [ -z "$watch" ] || kill "$watch" 2>/dev/null' EXIT
mkfifo "$d/ended" || exit 90
exec 3<>"$d/ended"
job() {
  name=$1 seconds=$2
  shift 2
  timeout -k 1 "$seconds" "$@" >"$d/$name.out" 2>"$d/$name.err" </dev/null 3>&-
  echo $? >"$d/$name.rc"
  echo "$name" >&3
}
turns() {
  seconds=$1 text=$2; shift 2
  d=$d timeout -k 1 "$seconds" /bin/sh -c "$text" >/dev/null 2>&1 </dev/null 3>&-
  for n in "$@"; do echo "$n" >&3; done
}
skip() {
  for n in "$@"; do echo skipped >"$d/$n.rc"; echo "$n" >&3; done
}
"""

_TAIL = """\
(trap 'kill "$nap" 2>/dev/null; exit' TERM
 sleep "$limit" & nap=$!
 wait "$nap"; echo deadline >&3) >/dev/null 2>&1 </dev/null &
watch=$!
while [ "$jobs" -gt 0 ] && read -r name <&3; do
  [ "$name" != deadline ] || break
  jobs=$((jobs - 1))
done
sample_load
printf '\\n@%s stderr\\n' "$nonce" >"$d/stderr"
set --
for name in $names; do
  rc=lost
  [ ! -s "$d/$name.rc" ] || read -r rc <"$d/$name.rc"
  printf '\\n@%s %s %s\\n' "$nonce" "$name" "$rc" >"$d/$name.head"
  set -- "$@" "$d/$name.head"
  [ "$rc" = "$flood" ] || [ ! -s "$d/$name.out" ] || set -- "$@" "$d/$name.out"
  set -- "$@" "$d/stderr"
  [ ! -s "$d/$name.err" ] || set -- "$@" "$d/$name.err"
done
# Whoever asked may be gone: what was written here goes all the same.
trap '' PIPE
cat "$@"
print_load
printf '\\n@%s end %s %s\\n' "$nonce" "$began" "$(date +%s.%N)"
"""

_GRACE = 1.5
"""Seconds between the longest limit and giving up on a fragment that even SIGKILL does not end."""


def compose(sources: Sequence[Source], probe: Source, *, defer_if_busy: bool = False, slowdown: int = 1) -> str:
    """Return the script that runs *sources* side by side; its ``$1`` is the nonce that frames the answers.

    *probe* asks /etc/pve for a sign of life. It runs like any other source; those with ``needs_pmxcfs`` wait for it and
    are skipped unless it exits 0.

    Args:
        defer_if_busy: on a node that may be busy, start no source and report only the load.
        slowdown: the factor for timeouts inside the sources; see :func:`scaled`.
    """
    everything = (probe, *sources)
    names = [source.name for source in everything]
    if len(set(names) - {load.NAME}) != len(names) or not all(_NAME.match(name) for name in names):
        raise ValueError(f"source names must be unique and plain: {names}")
    free = [source for source in sources if not source.needs_pmxcfs]
    bound = [source for source in sources if source.needs_pmxcfs]
    lines = [
        _HEAD,
        _DEFER if defer_if_busy else "",
        _RUNNER,
        f"export slowdown={slowdown}\n",
        f"names='{' '.join(names)}' jobs={len(names)} limit={script_seconds(sources, probe) - 1}\n",
    ]
    lines += [f"({job}) >/dev/null 2>&1 </dev/null &\n" for job in _jobs(free)]
    lines.append(f"(\n{_job(probe)}\n")
    if bound:
        lines.append(f'if read -r rc <"$d/{probe.name}.rc" && [ "$rc" = 0 ]; then\n')
        lines += [f"({job}) &\n" for job in _jobs(bound)]
        lines.append("else\nskip " + " ".join(source.name for source in bound) + "\nfi\n")
    lines.append(") >/dev/null 2>&1 </dev/null &\n")
    lines.append(_TAIL)
    return "".join(lines)


def script_seconds(sources: Sequence[Source], probe: Source) -> float:
    """Return how long the composed script may take at the very most, in seconds."""
    free = max((source.seconds for source in sources if not source.needs_pmxcfs), default=0.0)
    bound = max((source.seconds for source in sources if source.needs_pmxcfs), default=0.0)
    return max(free, probe.seconds + bound) + 1 + _GRACE


def extend_timeouts(
    sources: Sequence[Source], probe: Source, *, slowdown: int, max_seconds: float
) -> tuple[tuple[Source, ...], Source]:
    """Return *sources* and *probe* with their timeouts multiplied by *slowdown*; no timeout gets shorter.

    The probe and the sources that wait for it share *max_seconds*.
    """

    def extend(source: Source, cap: float) -> Source:
        return replace(source, seconds=max(source.seconds, min(source.seconds * slowdown, cap)))

    probe = extend(probe, max_seconds / 2)
    after_probe = max_seconds - probe.seconds
    return tuple(extend(source, after_probe if source.needs_pmxcfs else max_seconds) for source in sources), probe


def _jobs(sources: Sequence[Source]) -> list[str]:
    """Return the shell commands that run *sources*, to be started side by side."""
    quick = [source for source in sources if source.quick]
    jobs = [_job(source) for source in sources if not source.quick]
    if quick:
        text = "".join(
            f'(\n{one.shell}\n) >"$d/{one.name}.out" 2>"$d/{one.name}.err"; echo $? >"$d/{one.name}.rc"\n'
            for one in quick
        )
        seconds, names = max(one.seconds for one in quick), " ".join(one.name for one in quick)
        jobs.append(f"turns {seconds:g} {shlex.quote(text)} {names}")
    return jobs


def _job(source: Source) -> str:
    command = source.shell if _ONE_COMMAND.match(source.shell) else f"/bin/sh -c {shlex.quote(source.shell)}"
    return f"job {source.name} {source.seconds:g} {command}"


class Alike:
    """Values of answers that several nodes gave byte for byte alike: each such text is parsed once and kept once.

    With thousands of guests, sixteen copies of one list would cost sixteen times the time and the memory.
    """

    def __init__(self) -> None:
        self._parsed = cache(lambda parser, text: parser(text))

    def once(self, parser: Callable[[str], T]) -> Callable[[str], T]:
        """Return *parser* with a memory: a text that it has read before gives the very same value."""
        return partial(self._parsed, parser)


@dataclass(frozen=True, slots=True)
class Answers:
    """All answers of one node; its own clock around the reading is in seconds since the epoch."""

    by_name: Mapping[str, Answer]
    began: float
    ended: float
    missing: str = "not included in this older recording"
    """Why an answer is not among them."""

    @property
    def load_samples(self) -> bytes:
        """The node's load samples; empty in a recording that has none."""
        return self.by_name[load.NAME].stdout if load.NAME in self.by_name else b""

    def read(
        self,
        name: str,
        source: str,
        parser: Callable[[str], T],
        *,
        exits: Sequence[int] = (0,),
        absent: Sequence[str] = (),
    ) -> Seen[T]:
        """Return what *parser* makes of the answer called *name*.

        Args:
            source: the native command or file, as an operator would name it.
            exits: exit statuses that come with a full answer.
            absent: texts on standard error that mean that the thing does not exist there.
        """
        answer = self.by_name.get(name)
        if answer is None:
            return Seen(source, problem=Problem(ProblemKind.NOT_READ, self.missing))
        if answer.skipped:
            return Seen(source, problem=Problem(ProblemKind.SKIPPED, "/etc/pve is unavailable"))
        if answer.timed_out:
            return Seen(source, problem=Problem(ProblemKind.TIMED_OUT, f"{source} timed out"))
        if answer.exit == _TOO_MUCH:
            return Seen(source, problem=Problem(ProblemKind.FAILED, f"{source} exceeded the output size limit"))
        said = answer.stderr.decode("utf-8", "replace").strip()
        if answer.exit not in exits:
            gone = answer.exit == _NOT_FOUND or any(text in said for text in absent)
            kind = ProblemKind.ABSENT if gone else ProblemKind.FAILED
            first = said.splitlines()[0] if said else f"{source} exited with status {answer.exit}"
            return Seen(source, problem=Problem(kind, first))
        try:
            return Seen(source, parser(answer.stdout.decode("utf-8", "replace")))
        except ParseError as error:
            return Seen(source, problem=Problem(ProblemKind.NOT_UNDERSTOOD, str(error)))

    def read_archive(self, name: str, source: str, parser: Callable[[bytes], T]) -> Seen[T]:
        """Return what *parser* makes of the answer called *name*, which has an archive of tar in it."""
        return self.read(name, source, lambda _: parser(self.by_name[name].stdout), exits=(0, _TAR_CHANGED))


class BrokenOff(ValueError):
    """The script's output has no end mark: the answer is not whole."""


def decode(output: bytes, nonce: str) -> Answers:
    """Take the composed script's *output* apart; BrokenOff where its end is missing."""
    parts = re.split(rb"\n@" + re.escape(nonce.encode()) + rb" ([^\n]*)\n", output)
    heads = [head.decode("ascii", "replace").split() for head in parts[1::2]]
    bodies = parts[2::2]
    if not heads or heads[-1][0] != "end" or len(heads[-1]) != 3:
        raise BrokenOff("the node's response was incomplete")
    by_name: dict[str, Answer] = {}
    for at in range(0, len(heads) - 1, 2):
        name, status = heads[at]
        code = int(status) if status.isdigit() else None
        by_name[name] = Answer(code, bodies[at], bodies[at + 1], skipped=status == "skipped")
    return Answers(by_name, float(heads[-1][1]), float(heads[-1][2]))
