"""What every node finds out about every other one: asked on all of them at the same time, in one round trip each."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from importlib.resources import files
from typing import Any

from pvefleet.cluster.preflight import Pair, Pairs, Participant, Path
from pvefleet.core.errors import OutcomeUnknown, TimedOut
from pvefleet.core.node import Node, Outcome

LISTEN_SECONDS = 8.0
"""So long a node waits at most for the others' datagrams. Where all arrive it ends as soon as everybody knows."""
SECONDS = 16.0
"""The limit of the whole."""
TOGETHER_SECONDS = 2.0
"""Two nodes have to have listened at the same time for so long before silence between them says anything."""
SSH, API = 22, 8006


@dataclass(frozen=True, slots=True)
class Heard:
    """What the program answered on one node, and when that came by our own clock."""

    answer: Mapping[str, Any]
    ended: float


def look(
    participants: Sequence[Participant],
    fan_out: Callable[[Callable[[Node], Heard]], Sequence[Outcome[Heard]]],
    *,
    nonce: str,
    clock: Callable[[], float],
) -> Pairs:
    """Ask every participant, at most 255, about every other one.

    *fan_out* runs one function on all of them, in their order. By the *nonce*, hex digits, they know their datagrams
    from those of another look.
    """
    program = files("pvefleet.joining").joinpath("pairs_program.py").read_bytes()
    at = {one.name: number for number, one in enumerate(participants)}

    def ask(node: Node) -> Heard:
        question = json.dumps(_question(participants, at[node.name], nonce))
        result = node.run(("python3", "-I", "-S", "-", question), timeout=SECONDS + 2, stdin=program)
        try:
            return Heard(json.loads(result.stdout), clock())
        except ValueError:
            said = result.error_text.strip().splitlines()
            why = said[-1] if said else f"exit code {result.exit}"
            raise OutcomeUnknown(node.name, f"the connectivity test on {node.name} returned no result: {why}") from None

    outcomes = fan_out(ask)
    heard = {one.name: outcome.value for one, outcome in zip(participants, outcomes, strict=True) if outcome.value}
    silent = []
    for outcome in outcomes:
        if outcome.value is None:
            error = outcome.error or TimedOut(outcome.node, "the connectivity test timed out", seconds=outcome.seconds)
            silent.append((outcome.node, error.message))
    pairs = tuple(
        _pair(source, target, at, heard)
        for source in participants
        for target in participants
        if source is not target and source.name in heard
    )
    return Pairs(pairs, tuple(silent))


def _question(participants: Sequence[Participant], me: int, nonce: str) -> dict[str, Any]:
    mine = participants[me]
    return {
        "me": me,
        "nonce": nonce,
        "seconds": SECONDS,
        "listen": LISTEN_SECONDS,
        "ports": [SSH, API],
        "links": {end.link: {"address": end.address, "mtu": end.mtu, "port": end.port} for end in mine.ends},
        "peers": [
            {
                "at": number,
                "name": one.pve_name,
                "host": one.host,
                "links": {end.link: end.address for end in one.ends},
                # corosync complains about packets of members that it cannot read
                "listens": not (mine.member and one.member),
            }
            for number, one in enumerate(participants)
            if number != me
        ],
    }


def _pair(source: Participant, target: Participant, at: Mapping[str, int], heard: Mapping[str, Heard]) -> Pair:
    said, peer = heard[source.name].answer, at[target.name]
    names = {number: tuple(addresses) for number, addresses in said["names"]}
    ports = {(number, port): taken for number, port, taken in said["ports"]}
    pings = {(number, link): tuple(told) for number, link, *told in said["pings"]}
    far = {end.link: end.address for end in target.ends}
    paths = []
    for end in source.ends:
        if end.link in far:
            latency, whole, replies, sent = pings.get((peer, end.link), (None, False, 0, 0))
            arrived = _arrived(source, target, at[source.name], end.link, heard)
            whole_or_unseen = whole if latency is not None else None
            paths.append(
                Path(end.link, far[end.link], latency, end.mtu, whole_or_unseen, arrived, sent - replies, sent)
            )
    return Pair(
        source=source.name,
        target=target.name,
        resolves=names.get(peer),
        ssh=ports.get((peer, SSH)),
        api=ports.get((peer, API)),
        trusted=None,
        paths=tuple(paths),
    )


def _arrived(
    source: Participant, target: Participant, number: int, link: int, heard: Mapping[str, Heard]
) -> bool | None:
    """Did the target hear the source on a link? Silence counts only where both were there for long enough."""
    if target.name not in heard or (source.member and target.member):
        return None
    if [number, link] in heard[target.name].answer["heard"]:
        return True
    both = heard[source.name], heard[target.name]
    began = max(one.ended - one.answer["seconds"] for one in both)
    ended = min(one.ended - one.answer["seconds"] + one.answer["listened"] for one in both)
    return False if ended - began >= TOGETHER_SECONDS else None
