"""Looking for silent nodes: TCP, ping, and the last words of their HA agents, in one round trip per vantage point.

The same script runs on a peer and on this machine; everything in it has a limit, and all of it runs side by side.
"""

from __future__ import annotations

import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from parsers import lrm_status
from pvefleet.core.errors import OutcomeUnknown
from pvefleet.core.evidence import Look, Sign, Way
from pvefleet.core.node import Node
from pvefleet.core.remote_files import script
from pvefleet.evidence.evidence_probe import Place, Probed, Suspect
from pvefleet.facts import pmxcfs
from pvefleet.facts.sources import Answer, Answers, BrokenOff, Source, compose, decode, read_once, script_seconds

SILENCE = 3.0
"""Seconds for which a node has to be silent: one that lives may take so long to answer."""
_GREETING_SECONDS = 1.5
_HANG_UPS = 3
_REPORT_SECONDS = 2.5
"""An HA agent reports every few seconds: its last report is read as late as it costs no time."""

# A forwarder accepts whatever stands behind it: there only the greeting counts. It hangs up where the far end refuses,
# and also where it gave up on a dead one, so it is asked again: the dead one is silent then.
_TCP = f"""\
for try in $(seq {_HANG_UPS}); do
  exec 3<>"/dev/tcp/$1/$2" || exit 1
  echo connected
  IFS= read -r -t {_GREETING_SECONDS} -n 200 greeting <&3
  ended=$?
  exec 3>&-
  [ -z "$greeting" ] || {{ echo "greeting $greeting"; exit 0; }}
  [ "$ended" -le 128 ] || {{ echo silent; exit 0; }}
  echo closed
done
"""
_PING = "ping -n -q -c 2 -i 0.5 -W 1 {host}"
_NO_REPLY = 1
_NOT_FOUND = 127
_NOWHERE = ("Network is unreachable", "not known", "name resolution", "No address associated", "Invalid argument")
"""What bash says where it could not even try. The same words of ping end with an exit status of their own."""

_HERE = Source("here", "true", 1)


@dataclass(frozen=True, slots=True)
class ProbeScript:
    """The script that looks for some nodes from a peer, which is asked for more, or from this machine."""

    suspects: tuple[Suspect, ...]
    peer: bool
    script: str
    seconds: float


def question(suspects: Sequence[Suspect], *, peer: bool) -> ProbeScript:
    """Return the question after *suspects*, for peers or for this machine."""
    sources: list[Source] = []
    for number, suspect in enumerate(suspects):
        for at, place in enumerate(suspect.from_peers if peer else suspect.from_here):
            sources += [_source(number, at, way, place) for way, _ in place.paths]
        if peer:
            path = f"/etc/pve/nodes/{suspect.pve_name}/lrm_status"
            report = f"sleep {_REPORT_SECONDS}; {read_once(path)}"
            sources.append(Source(f"agent-{number}", report, _REPORT_SECONDS + 2, needs_pmxcfs=True))
    probe = pmxcfs.PROBE if peer else _HERE
    return ProbeScript(tuple(suspects), peer, compose(sources, probe), script_seconds(sources, probe))


def ask(node: Node, asked: ProbeScript, *, vantage: str, nonce: str) -> Mapping[str, Probed]:
    """Look for the suspects from *node*, called *vantage* in the looks; return what was seen, by the suspect's name."""
    result = script(node, asked.script, nonce, timeout=asked.seconds)
    try:
        answers = decode(result.stdout, nonce)
    except BrokenOff as broken:
        raise OutcomeUnknown(node.name, f"{vantage}: {broken}") from broken
    return {one.name: _probed(answers, asked, number, one, vantage) for number, one in enumerate(asked.suspects)}


def _source(number: int, at: int, way: Way, place: Place) -> Source:
    host, port = shlex.quote(place.endpoint.host), place.endpoint.port
    if way is Way.PING:
        return Source(f"ping-{number}-{at}", _PING.format(host=host), SILENCE)
    return Source(f"tcp-{number}-{at}", f"exec bash -c {shlex.quote(_TCP)} tcp {host} {port}", SILENCE)


def _probed(answers: Answers, asked: ProbeScript, number: int, suspect: Suspect, vantage: str) -> Probed:
    looks = []
    for at, place in enumerate(suspect.from_peers if asked.peer else suspect.from_here):
        for way, where in place.paths:
            answer = answers.by_name[f"{way.value}-{number}-{at}"]
            sign, why = _ping(answer) if way is Way.PING else _tcp(answer, forwarded=place.endpoint.is_loopback)
            looks.append(Look(vantage, way, where, sign, why))
    if not asked.peer:
        return Probed(tuple(looks))
    agent = answers.read(f"agent-{number}", f"/etc/pve/nodes/{suspect.pve_name}/lrm_status", lrm_status.read)
    return Probed(tuple(looks), agent)


def _tcp(answer: Answer, *, forwarded: bool) -> tuple[Sign, str]:
    """Say what a TCP connection means: whatever comes back from the other machine, a refusal too, is life."""
    said = answer.stdout.decode("utf-8", "replace").splitlines()
    error = answer.stderr.decode("utf-8", "replace")
    greeting = next((line.removeprefix("greeting ") for line in said if line.startswith("greeting ")), None)
    if greeting is not None:
        return Sign.ALIVE, f"banner received: {greeting.strip()}"
    if "Connection refused" in error:
        return (Sign.UNKNOWN, "the forwarded port is closed") if forwarded else (Sign.ALIVE, "connection refused")
    if "connected" in said and not forwarded:
        return Sign.ALIVE, "connection accepted"
    if "connected" in said:
        if "silent" in said or answer.timed_out:
            return Sign.SILENT, "no response via forwarded port"
        return Sign.UNKNOWN, "the port forwarder closed the connection"
    if answer.timed_out or "Connection timed out" in error:
        return Sign.SILENT, "timed out"
    if "No route to host" in error:
        return Sign.SILENT, "no route to host"
    nowhere = next((text for text in _NOWHERE if text in error), "")
    return Sign.UNKNOWN, nowhere or _last(answer)


def _ping(answer: Answer) -> tuple[Sign, str]:
    if answer.exit == 0:
        return Sign.ALIVE, "reply received"
    if answer.exit == _NO_REPLY or answer.timed_out:
        return Sign.SILENT, "no reply"
    return Sign.UNKNOWN, "ping is not installed" if answer.exit == _NOT_FOUND else _last(answer)


def _last(answer: Answer) -> str:
    lines = (answer.stderr or answer.stdout).decode("utf-8", "replace").strip().splitlines()
    return lines[-1][:120] if lines else f"exit status {answer.exit}"
