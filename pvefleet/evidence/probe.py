"""Probe unresponsive nodes by TCP, ping and LRM status, in one round trip per vantage point.

The same script runs on a peer and on this host. All probes run in parallel, and each has a timeout.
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
"""Seconds without a response after which a probe counts as silent. A live node may need that long."""
_GREETING_SECONDS = 1.5
_HANG_UPS = 3
_REPORT_SECONDS = 2.5
"""The delay before reading the LRM status, which changes every few seconds: as late as the other probes allow."""

# A port forwarder accepts every connection, so only an SSH banner counts there. It closes the connection if the far end
# refuses, but also when it has given up on a dead host. So the probe retries: a dead host is then silent.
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
"""Errors from bash that mean that no connection was attempted. ping reports these with a separate exit status."""

_HERE = Source("here", "true", 1)


@dataclass(frozen=True, slots=True)
class ProbeScript:
    """The script that probes the suspects from this host, or from a peer, which also reads their LRM status."""

    suspects: tuple[Suspect, ...]
    peer: bool
    script: str
    seconds: float


def question(suspects: Sequence[Suspect], *, peer: bool) -> ProbeScript:
    """Return the script that probes *suspects*, for a peer or for this host."""
    sources: list[Source] = []
    for number, suspect in enumerate(suspects):
        for index, place in enumerate(suspect.from_peers if peer else suspect.from_here):
            sources += [_source(number, index, kind, place) for kind, _ in place.paths]
        if peer:
            path = f"/etc/pve/nodes/{suspect.pve_name}/lrm_status"
            report = f"sleep {_REPORT_SECONDS}; {read_once(path)}"
            sources.append(Source(f"agent-{number}", report, _REPORT_SECONDS + 2, needs_pmxcfs=True))
    probe = pmxcfs.PROBE if peer else _HERE
    return ProbeScript(tuple(suspects), peer, compose(sources, probe), script_seconds(sources, probe))


def ask(node: Node, asked: ProbeScript, *, vantage: str, nonce: str) -> Mapping[str, Probed]:
    """Run the probes on *node*, which the results call *vantage*. Return the results by the suspect's name."""
    result = script(node, asked.script, nonce, timeout=asked.seconds)
    try:
        answers = decode(result.stdout, nonce)
    except BrokenOff as broken:
        raise OutcomeUnknown(node.name, f"{vantage}: {broken}") from broken
    return {
        suspect.name: _probed(answers, asked, number, suspect, vantage) for number, suspect in enumerate(asked.suspects)
    }


def _source(number: int, at: int, way: Way, place: Place) -> Source:
    host, port = shlex.quote(place.endpoint.host), place.endpoint.port
    if way is Way.PING:
        return Source(f"ping-{number}-{at}", _PING.format(host=host), SILENCE)
    return Source(f"tcp-{number}-{at}", f"exec bash -c {shlex.quote(_TCP)} tcp {host} {port}", SILENCE)


def _probed(answers: Answers, asked: ProbeScript, number: int, suspect: Suspect, vantage: str) -> Probed:
    results = []
    for index, place in enumerate(suspect.from_peers if asked.peer else suspect.from_here):
        for kind, address in place.paths:
            answer = answers.by_name[f"{kind.value}-{number}-{index}"]
            sign, why = _ping(answer) if kind is Way.PING else _tcp(answer, forwarded=place.endpoint.is_loopback)
            results.append(Look(vantage, kind, address, sign, why))
    if not asked.peer:
        return Probed(tuple(results))
    agent = answers.read(f"agent-{number}", f"/etc/pve/nodes/{suspect.pve_name}/lrm_status", lrm_status.read)
    return Probed(tuple(results), agent)


def _tcp(answer: Answer, *, forwarded: bool) -> tuple[Sign, str]:
    """Interpret a TCP probe. Any response from the probed host, even a refused connection, is a sign of life."""
    lines = answer.stdout.decode("utf-8", "replace").splitlines()
    error = answer.stderr.decode("utf-8", "replace")
    greeting = next((line.removeprefix("greeting ") for line in lines if line.startswith("greeting ")), None)
    if greeting is not None:
        return Sign.ALIVE, f"banner received: {greeting.strip()}"
    if "Connection refused" in error:
        return (Sign.UNKNOWN, "the forwarded port is closed") if forwarded else (Sign.ALIVE, "connection refused")
    if "connected" in lines and not forwarded:
        return Sign.ALIVE, "connection accepted"
    if "connected" in lines:
        if "silent" in lines or answer.timed_out:
            return Sign.SILENT, "no response via forwarded port"
        return Sign.UNKNOWN, "the port forwarder closed the connection"
    if answer.timed_out or "Connection timed out" in error:
        return Sign.SILENT, "timed out"
    if "No route to host" in error:
        return Sign.SILENT, "no route to host"
    local_error = next((text for text in _NOWHERE if text in error), "")
    return Sign.UNKNOWN, local_error or _last(answer)


def _ping(answer: Answer) -> tuple[Sign, str]:
    if answer.exit == 0:
        return Sign.ALIVE, "reply received"
    if answer.exit == _NO_REPLY or answer.timed_out:
        return Sign.SILENT, "no reply"
    return Sign.UNKNOWN, "ping is not installed" if answer.exit == _NOT_FOUND else _last(answer)


def _last(answer: Answer) -> str:
    lines = (answer.stderr or answer.stdout).decode("utf-8", "replace").strip().splitlines()
    return lines[-1][:120] if lines else f"exit status {answer.exit}"
