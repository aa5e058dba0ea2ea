"""Probe unresponsive nodes by TCP, ping and LRM status, in one round trip per peer.

All probes run in parallel, and each has a timeout. :mod:`pvefleet.cli.evidence.local_probe` probes from this host.
"""

from __future__ import annotations

import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from parsers import lrm_status
from pvefleet.core.errors import OutcomeUnknown
from pvefleet.core.evidence import ProbeMethod, ProbeResult, ProbeSign
from pvefleet.core.node import Node
from pvefleet.core.remote_files import run_script
from pvefleet.facts.pve import pmxcfs
from pvefleet.facts.sources import (
    Answer,
    Answers,
    BrokenOff,
    Source,
    compose_script,
    decode_answers,
    read_once,
    script_seconds,
)
from pvefleet.model.evidence.probe_types import ProbeAddress, ProbeRound, Suspect

PROBE_TIMEOUT = 3.0
"""Seconds without a response after which a probe counts as silent. A live node may need that long."""
BANNER_TIMEOUT = 1.5
TCP_ATTEMPTS = 3
_LRM_READ_DELAY = 2.5
"""The delay before reading the LRM status, which changes every few seconds: as late as the other probes allow."""

# A port forwarder accepts every connection, so only an SSH banner counts there. It closes the connection if the far end
# refuses, but also when it has given up on a dead host. So the probe retries: a dead host is then silent.
_TCP = f"""\
for try in $(seq {TCP_ATTEMPTS}); do
  exec 3<>"/dev/tcp/$1/$2" || exit 1
  echo connected
  IFS= read -r -t {BANNER_TIMEOUT} -n 200 greeting <&3
  ended=$?
  exec 3>&-
  [ -z "$greeting" ] || {{ echo "greeting $greeting"; exit 0; }}
  [ "$ended" -le 128 ] || {{ echo silent; exit 0; }}
  echo closed
done
"""
PING_OPTIONS = ("-n", "-q", "-c", "2", "-i", "0.5", "-W", "1")
_NO_REPLY = 1
_NOT_FOUND = 127
_LOCAL_ERRORS = ("Network is unreachable", "not known", "name resolution", "No address associated", "Invalid argument")
"""Errors from bash that mean that no connection was attempted. ping reports these with a separate exit status."""


@dataclass(frozen=True, slots=True)
class ProbeScript:
    """The script that probes the suspects from a peer, and reads their LRM status."""

    suspects: tuple[Suspect, ...]
    script: str
    seconds: float


def build_probe_script(suspects: Sequence[Suspect]) -> ProbeScript:
    """Return the script that probes *suspects* from a peer."""
    sources: list[Source] = []
    for number, suspect in enumerate(suspects):
        for index, place in enumerate(suspect.from_peers):
            sources += [_source(number, index, kind, place) for kind, _ in place.paths]
        path = f"/etc/pve/nodes/{suspect.pve_name}/lrm_status"
        report = f"sleep {_LRM_READ_DELAY}; {read_once(path)}"
        sources.append(Source(f"agent-{number}", report, _LRM_READ_DELAY + 2, needs_pmxcfs=True))
    return ProbeScript(tuple(suspects), compose_script(sources, pmxcfs.PROBE), script_seconds(sources, pmxcfs.PROBE))


def run_probes(node: Node, probe_script: ProbeScript, *, vantage: str, nonce: str) -> Mapping[str, ProbeRound]:
    """Run the probes on *node*, which the results call *vantage*. Return the results by the suspect's name."""
    result = run_script(node, probe_script.script, nonce, timeout=probe_script.seconds)
    try:
        answers = decode_answers(result.stdout, nonce)
    except BrokenOff as broken:
        raise OutcomeUnknown(node.name, f"{vantage}: {broken}") from broken
    return {
        suspect.name: _probed(answers, number, suspect, vantage) for number, suspect in enumerate(probe_script.suspects)
    }


def _source(number: int, index: int, kind: ProbeMethod, place: ProbeAddress) -> Source:
    host, port = shlex.quote(place.endpoint.host), place.endpoint.port
    if kind is ProbeMethod.PING:
        return Source(f"ping-{number}-{index}", f"ping {' '.join(PING_OPTIONS)} {host}", PROBE_TIMEOUT)
    return Source(f"tcp-{number}-{index}", f"exec bash -c {shlex.quote(_TCP)} tcp {host} {port}", PROBE_TIMEOUT)


def _probed(answers: Answers, number: int, suspect: Suspect, vantage: str) -> ProbeRound:
    results = []
    for index, place in enumerate(suspect.from_peers):
        for kind, address in place.paths:
            answer = answers.by_name[f"{kind.value}-{number}-{index}"]
            sign, why = (
                _ping(answer) if kind is ProbeMethod.PING else _tcp(answer, forwarded=place.endpoint.is_loopback)
            )
            results.append(ProbeResult(vantage, kind, address, sign, why))
    agent = answers.read(f"agent-{number}", f"/etc/pve/nodes/{suspect.pve_name}/lrm_status", lrm_status.read)
    return ProbeRound(tuple(results), agent)


def _tcp(answer: Answer, *, forwarded: bool) -> tuple[ProbeSign, str]:
    """Interpret a TCP probe. Any response from the probed host, even a refused connection, is a sign of life."""
    lines = answer.stdout.decode("utf-8", "replace").splitlines()
    error = answer.stderr.decode("utf-8", "replace")
    greeting = next((line.removeprefix("greeting ") for line in lines if line.startswith("greeting ")), None)
    if greeting is not None:
        return ProbeSign.ALIVE, f"banner received: {greeting.strip()}"
    if "Connection refused" in error:
        return (
            (ProbeSign.UNKNOWN, "the forwarded port is closed")
            if forwarded
            else (ProbeSign.ALIVE, "connection refused")
        )
    if "connected" in lines and not forwarded:
        return ProbeSign.ALIVE, "connection accepted"
    if "connected" in lines:
        if "silent" in lines or answer.timed_out:
            return ProbeSign.SILENT, "no response via forwarded port"
        return ProbeSign.UNKNOWN, "the port forwarder closed the connection"
    if answer.timed_out or "Connection timed out" in error:
        return ProbeSign.SILENT, "timed out"
    if "No route to host" in error:
        return ProbeSign.SILENT, "no route to host"
    local_error = next((text for text in _LOCAL_ERRORS if text in error), "")
    return ProbeSign.UNKNOWN, local_error or _last_line(answer)


def _ping(answer: Answer) -> tuple[ProbeSign, str]:
    if answer.exit == 0:
        return ProbeSign.ALIVE, "reply received"
    if answer.exit == _NO_REPLY or answer.timed_out:
        return ProbeSign.SILENT, "no reply"
    return ProbeSign.UNKNOWN, "ping is not installed" if answer.exit == _NOT_FOUND else _last_line(answer)


def _last_line(answer: Answer) -> str:
    lines = (answer.stderr or answer.stdout).decode("utf-8", "replace").strip().splitlines()
    return lines[-1][:120] if lines else f"exit status {answer.exit}"
