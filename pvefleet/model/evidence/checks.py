"""Decide whether a node is confirmed down. The evidence level is a pure function of the probe results.

Every level requires positive results and is never reached by a missing probe. Dropping a result can only lower the
level, and a sign of life outweighs everything else.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from dataclasses import replace

from pvefleet.core.advice import Fix, manual_step, pvefleet_step, remark
from pvefleet.core.bmc import Power, PowerReading
from pvefleet.core.evidence import (
    Evidence,
    FencingState,
    LevelAssessment,
    ProbeMethod,
    ProbeSign,
    Proof,
    Vantage,
    off_statement,
)
from pvefleet.core.evidence_level import Level
from pvefleet.core.finding import Finding
from pvefleet.core.findings.evidence import EVIDENCE_TOO_WEAK, NOT_CONFIRMED_UNRESPONSIVE, OFF_BUT_ALIVE, SIGN_OF_LIFE
from pvefleet.core.node_name import same_host
from pvefleet.core.statements import HOW_VERIFIED, off_option, replaces_bmc, with_prefix, without_prefix
from pvefleet.core.task_call import TaskCall

WATCHDOG_SECONDS = 180.0
"""A node with an armed watchdog resets itself 60 to 70 s after losing quorum. Three times as long is required."""

MIN_BMC_INTERVAL = 2.0
"""Two BMC readings count as separate only if they are at least this many seconds apart."""

MIN_VANTAGE_POINTS = 2
_CHECK_WITH_STATEMENT = pvefleet_step(
    "", TaskCall("node.evidence {subject} --confirm", "{subject} is off", "--reason", HOW_VERIFIED)
)
_WITHOUT_BMC = (
    manual_step("Verify on site that {subject} is powered off"),
    manual_step("Then add " + off_option("{subject}") + " to the command that requires this"),
    replace(_CHECK_WITH_STATEMENT, condition="To check the evidence with your statement"),
)
"""The fix for insufficient evidence if the policy does not require a BMC."""
UNREACHABLE_BMC_CAUTION = "an unreachable BMC proves nothing: a network fault looks the same as a power loss"
_BMC_UNREACHABLE = (
    remark(f"The BMC of {{subject}} does not respond either, but {UNREACHABLE_BMC_CAUTION}"),
    _WITHOUT_BMC[0],
    manual_step("Then add " + off_option("{subject}", bmc_unreachable=True) + " to the command that requires this"),
    _WITHOUT_BMC[-1].map_call(lambda call: call.without("--reason").plus("--reason", with_prefix(HOW_VERIFIED))),
)
"""The fix for insufficient evidence if a statement may replace the BMC."""
_BMC_UNUSABLE = (
    remark("The BMC of {subject} has not reported a power state"),
    pvefleet_step("Find out why, and restore access to the BMC", TaskCall("node.power {subject} status")),
    manual_step(
        "verify on site that {subject} is powered off, and set evidence = 'E3' in the cluster's policy in hosts.toml",
        condition="If access cannot be restored",
    ),
)
"""The fix if the BMC may be able to tell, for example with the right password."""
_BMC_REQUIRED = (
    remark("No BMC has confirmed the power-off; the BMC itself may have lost power"),
    manual_step(
        "Verify on site that {subject} is powered off, and set evidence = 'E3' in the cluster's policy in hosts.toml"
    ),
    replace(_CHECK_WITH_STATEMENT, text="Then state it"),
)
"""The fix for insufficient evidence if hosts.toml requires E4, but no BMC has reported "off"."""
_POWER_OFF_ON_SITE = (
    manual_step("Diagnose {subject} at its console"),
    manual_step("power it off on site", condition="To make sure that it is down"),
    pvefleet_step("Then check again", TaskCall("node.evidence {subject}")),
)
"""The fix for a sign of life if the node has no BMC that could power it off."""
_ON_BUT_SILENT = (
    remark("{subject} is powered on but does not respond on the network"),
    manual_step("Open its console through the BMC"),
    pvefleet_step(
        "restore the network",
        TaskCall("runbook.show no-network --set node={subject}"),
        condition="If it shows a login prompt",
    ),
    pvefleet_step("power it off", TaskCall("node.power {subject} off"), condition="To make sure that the node is down"),
)
"""The fix if the BMC's "on" is the only sign of life."""
_OTHER_SITE_ALIVE = (
    manual_step("correct the address of {subject} in hosts.toml", condition="If another host now has that address"),
    manual_step("restore access to {subject}, or power it off", condition="Otherwise"),
    pvefleet_step("Then check its cluster", TaskCall("-H {subject} cluster.nodes")),
)
"""The fix for a sign of life from a node of another cluster."""
_CHECK_AGAIN = (
    remark("The BMC has reported power off only once"),
    pvefleet_step("Check again", TaskCall("node.evidence {subject}")),
)
_MORE_VANTAGE_POINTS = (
    pvefleet_step("Find out which nodes are reachable and can probe {subject}", TaskCall("cluster.nodes")),
    pvefleet_step("Then check again", TaskCall("node.evidence {subject}")),
)
LEVEL_NAMES = {
    Level.E0: "no evidence",
    Level.E1: "unresponsive",
    Level.E2: "fenced by watchdog",
    Level.E3: "operator statement",
    Level.E4: "BMC reports power off",
}
LOWEST_MINIMUM = Level.E2
"""E1 alone is never enough, because an isolated node is unresponsive too."""


def default_minimum(*, has_bmc: bool) -> Level:
    """Return the required level if the policy sets none: the highest level that the available means can reach."""
    return Level.E4 if has_bmc else Level.E3


def evaluate_evidence(evidence: Evidence, minimum: Level) -> Proof:
    """Return the level that *evidence* reaches, with a finding if that is below *minimum*.

    A probe that is missing from *evidence* counts as not run. A *minimum* below E2 is raised to E2, because silence
    alone is never enough. A sign of life fails every level.
    """
    minimum = max(minimum, LOWEST_MINIMUM, key=lambda level: level.rank)
    if minimum is Level.E4 and _statement_replaces_bmc(evidence):
        minimum = Level.E3
    signs = signs_of_life(evidence)
    silent = _silence(evidence)
    candidates = (silent, _watchdog(evidence), _operator_statement(evidence), _power(evidence))
    levels = tuple(_with_shared_conditions(candidate, signs, silent) for candidate in candidates)
    level = max(
        (result.level for result in levels if result.holds), key=lambda candidate: candidate.rank, default=Level.E0
    )
    suffices = level.rank >= minimum.rank
    found = () if suffices else tuple(_findings(evidence, signs, silent, level, minimum))
    return Proof(evidence.node, bool(signs), level, minimum, suffices, levels, found, _is_bmc_unreachable(evidence))


def _is_bmc_unreachable(evidence: Evidence) -> bool:
    return bool(evidence.power) and all(reading.is_unreachable for reading in evidence.power)


def _statement_replaces_bmc(evidence: Evidence) -> bool:
    """Check that the operator's statement is meant for an unreachable BMC, and that the BMC is unreachable.

    A first reading of "off", from a BMC that has just returned, does not invalidate the statement.
    """
    if not (evidence.allows_statement and evidence.statement and replaces_bmc(evidence.statement.reason)):
        return False
    readings = [reading for reading in evidence.power if reading.power is not Power.OFF]
    return bool(readings) and all(reading.is_unreachable for reading in readings)


def evaluate_other_site(evidence: Evidence) -> Proof:
    """Return whether a node of another cluster is off, which only its BMC or the operator can confirm.

    Silence is neither sufficient nor required: an isolated site keeps its quorum and runs on, and a lost site may take
    the route to its network with it. A sign of life still outweighs everything.
    """
    node, signs = evidence.node, signs_of_life(evidence)
    levels = (_operator_statement(evidence), _power(evidence))
    level = next((result.level for result in reversed(levels) if result.holds and not signs), Level.E0)
    found: tuple[Finding, ...] = ()
    if signs:
        message = f"{node} shows signs of life, but its guests could not be read"
        found = (SIGN_OF_LIFE.finding(node, message, signs, fix=_OTHER_SITE_ALIVE),)
    elif level is Level.E0:
        message = f"{node} does not respond, but is not confirmed off: an unreachable site may still run its guests"
        lines = [f"{result.level.value}: {result.why}" for result in levels]
        found = (EVIDENCE_TOO_WEAK.finding(node, message, lines, fix=_WITHOUT_BMC),)
    return Proof(node, bool(signs), level, Level.E3, not found, levels, found)


def signs_of_life(evidence: Evidence) -> tuple[str, ...]:
    """Return every sign of life in *evidence*, one line each."""
    alive = [probe for probe in evidence.probes if probe.sign is ProbeSign.ALIVE]
    lines = [f"{probe.vantage}: {_probe_label(probe.way, probe.place)}: {probe.why}" for probe in alive]
    powered_on = dict.fromkeys(f"BMC: {reading.why}" for reading in evidence.power if reading.power is Power.ON)
    return (*lines, *powered_on)


def _with_shared_conditions(rung: LevelAssessment, signs: tuple[str, ...], silent: LevelAssessment) -> LevelAssessment:
    """Apply the conditions that all levels share: there is no sign of life, and the node is confirmed silent."""
    if signs:
        return LevelAssessment(rung.level, False, "the node shows a sign of life", signs)
    if rung.holds and not silent.holds:
        return LevelAssessment(rung.level, False, f"{rung.why}, but the node is not confirmed unresponsive", rung.lines)
    return rung


def _silence(evidence: Evidence) -> LevelAssessment:
    silent, lines = [], []
    for vantage in evidence.vantages:
        gaps = tuple(_missing_probes(evidence, vantage))
        if not gaps:
            silent.append(vantage.name)
        lines += [f"{vantage.name}: {gap}" for gap in gaps]
    if len(set(silent)) >= MIN_VANTAGE_POINTS:
        return LevelAssessment(Level.E1, True, f"no response to any probe from {' and '.join(silent)}", tuple(lines))
    if evidence.survivor in silent:
        why = f"no response to any probe from {evidence.survivor}, the only remaining node"
        return LevelAssessment(Level.E1, True, why, tuple(lines))
    found = f"only {silent[0]} has confirmed this" if silent else "no host has confirmed this"
    return LevelAssessment(Level.E1, False, f"all probes must fail from two hosts; {found}", tuple(lines))


def _missing_probes(evidence: Evidence, vantage: Vantage) -> Iterator[str]:
    """Yield why the silence at *vantage* does not count."""
    if vantage.deaf:
        yield vantage.deaf
    if not vantage.paths:
        yield "no probes were run"
    for kind, place in vantage.paths:
        probes = [
            probe for probe in evidence.probes if (probe.vantage, probe.way, probe.place) == (vantage.name, kind, place)
        ]
        if not probes:
            yield f"{_probe_label(kind, place)}: not probed"
        yield from (
            f"{_probe_label(kind, place)}: {probe.why}" for probe in probes if probe.sign is not ProbeSign.SILENT
        )


def _watchdog(evidence: Evidence) -> LevelAssessment:
    if evidence.survivor:
        # Only an inspection of the server or its BMC can distinguish a dead node from this node's own broken cable.
        return LevelAssessment(Level.E2, False, f"{evidence.survivor} itself may be the isolated node")
    verdicts = [(fencing, tuple(_watchdog_doubts(fencing))) for fencing in evidence.fencing]
    for fencing, doubts in verdicts:
        if not doubts:
            why = (
                f"{evidence.node} had an armed HA watchdog and has been without quorum for "
                f"{fencing.seconds_without_quorum:.0f} s"
            )
            return LevelAssessment(Level.E2, True, why)
    lines = tuple(f"{fencing.peer}: {doubt}" for fencing, doubts in verdicts for doubt in doubts)
    why = f"a watchdog reset of {evidence.node} is not confirmed"
    return LevelAssessment(Level.E2, False, why, lines or ("no other node reported the HA state",))


def _watchdog_doubts(fencing: FencingState) -> Iterator[str]:
    """Yield why one peer's view does not prove that the watchdog has fired."""
    if fencing.state is None or fencing.mode is None:
        yield "the last LRM state of the node is unknown"
    elif fencing.state != "active" or fencing.mode != "active":
        yield f"the node's LRM state was {fencing.state} (mode {fencing.mode}), so its watchdog may not have been armed"
    if fencing.disarmed is not False:
        yield "HA is disarmed" if fencing.disarmed else "it is unknown whether HA is armed"
    needed = f"a watchdog reset is certain only after {WATCHDOG_SECONDS:.0f} s"
    if fencing.seconds_without_quorum is None:
        yield "it is unknown how long the node has been without quorum"
    elif fencing.seconds_without_quorum == 0:
        yield "the node may still be quorate, alone or with other unreachable nodes, so its watchdog may not fire"
    elif fencing.seconds_without_quorum < WATCHDOG_SECONDS:
        yield f"the node has been without quorum for {fencing.seconds_without_quorum:.0f} s; {needed}"
    if fencing.seconds_since_lrm_round is None:
        yield "the time of the node's last LRM status update is unknown"
    elif fencing.seconds_since_lrm_round < WATCHDOG_SECONDS:
        yield f"the node's LRM updated its status {fencing.seconds_since_lrm_round:.0f} s ago; {needed}"


def _operator_statement(evidence: Evidence) -> LevelAssessment:
    statement, wanted = evidence.statement, off_statement(evidence.node)
    if statement is None:
        return LevelAssessment(Level.E3, False, f"no operator has stated that {wanted}")
    if statement.text != wanted:
        return LevelAssessment(Level.E3, False, f"the operator statement must be {wanted!r}, not {statement.text!r}")
    if not without_prefix(statement.reason):
        return LevelAssessment(Level.E3, False, "the operator statement does not say how the power-off was verified")
    return LevelAssessment(Level.E3, True, f"the operator stated that {wanted} (reason: {statement.reason.strip()})")


def _power(evidence: Evidence) -> LevelAssessment:
    if not evidence.power:
        return LevelAssessment(Level.E4, False, "no BMC was queried")
    lines = tuple(f"BMC: {reading.why}" for reading in evidence.power)
    off = [reading.at for reading in evidence.power if reading.power is Power.OFF]
    apart = max(off) - min(off) if off else 0.0
    if apart >= MIN_BMC_INTERVAL:
        return LevelAssessment(Level.E4, True, f"the BMC reported power off twice, {apart:.0f} s apart", lines)
    known = "did so only once" if off else "has not done so"
    return LevelAssessment(
        Level.E4, False, f"the BMC must report power off twice, {MIN_BMC_INTERVAL:.0f} s apart, but {known}", lines
    )


def _findings(
    evidence: Evidence, signs: tuple[str, ...], silent: LevelAssessment, level: Level, minimum: Level
) -> Iterator[Finding]:
    node = evidence.node
    if signs:
        fix: Fix = () if evidence.power else _POWER_OFF_ON_SITE
        if evidence.power and not any(probe.sign is ProbeSign.ALIVE for probe in evidence.probes):
            fix = _ON_BUT_SILENT
        yield SIGN_OF_LIFE.finding(node, f"{node} is not down: it shows signs of life", signs, fix=fix)
        if any(reading.power is Power.OFF for reading in evidence.power):
            lines = [*(f"BMC: {reading.why}" for reading in evidence.power), *signs]
            yield OFF_BUT_ALIVE.finding(node, f"the BMC of {node} reports power off, but {node} still responds", lines)
        return
    if not silent.holds:
        message = f"cannot confirm that {node} is unresponsive: {silent.why}"
        yield NOT_CONFIRMED_UNRESPONSIVE.finding(node, message, silent.lines, fix=_MORE_VANTAGE_POINTS)
        return
    lines = [
        f"{result.level.value}: {result.why}"
        for result in (_watchdog(evidence), _operator_statement(evidence), _power(evidence))
    ]
    message = (
        f"{node} is not confirmed down: evidence level is {level.value} ({LEVEL_NAMES[level]}), "
        f"but {minimum.value} ({LEVEL_NAMES[minimum]}) is required"
    )
    yield EVIDENCE_TOO_WEAK.finding(node, message, lines, fix=_fix_for_weak_evidence(evidence, minimum))


def _fix_for_weak_evidence(evidence: Evidence, minimum: Level) -> Fix:
    """Return the fix that yields stronger evidence for a silent node."""
    if any(reading.power is Power.OFF for reading in evidence.power):
        return _CHECK_AGAIN
    if minimum is not Level.E4:
        return _WITHOUT_BMC
    if not evidence.allows_statement:
        return _BMC_REQUIRED
    return _BMC_UNREACHABLE if _is_bmc_unreachable(evidence) else _BMC_UNUSABLE


def needs_only_statement(finding: Finding) -> bool:
    """Check that *finding* is about a silent node that the operator's statement would confirm as down."""
    return finding.code == EVIDENCE_TOO_WEAK and any(step.condition and step.call for step in finding.advice[-1:])


def needs_statement_for_bmc(proof: Proof) -> bool:
    """Check that the node lacks only a statement, which must be one that replaces its unreachable BMC."""
    return proof.minimum is Level.E4 and any(map(needs_only_statement, proof.findings))


def probe_name(kind: ProbeMethod) -> str:
    """Return the display name of a kind of probe."""
    return {ProbeMethod.LRM: "LRM", ProbeMethod.MEMBER: "membership"}.get(kind, kind.value)


def _probe_label(kind: ProbeMethod, place: str) -> str:
    return f"{probe_name(kind)} {place}".strip()


def checked_reading(reading: PowerReading, pve_name: str, other_nodes: Collection[str]) -> PowerReading:
    """Return *reading*, with the power state unknown if the BMC reports that it belongs to another server."""
    if not is_other_servers_bmc(reading, pve_name, other_nodes):
        return reading
    assert reading.machine is not None
    why = f"the BMC reports that it belongs to another server, {reading.machine.host_name}"
    return PowerReading(reading.at, Power.UNKNOWN, why, reading.machine)


def is_other_servers_bmc(reading: PowerReading, pve_name: str, other_nodes: Collection[str]) -> bool:
    """Check whether the BMC reports the host name of one of the *other_nodes* instead of *pve_name*.

    Any other name proves nothing: some BMCs report their own network name, or a placeholder.
    """
    name = reading.machine.host_name if reading.machine else ""
    return bool(name) and not same_host(name, pve_name) and any(same_host(name, other) for other in other_nodes)
