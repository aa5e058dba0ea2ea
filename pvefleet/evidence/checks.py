"""Is a node proven down? The ladder of evidence, as a pure function of what was looked at.

Every rung is reached by looks that say something, never by the lack of one: dropping any of them can only lower the
level, and a sign of life outweighs everything else.
"""

from __future__ import annotations

from collections.abc import Iterator

from pvefleet.core.bmc import Power, PowerReading
from pvefleet.core.evidence import Evidence, Fencing, Level, Proof, Rung, Sign, Vantage, Way
from pvefleet.core.finding import Finding
from pvefleet.core.node_name import same_host
from pvefleet.findings.evidence import EVIDENCE_TOO_WEAK, OFF_BUT_ALIVE, SIGN_OF_LIFE, SILENCE_UNPROVEN

WATCHDOG_SECONDS = 180.0
"""A node with an armed watchdog resets itself 60 to 70 s after it lost quorum; thrice that is asked for."""

BMC_APART = 2.0
"""Two readings of a BMC closer together than this, in seconds, are one."""

VANTAGES = 2
_WITHOUT_BMC = (
    "Verify on site that {subject} is powered off. Then add --off {subject}='how you verified it' to the command that "
    "requires this, or check the evidence with your statement: `pvefleet node.evidence {subject} --confirm "
    "'{subject} is off' --reason 'how you verified it'`"
)
"""What there is to do about evidence that is too weak where no BMC is needed."""
_BMC_SILENT = (
    "No BMC has confirmed the power-off; the BMC itself may have lost power. Verify on site that {subject} is powered "
    "off, and set evidence = 'E3' in the cluster's policy in hosts.toml. Then state it: `pvefleet node.evidence "
    "{subject} --confirm '{subject} is off' --reason 'how you verified it'`"
)
"""The same where a BMC is asked for that has nothing to say."""
_LOOK_AGAIN = "The BMC has reported power off only once. Check again: `pvefleet node.evidence {subject}`"
_MORE_EYES = (
    "Find out which nodes are reachable and can probe {subject}: `pvefleet cluster.nodes`. Then check again: "
    "`pvefleet node.evidence {subject}`"
)
LEVEL_NAMES = {
    Level.E0: "no evidence",
    Level.E1: "unresponsive",
    Level.E2: "fenced by watchdog",
    Level.E3: "operator statement",
    Level.E4: "BMC reports power off",
}
LOWEST_MINIMUM = Level.E2
"""E1 alone never suffices: a node that is only cut off is silent too."""


def default_minimum(*, has_bmc: bool) -> Level:
    """Return the level that is asked for where the policy names none: what the strongest means at hand can prove."""
    return Level.E4 if has_bmc else Level.E3


def sentence(node: str) -> str:
    """Return the text that an operator has to type to state that *node* is off."""
    return f"{node} is off"


def judge(evidence: Evidence, minimum: Level) -> Proof:
    """Return what *evidence* proves, with a finding where that is less than *minimum*.

    A look that is missing in it was not made. E1 and below are taken as E2: silence alone never suffices. A sign of
    life makes every level fail.
    """
    minimum = max(minimum, LOWEST_MINIMUM, key=lambda level: level.rank)
    signs = signs_of_life(evidence)
    silent = _silence(evidence)
    candidates = (silent, _watchdog(evidence), _word(evidence), _power(evidence))
    rungs = tuple(_under(rung, signs, silent) for rung in candidates)
    level = max((rung.level for rung in rungs if rung.holds), key=lambda one: one.rank, default=Level.E0)
    suffices = level.rank >= minimum.rank
    found = () if suffices else tuple(_findings(evidence, signs, silent, level, minimum))
    return Proof(evidence.node, bool(signs), level, minimum, suffices, rungs, found)


def signs_of_life(evidence: Evidence) -> tuple[str, ...]:
    """Return every sign of life in *evidence*, one line each."""
    alive = [look for look in evidence.looks if look.sign is Sign.ALIVE]
    looks = [f"{look.vantage}: {_what(look.way, look.place)}: {look.why}" for look in alive]
    return (*looks, *(f"BMC: {reading.why}" for reading in evidence.power if reading.power is Power.ON))


def _under(rung: Rung, signs: tuple[str, ...], silent: Rung) -> Rung:
    """Return *rung* as it stands with the rungs below it: life fails them all, and all rest on silence."""
    if signs:
        return Rung(rung.level, False, "the node shows a sign of life", signs)
    if rung.holds and not silent.holds:
        return Rung(rung.level, False, f"{rung.why}, but the node is not confirmed unresponsive", rung.lines)
    return rung


def _silence(evidence: Evidence) -> Rung:
    silent, lines = [], []
    for vantage in evidence.vantages:
        lacks = tuple(_lacks(evidence, vantage))
        if not lacks:
            silent.append(vantage.name)
        lines += [f"{vantage.name}: {lack}" for lack in lacks]
    if len(set(silent)) >= VANTAGES:
        return Rung(Level.E1, True, f"no response to any probe from {' and '.join(silent)}", tuple(lines))
    if evidence.survivor in silent:
        why = f"no response to any probe from {evidence.survivor}, the only remaining node"
        return Rung(Level.E1, True, why, tuple(lines))
    found = f"only {silent[0]} has confirmed this" if silent else "no host has confirmed this"
    return Rung(Level.E1, False, f"all probes must fail from two hosts; {found}", tuple(lines))


def _lacks(evidence: Evidence, vantage: Vantage) -> Iterator[str]:
    """Yield why the silence at *vantage* does not count."""
    if vantage.deaf:
        yield vantage.deaf
    if not vantage.paths:
        yield "no probes were run"
    for way, place in vantage.paths:
        looks = [one for one in evidence.looks if (one.vantage, one.way, one.place) == (vantage.name, way, place)]
        if not looks:
            yield f"{_what(way, place)}: not probed"
        yield from (f"{_what(way, place)}: {one.why}" for one in looks if one.sign is not Sign.SILENT)


def _watchdog(evidence: Evidence) -> Rung:
    if evidence.survivor:
        # Only who looks at the machine itself, or its BMC, tells a dead node from our own cable.
        return Rung(Level.E2, False, f"{evidence.survivor} itself may be the isolated node")
    verdicts = [(fencing, tuple(_doubts(fencing))) for fencing in evidence.fencing]
    for fencing, doubts in verdicts:
        if not doubts:
            why = f"{evidence.node} had an armed HA watchdog and has been without quorum for {fencing.powerless:.0f} s"
            return Rung(Level.E2, True, why)
    lines = tuple(f"{fencing.peer}: {doubt}" for fencing, doubts in verdicts for doubt in doubts)
    why = f"a watchdog reset of {evidence.node} is not confirmed"
    return Rung(Level.E2, False, why, lines or ("no other node reported the HA state",))


def _doubts(fencing: Fencing) -> Iterator[str]:
    """Yield why the watchdog is not known to have fired, by one peer's view."""
    if fencing.state is None or fencing.mode is None:
        yield "the last LRM state of the node is unknown"
    elif fencing.state != "active" or fencing.mode != "active":
        yield f"the node's LRM state was {fencing.state} (mode {fencing.mode}), so its watchdog was not armed"
    if fencing.disarmed is not False:
        yield "HA is disarmed" if fencing.disarmed else "it is unknown whether HA is armed"
    needed = f"a watchdog reset is certain only after {WATCHDOG_SECONDS:.0f} s"
    if fencing.powerless is None:
        yield "it is unknown how long the node has been without quorum"
    elif fencing.powerless == 0:
        yield "the node may still be quorate, alone or with other unreachable nodes, so its watchdog may not fire"
    elif fencing.powerless < WATCHDOG_SECONDS:
        yield f"the node has been without quorum for {fencing.powerless:.0f} s; {needed}"
    if fencing.reported is None:
        yield "the time of the node's last LRM status update is unknown"
    elif fencing.reported < WATCHDOG_SECONDS:
        yield f"the node's LRM updated its status {fencing.reported:.0f} s ago; {needed}"


def _word(evidence: Evidence) -> Rung:
    word, wanted = evidence.word, sentence(evidence.node)
    if word is None:
        return Rung(Level.E3, False, f"no operator has stated that {wanted}")
    if word.text != wanted:
        return Rung(Level.E3, False, f"the operator statement must be {wanted!r}, not {word.text!r}")
    if not word.reason.strip():
        return Rung(Level.E3, False, "the operator statement does not say how the power-off was verified")
    return Rung(Level.E3, True, f"the operator stated that {wanted} (reason: {word.reason.strip()})")


def _power(evidence: Evidence) -> Rung:
    if not evidence.power:
        return Rung(Level.E4, False, "no BMC was queried")
    lines = tuple(f"BMC: {reading.why}" for reading in evidence.power)
    off = [reading.at for reading in evidence.power if reading.power is Power.OFF]
    apart = max(off) - min(off) if off else 0.0
    if apart >= BMC_APART:
        return Rung(Level.E4, True, f"the BMC reported power off twice, {apart:.0f} s apart", lines)
    known = "did so only once" if off else "has not done so"
    return Rung(Level.E4, False, f"the BMC must report power off twice, {BMC_APART:.0f} s apart, but {known}", lines)


def _findings(
    evidence: Evidence, signs: tuple[str, ...], silent: Rung, level: Level, minimum: Level
) -> Iterator[Finding]:
    node = evidence.node
    if signs:
        yield SIGN_OF_LIFE.finding(node, f"{node} is not down: it shows signs of life", signs)
        if any(reading.power is Power.OFF for reading in evidence.power):
            lines = [*(f"BMC: {reading.why}" for reading in evidence.power), *signs]
            yield OFF_BUT_ALIVE.finding(node, f"the BMC of {node} reports power off, but {node} still responds", lines)
        return
    if not silent.holds:
        message = f"cannot confirm that {node} is unresponsive: {silent.why}"
        yield SILENCE_UNPROVEN.finding(node, message, silent.lines, fix=_MORE_EYES)
        return
    lines = [f"{rung.level.value}: {rung.why}" for rung in (_watchdog(evidence), _word(evidence), _power(evidence))]
    message = (
        f"{node} is not confirmed down: evidence level is {level.value} ({LEVEL_NAMES[level]}), "
        f"but {minimum.value} ({LEVEL_NAMES[minimum]}) is required"
    )
    yield EVIDENCE_TOO_WEAK.finding(node, message, lines, fix=_stronger(evidence, minimum))


def _stronger(evidence: Evidence, minimum: Level) -> str:
    """Return what to do for more evidence about a node that is silent."""
    if any(reading.power is Power.OFF for reading in evidence.power):
        return _LOOK_AGAIN
    return _BMC_SILENT if minimum is Level.E4 else _WITHOUT_BMC


def probe_name(way: Way) -> str:
    """Return the display name of a kind of probe."""
    return {Way.AGENT: "LRM", Way.MEMBER: "membership"}.get(way, way.value)


def _what(way: Way, place: str) -> str:
    return f"{probe_name(way)} {place}".strip()


def trusted(reading: PowerReading, pve_name: str) -> PowerReading:
    """Return *reading*, with its power unknown where the BMC says that it belongs to a machine of another name."""
    if not is_foreign(reading, pve_name):
        return reading
    assert reading.machine is not None
    why = f"the BMC reports that it belongs to another server, {reading.machine.host_name}"
    return PowerReading(reading.at, Power.UNKNOWN, why, reading.machine)


def is_foreign(reading: PowerReading, pve_name: str) -> bool:
    """Does the BMC say that it belongs to a machine of another name than *pve_name*?"""
    name = reading.machine.host_name if reading.machine else ""
    return bool(name) and not same_host(name, pve_name)
