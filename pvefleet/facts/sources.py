"""Sources of facts: read-only shell fragments that run in parallel on a node, in one round trip.

Every source has a timeout. A source that survives even SIGKILL (a read from a hung /etc/pve can be unkillable) is left
behind on the node. It delays the poll once, by its timeout, and the answers of the other sources still arrive.
The script also samples the node's load, before and after its sources.

Starting processes is what makes a poll slow on a busy node. A source therefore costs at most one subshell, and sources
with similar timeouts share one ``timeout`` process.
"""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import cache, partial
from math import inf
from typing import Any, TypeVar

from parsers.errors import ParseError
from pvefleet.core.remote_files import SINGLE_READ
from pvefleet.facts import load, stalls
from pvefleet.facts.observation import Problem, ProblemKind, Seen

T = TypeVar("T")

_NAME = re.compile(r"[a-z][a-z0-9-]*\Z")
_TAR_CHANGED = 1
"""GNU tar's exit status if a file was replaced or removed while tar read it."""
_EXPIRED = 124
_TIMED_OUT = frozenset({_EXPIRED, 137})
_NOT_FOUND = 127
_OUTPUT_LIMIT_EXCEEDED = 153
"""Exit status after SIGXFSZ: the output exceeded its size limit. Answers are buffered in the node's memory."""
_MAX_OUTPUT_BLOCKS = 200_000
"""Output limit per source: about 100 MB, in sh's blocks of 512 bytes. Real answers are far smaller."""


@dataclass(frozen=True, slots=True)
class Source:
    """A command or file to read on a node.

    Attributes:
        name: unique key of the answer: lower-case letters, digits and dashes.
        shell: POSIX shell text. It runs in a subshell with empty standard input, so ``$$`` is not its own PID.
        seconds: the timeout. It is up to a third longer if the source shares it with another source.
        needs_pmxcfs: skip the source if the probe of /etc/pve fails or hangs.
        quick: the source only reads small files and waits for no other process. Quick sources run one after another,
            under the longest of their timeouts. A source that has not finished by then counts as timed out.
        inline: run this quick source as a shell function, which saves the subshell. It must use ``return`` instead of
            ``exit``, and nothing that ends or alters a shell: ``exec``, arithmetic on file content, a lasting ``IFS``.
            Its variables and working directory remain for the quick sources after it, and so would the named
            arguments of a script file.
    """

    name: str
    shell: str
    seconds: float
    needs_pmxcfs: bool = False
    quick: bool = False
    inline: bool = False


@dataclass(frozen=True, slots=True)
class Answer:
    """The result of one source. *exit* is None if the source never ended, or was skipped for a lack of /etc/pve."""

    exit: int | None
    stdout: bytes
    stderr: bytes
    skipped: bool = False

    @property
    def timed_out(self) -> bool:
        """Whether the source was stopped, or left behind, at its timeout."""
        return not self.skipped and (self.exit is None or self.exit in _TIMED_OUT)


def scaled_timeout(seconds: int) -> str:
    """Return shell text for a timeout inside a source. Like the source's own timeout, it grows with the node's load."""
    return f"$(({seconds} * ${{slowdown:-1}}))"


def read_once(path: str) -> str:
    """Return shell text that prints the current content of a file in /etc/pve, without mixing two versions."""
    return f"{SINGLE_READ} if={shlex.quote(path)}"


def if_listed(path: str, command: str) -> str:
    """Return shell text that runs *command* if /etc/pve lists *path*, and has exit status 3 if it lists nothing.

    Unlike ``test -e``, the listing proves that *path* does not exist. It starts no process.
    """
    return f"set -- /etc/pve/*\ncase \" $* \" in ' /etc/pve/* ') (exit 3) ;; *' {path} '*) {command} ;; esac"


def read_generated(path: str) -> str:
    """Return shell text that prints a JSON file that pmxcfs generates on access, with a single read.

    A file that grows during the read is truncated, and is read again. A complete file ends in a line with only a brace.
    """
    return (
        f"for n in 1 2 3 4 5; do all=$({read_once(path)}); rc=$?; "
        "case $rc$all in [!0]* | *'\n}') break ;; esac; done; [ $rc = 0 ] && printf '%s\\n' \"$all\""
    )


CAN_LIST = """\
can_list() { set -- "$1/" "$1"/.*; [ "$2" != "$1.*" ] || ls "$1" >/dev/null; }
"""
"""Defines ``can_list DIRECTORY``. Call it after a glob: a glob cannot tell an empty directory from an unreadable one.

It starts no process if the shell finds the entry ``.`` in the directory.
"""

_UPTIME_MS = "${up%.*} * 1000 + 1${up#*.}0"
"""Milliseconds of ``$up``, plus a constant: the leading 1 keeps a fraction such as 08 from being read as octal."""
PRINT_CLOCK = f"""\
if [ -n "${{_clock_base-}}" ] && read -r up _ </proc/uptime; then
  now=$((_clock_base + {_UPTIME_MS}))
  printf '%d.%03d\\n' $((now / 1000)) $((now % 1000))
else
  date +%s.%N
fi
"""
"""Prints the node's time to within 10 ms. It adds the elapsed uptime to the script's start, which needs no process."""

_HEAD = f"""\
set -u
umask 077
ulimit -c 0
ulimit -f {_MAX_OUTPUT_BLOCKS}
flood={_OUTPUT_LIMIT_EXCEEDED}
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

_RUNNER = f"""\
began=$(date +%s.%N)
if {{ read -r up _ </proc/uptime; }} 2>/dev/null; then
  nanoseconds=${{began#*.}}
  export _clock_base=$((${{began%.*}} * 1000 + 1$nanoseconds / 1000000 - 999 - ({_UPTIME_MS})))
fi
scratch=/run/pvefleet.$nonce.$$
d=$scratch.
true 2>/dev/null >"$scratch" || {{ scratch=$(mktemp -d) || exit 90; d=$scratch/; }}
trap 'rm -rf "$scratch" "$scratch".*' EXIT
export _answers="$d"
"""
"""``$d`` is the prefix of the temporary files. Only root can create files in /run, so they need no directory there."""

_SUPERVISOR = f"""\
_jobs=
_expire() {{
  trap '' URG TERM
  for _job in $_jobs; do
    if kill -0 "${{_job#*:}}"; then echo {_EXPIRED} >"$_answers${{_job%:*}}.rc"; else _collect; fi
  done
  kill -TERM "-$PPID"
  wait
  exit
}}
_collect() {{ wait "${{_job#*:}}"; echo $? >"$_answers${{_job%:*}}.rc"; }}
trap _expire URG
"""
"""Start of the shell that runs a group of sources under one ``timeout``. ``$_jobs`` lists them as ``NAME:PID``.

``timeout`` signals its whole process group. It sends SIGURG, which the sources ignore, so that the supervisor can first
record which sources have finished: a source that exits on SIGTERM must not pass for one that answered. The supervisor
then sends SIGTERM, and ``timeout`` sends SIGKILL a second later. The supervisor touches nothing that can hang, so it
always ends, even if a source is unkillable.
"""
_COLLECT = "for _job in $_jobs; do _collect; done\n"
_QUICK_JOB = "_quick"
"""Name of the job that runs the quick sources one after another. It is not a valid source name."""

_TAIL = f"""\
wait
}} >/dev/null 2>&1 </dev/null
{stalls.SAMPLE_AGAIN}\
sample_load
printf '\\n@%s stderr\\n' "$nonce" >"${{d}}stderr"
set --
for name in $names; do
  rc=lost
  [ ! -s "$d$name.rc" ] || read -r rc <"$d$name.rc"
  printf '\\n@%s %s %s\\n' "$nonce" "$name" "$rc" >"$d$name.head"
  set -- "$@" "$d$name.head"
  [ "$rc" = "$flood" ] || [ ! -s "$d$name.out" ] || set -- "$@" "$d$name.out"
  set -- "$@" "${{d}}stderr"
  [ ! -s "$d$name.err" ] || set -- "$@" "$d$name.err"
done
# Remove the temporary files even if the client has disconnected.
trap '' PIPE
cat "$@"
print_load
printf '\\n@%s end %s ' "$nonce" "$began"
{PRINT_CLOCK}"""

_GRACE = 1.5
"""Seconds allowed for starting the sources and sending the answers."""
_SHARED_TIMEOUT_RATIO = 1.34
"""A source shares the ``timeout`` process of another source whose timeout is at most this many times as long."""
_MAX_GROUP_CHARACTERS = 120_000
"""The sources that share a ``timeout`` process are one argument, which Linux limits to 128 KiB."""


def compose_script(sources: Sequence[Source], probe: Source, *, defer_if_busy: bool = False, slowdown: int = 1) -> str:
    """Return the script that runs *sources* in parallel. Its ``$1`` is the nonce that delimits the answers.

    *probe* checks that /etc/pve responds. It runs like any other source. Sources with ``needs_pmxcfs`` wait for the
    probe and are skipped unless it exits with 0.

    Args:
        defer_if_busy: on a node that may be busy, start no source and report only the load.
        slowdown: the factor for timeouts inside the sources; see :func:`scaled_timeout`.
    """
    all_sources = (probe, *sources)
    names = [source.name for source in all_sources]
    if len(set(names) - {load.NAME}) != len(names) or not all(_NAME.match(name) for name in names):
        raise ValueError(f"source names must be unique and plain: {names}")
    independent = [source for source in sources if not source.needs_pmxcfs]
    after_probe = [source for source in sources if source.needs_pmxcfs]
    lines = [
        _HEAD,
        _DEFER if defer_if_busy else "",
        stalls.SAMPLE if slowdown > 1 else "",
        _RUNNER,
        f"export slowdown={slowdown}\n",
        f"names='{' '.join(names)}'\n{{\n",
    ]
    lines += [f"{command} &\n" for command in _group_commands(independent)]
    lines += [f"{command}\n" for command in _group_commands([probe])]
    if after_probe:
        lines.append(f'if read -r rc <"${{d}}{probe.name}.rc" && [ "$rc" = 0 ]; then\n')
        lines += [f"{command} &\n" for command in _group_commands(after_probe)]
        skipped = " ".join(source.name for source in after_probe)
        lines.append(f'else\nfor name in {skipped}; do echo skipped >"$d$name.rc"; done\nfi\n')
    lines.append(_TAIL)
    return "".join(lines)


def script_seconds(sources: Sequence[Source], probe: Source) -> float:
    """Return the maximum duration of the composed script, in seconds."""
    independent = max((source.seconds for source in sources if not source.needs_pmxcfs), default=0.0)
    after_probe = max((source.seconds for source in sources if source.needs_pmxcfs), default=0.0)
    return max(independent, probe.seconds + after_probe) + 1 + _GRACE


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


def _group_commands(sources: Sequence[Source]) -> list[str]:
    """Return the shell commands that run *sources*: one ``timeout`` and supervisor per group of similar timeouts."""
    jobs = [(source.seconds, source.name, _command(source)) for source in sources if not source.quick]
    if quick := [source for source in sources if source.quick]:
        sequence = "".join(f'{_command(source)}; echo $? >"${{_answers}}{source.name}.rc"\n' for source in quick)
        jobs.append((max(source.seconds for source in quick), _QUICK_JOB, f"(\n{sequence})"))
    groups: list[tuple[float, str]] = []
    for seconds, name, command in sorted(jobs, key=lambda job: -job[0]):
        job = f'{command} &\n_jobs="$_jobs {name}:$!"\n'
        timeout, text = groups[-1] if groups else (inf, "")
        if timeout <= seconds * _SHARED_TIMEOUT_RATIO and len(text) + len(job) <= _MAX_GROUP_CHARACTERS:
            groups[-1] = timeout, text + job
        else:
            groups.append((seconds, job))
    return [
        f"timeout -s URG -k 1 {timeout:g} /bin/sh -c {shlex.quote(_SUPERVISOR + text + _COLLECT)}"
        for timeout, text in groups
    ]


def _command(source: Source) -> str:
    """Return shell text that runs *source*. A subshell costs one process, which the source's last command replaces."""
    inline = source.quick and source.inline
    command = f"_source() {{\n{source.shell}\n}}\n_source" if inline else f"(\n{source.shell}\n)"
    return f'{command} >"${{_answers}}{source.name}.out" 2>"${{_answers}}{source.name}.err"'


class ParseCache:
    """A cache that parses and stores identical output from several nodes only once.

    With thousands of guests, sixteen copies of the guest list would cost sixteen times the time and memory.
    """

    def __init__(self) -> None:
        self._parsed = cache(lambda parser, text: parser(text))

    def cached(self, parser: Callable[[str], T]) -> Callable[[str], T]:
        """Return a caching version of *parser*, which returns the same object for a text that it has parsed before."""
        return partial(self._parsed, parser)


@dataclass(frozen=True, slots=True)
class Answers:
    """All answers of one node. *began* and *ended* are times by the node's clock, in seconds since the epoch."""

    by_name: Mapping[str, Answer]
    began: float
    ended: float
    missing: str = "not included in this older recording"
    """The reason to report for an answer that is not in :attr:`by_name`."""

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
        """Parse the answer called *name* with *parser*, and return the value or the reason why there is none.

        Args:
            source: the native command or file, as an operator would name it.
            exits: exit statuses that indicate a complete answer.
            absent: texts on standard error which mean that the file or service does not exist on the node.
        """
        answer = self.by_name.get(name)
        if answer is None:
            return Seen(source, problem=Problem(ProblemKind.NOT_READ, self.missing, was_polled=bool(self.by_name)))
        if answer.skipped:
            return Seen(source, problem=Problem(ProblemKind.SKIPPED, "/etc/pve is unavailable"))
        if answer.timed_out:
            return Seen(source, problem=Problem(ProblemKind.TIMED_OUT, f"{source} timed out"))
        if answer.exit == _OUTPUT_LIMIT_EXCEEDED:
            return Seen(source, problem=Problem(ProblemKind.FAILED, f"{source} exceeded the output size limit"))
        stderr = answer.stderr.decode("utf-8", "replace").strip()
        if answer.exit not in exits:
            is_absent = answer.exit == _NOT_FOUND or any(text in stderr for text in absent)
            kind = ProblemKind.ABSENT if is_absent else ProblemKind.FAILED
            message = stderr.splitlines()[0] if stderr else f"{source} exited with status {answer.exit}"
            return Seen(source, problem=Problem(kind, message, is_program_missing=answer.exit == _NOT_FOUND))
        return observe(source, lambda: parser(answer.stdout.decode("utf-8", "replace")))

    def read_if_requested(self, name: str, source: str, parser: Callable[[str], T]) -> Seen[T] | None:
        """Parse the answer called *name* like :meth:`read`, or return None if there is no such answer."""
        return self.read(name, source, parser) if name in self.by_name else None

    def read_archive(self, name: str, source: str, parser: Callable[[bytes], T]) -> Seen[T]:
        """Parse the answer called *name*, which contains a tar archive, with *parser*."""
        return self.read(name, source, lambda _: parser(self.by_name[name].stdout), exits=(0, _TAR_CHANGED))


def observe(source: str, parse: Callable[[], T]) -> Seen[T]:
    """Return the result of *parse* as the observation of *source*. A ParseError becomes its problem."""
    try:
        return Seen(source, parse())
    except ParseError as error:
        return Seen(source, problem=Problem(ProblemKind.NOT_UNDERSTOOD, str(error)))


class BrokenOff(ValueError):
    """The script's output is incomplete: its end marker is missing."""


def decode_answers(output: bytes, nonce: str) -> Answers:
    """Split the composed script's *output* into answers. Raise :class:`BrokenOff` if the end marker is missing."""
    parts = re.split(rb"\n@" + re.escape(nonce.encode()) + rb" ([^\n]*)\n", output)
    headers = [head.decode("ascii", "replace").split() for head in parts[1::2]]
    bodies = parts[2::2]
    if not headers or headers[-1][0] != "end" or len(headers[-1]) != 3:
        raise BrokenOff("the node's response was incomplete")
    by_name: dict[str, Answer] = {}
    for index in range(0, len(headers) - 1, 2):
        name, status = headers[index]
        code = int(status) if status.isdigit() else None
        by_name[name] = Answer(code, bodies[index], bodies[index + 1], skipped=status == "skipped")
    return Answers(by_name, float(headers[-1][1]), float(headers[-1][2]))


@contextmanager
def expecting(name: str, reason: str, text: str) -> Iterator[None]:
    """Turn the errors that an unexpected *text* causes in the block into a ParseError of the parser *name*."""
    try:
        yield
    except (ValueError, LookupError, TypeError, AttributeError, RecursionError) as error:
        raise ParseError(name, reason, excerpt=text[:80]) from error


def from_json(name: str, text: str, build: Callable[[Any], T]) -> T:
    """Return the record that *build* makes of a program's JSON output. Raise ParseError for any other text."""
    with expecting(name, "unexpected output", text):
        return build(json.loads(text))


def matching_lines(name: str, reason: str, pattern: re.Pattern[str], lines: Iterable[str]) -> Iterator[re.Match[str]]:
    """Yield the match of each whole line. Raise a ParseError of the parser *name* for a line that does not match."""
    for line in lines:
        if not (match := pattern.fullmatch(line)):
            raise ParseError(name, reason, excerpt=line[:80])
        yield match


def values_by_label(name: str, reason: str, labels: Iterable[str], text: str) -> dict[str, list[str]]:
    """Return the values of the lines ``LABEL [VALUE]`` for each of *labels*. Raise ParseError for any other label."""
    found: dict[str, list[str]] = {label: [] for label in labels}
    for line in text.splitlines():
        label, _, value = line.partition(" ")
        if label not in found:
            raise ParseError(name, reason, excerpt=line[:80])
        found[label].append(value)
    return found


def yes_or_no(name: str, text: str) -> bool:
    """Parse ``yes`` or ``no``. Raise a ParseError of the parser *name* for any other text."""
    if text.strip() not in ("yes", "no"):
        raise ParseError(name, "expected yes or no", excerpt=text[:80])
    return text.strip() == "yes"
