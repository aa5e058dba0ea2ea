"""``ha.recover``: a guest led out of ``error`` or ``recovery`` by the way that was chosen."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import partial
from typing import ClassVar

from pvefleet.cluster.ha_status import RuleKind
from pvefleet.cluster.ha_view import ha_view
from pvefleet.cluster.membership import membership
from pvefleet.cluster.status import GuestState
from pvefleet.cluster.verdict import MET, Check, Verdict, unmet
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.program import PROGRAM
from pvefleet.engine.procedure import Lane, NothingToDo, Procedure, Step
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.section import Section
from pvefleet.findings.ha import GUESTS_SHUT_DOWN_BY_HA
from pvefleet.guests import guest_state
from pvefleet.guests.guest_inventory import guest_inventory
from pvefleet.guests.guest_state import GuestPromise
from pvefleet.ha import ha_orders, impact, rule_steps
from pvefleet.ha.forced_stop import shutdown_warning
from pvefleet.ha.guest_steps import DISABLED, STARTED, STOPPED, HaGuest, HaSettings, change, obeyed, writer
from pvefleet.ha.recover_ways import KEEP, RESTART, STOP, WIDEN, ways, widening_impact
from pvefleet.ha.rule_settings import require_groups, require_rules
from pvefleet.ha.rule_steps import RuleChange
from pvefleet.ha.stranded import READS, Stranded, stranded, widening

_UNTIL_STARTED = 300.0
"""Seconds. The manager takes a guest up within a round or two, and its new node has to start it."""
_UNTIL_CLEARED = 120.0
_SUMMARIES = {
    KEEP: "clear the HA error state of {} and keep the guest running",
    RESTART: "clear the HA error state of {} and start the guest again",
    STOP: "set the HA state of {} to disabled",
    WIDEN: "relax the HA rules so that {} can be recovered on another node",
}
_STOP, _OUT, _BACK = "recover/stop", "recover/out", "recover/back"


@dataclass(frozen=True, slots=True)
class Premise:
    """What the plan rests on.

    Attributes:
        through: the node whose ``ha-manager`` is asked.
        before: what is set for the guest.
        running: does it run?
        astray: is it elsewhere than HA believes?
        rules: those that change, and how.
    """

    through: str
    sid: str
    shown: str
    vmid: int
    before: HaSettings
    running: bool
    astray: bool
    rules: tuple[RuleChange, ...] = ()


@dataclass(frozen=True, slots=True)
class RecoverGuest(Procedure[Premise]):
    """Lead a guest out; *way* is one of those that :func:`pvefleet.ha.recover_ways.ways` names."""

    name: ClassVar[str] = "ha.recover"
    reads: ClassVar[frozenset[Section]] = READS
    premise_type: ClassVar[type[Premise]] = Premise
    status_command: ClassVar[str] = f"{PROGRAM} ha.status"

    guest: str
    way: str

    @property
    def summary(self) -> str:
        """What it does."""
        return _SUMMARIES[self.way].format(f"guest {self.guest}")

    def summary_of(self, premise: Premise) -> str:
        """Return the same with the guest's name."""
        return _SUMMARIES[self.way].format(premise.shown)

    @property
    def afterwards(self) -> tuple[str, ...]:
        """What is left to do."""
        if self.way != STOP:
            return ()
        return (f"When the cause is fixed, start the guest: {PROGRAM} ha.set {self.guest} --state started",)

    def alternatives(self, step: str) -> tuple[str, ...]:  # noqa: ARG002
        """Return the other ways."""
        return (f"Choose another recovery option: {PROGRAM} ha.recover {self.guest}",)

    def findings(self, facts: ClusterFacts) -> Iterator[Finding]:
        """Yield that a guest is shut down which runs."""
        one = stranded(facts, self.guest)
        if self.way in (RESTART, STOP) and one.guest.state is GuestState.RUNNING:
            yield GUESTS_SHUT_DOWN_BY_HA.finding(
                facts.cluster or "cluster",
                f"HA will shut down {one.shown}",
                fix="To keep the guest running instead: `pvefleet ha.recover {guests} --way keep`",
                guests=one.guest.vmid,
            )

    def premise(self, facts: ClusterFacts) -> Premise:
        """Return how the guest is, once this is a way out for it."""
        one = stranded(facts, self.guest)
        if one.trouble is None:
            raise NothingToDo(f"HA resource {one.shown} is not in error or recovery state")
        if self.way not in {way.name for way in ways(facts, one)}:
            hint = f"list the recovery options: {PROGRAM} ha.recover {self.guest} --plan"
            raise Refused(f"{self.way} is not a recovery option for {one.shown} in state {one.state}", hint=hint)
        return Premise(
            through=writer(facts, one.ha),
            sid=one.sid,
            shown=one.shown,
            vmid=one.guest.vmid,
            before=one.settings,
            running=one.guest.state is GuestState.RUNNING,
            astray=one.astray,
            rules=_rules(facts, one) if self.way == WIDEN else (),
        )

    def impact(self, premise: Premise, facts: ClusterFacts) -> tuple[str, ...]:
        """State the guest's downtime, and the data that a recovery from a replica loses."""
        sids = [premise.sid]
        if self.way == KEEP:
            return (f"no downtime; {premise.sid} has no HA protection for about 30 s",)
        if self.way == WIDEN:
            resource = stranded(facts, self.guest)
            wider = widening(facts, resource)
            return (widening_impact(resource, wider),) if wider else ()
        if self.way == RESTART and premise.running:
            return (f"HA restarts {premise.sid}; expect a minute or more of downtime", shutdown_warning(sids))
        if self.way == RESTART:
            return impact.of_state_changes(starting=sids)
        return impact.of_state_changes(stopping=sids) if premise.running else (f"{premise.sid} stays stopped",)

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        """Yield the steps."""
        if self.way == WIDEN:
            yield Lane((*_widen(premise), *_verification(premise, running=premise.before.state == STARTED)))
        elif self.way == STOP:
            yield Lane((replace(_stopped(premise), atomic=True),))
        else:
            out = self.way == KEEP or premise.astray
            first = replace(_out(premise) if out else _stopped(premise), restored_by=_BACK, undo=None)
            if self.way == RESTART:
                able = partial(unlocked, vmid=premise.vmid)
                first = replace(first, gate=(*first.gate, able), gate_reads=frozenset({Section.GUEST_CONFIGS}))
            back = _back(premise, None if out else replace(premise.before, state=DISABLED))
            yield Lane((first, back, *_verification(premise, running=True)))


def _verification(premise: Premise, *, running: bool) -> tuple[Step, ...]:
    """Return the last step. No node is promised, because HA relocates a guest whose start fails."""
    promise = GuestPromise.for_resource(premise.sid, running=running)
    return guest_state.verification_step((promise,), timeout=_UNTIL_STARTED)


def _rules(facts: ClusterFacts, one: Stranded) -> tuple[RuleChange, ...]:
    wider = widening(facts, one)
    for rule in wider.changes if wider else ():
        (require_groups if rule.before.type == RuleKind.GROUP else require_rules)(one.ha, rule.name)
    return wider.changes if wider else ()


def _widen(premise: Premise) -> tuple[Step, ...]:
    """Return the steps that change the rules."""
    steps = (
        rule_steps.change(rule.name, rule.before, rule.after, through=premise.through, strange=rule.strange)
        for rule in premise.rules
    )
    gate: tuple[Check, ...] = (ha_orders.takes_orders, partial(not_running, vmid=premise.vmid))
    return tuple(replace(step, gate=(*step.gate, *gate), gate_reads=frozenset({Section.GUESTS})) for step in steps)


def _stopped(premise: Premise) -> Step:
    """Return the step by which HA forgets the error, or waits for a node no longer; a guest that runs is shut down."""
    after = HaGuest(premise.sid, premise.shown, premise.before, replace(premise.before, state=DISABLED))
    title = f"set HA resource {premise.shown} to disabled to reset its HA state"
    if premise.running:
        title += f"; this shuts the guest down ({shutdown_warning((premise.sid,))})"
    step = change((after,), through=premise.through, id=_STOP, title=title)
    step = replace(step, gate=(*step.gate, ha_orders.takes_orders), settled=(partial(forgotten, sid=premise.sid),))
    # A guest that was not running may be on a node that is down, where its state cannot be read.
    promises = (GuestPromise.for_resource(premise.sid, running=False),) if premise.running else ()
    return guest_state.with_verification(step, promises)


def _out(premise: Premise) -> Step:
    """Return the step that takes the guest out of HA for a moment: the only order, beside to disable it, that is taken.

    The rules that name it stay. HA has to have forgotten it, or it comes back with its error.
    """
    gone = HaGuest(premise.sid, premise.shown, premise.before, None)
    title = f"temporarily remove {premise.shown} from HA without starting or stopping the guest"
    step = change((gone,), through=premise.through, id=_OUT, title=title)
    return replace(step, gate=(*step.gate, ha_orders.takes_orders))


def _back(premise: Premise, now: HaSettings | None) -> Step:
    """Return the step that has HA keep the guest running. Nothing takes it back: nobody wants the error again."""
    back = HaGuest(premise.sid, premise.shown, now, replace(premise.before, state=STARTED))
    step = change((back,), through=premise.through, id=_BACK, title=f"set HA resource {premise.shown} to started")
    # run.undo and run.clean come here without having waited for the step before.
    cleared = partial(obeyed, sid=premise.sid, state="") if now is None else partial(_no_error, sid=premise.sid)
    return replace(
        step,
        gate=(*step.gate, cleared),
        gate_timeout=_UNTIL_CLEARED,
        done=(*step.done, partial(_taken_up, sid=premise.sid)),
        settled=(partial(_start_attempt_over, sid=premise.sid),),
        timeout=_UNTIL_STARTED,
        undo=None,
    )


def _start_attempt_over(facts: ClusterFacts, *, sid: str) -> Verdict:
    """Check that HA has started the guest or has set ``error`` again.

    The verification step reports the error. Failing here would leave the run open and block the next ``ha.recover``.
    """
    verdict = obeyed(facts, sid=sid, state=STARTED)
    return MET if verdict.final else verdict


def _taken_up(facts: ClusterFacts, *, sid: str) -> Verdict:
    service = ha_view(facts, membership(facts)).services.get(sid)
    return MET if service and service.state != STOPPED else unmet(f"the CRM has not begun to start {sid} yet")


def _no_error(facts: ClusterFacts, *, sid: str) -> Verdict:
    service = ha_view(facts, membership(facts)).services.get(sid)
    return unmet(f"HA resource {sid} is still in error state") if service and service.state == "error" else MET


def forgotten(facts: ClusterFacts, *, sid: str) -> Verdict:
    """Has the HA manager cleared a guest's error, or stopped looking for a node?"""
    service = ha_view(facts, membership(facts)).services.get(sid)
    if service is None:
        return unmet(f"the CRM does not manage {sid}")
    return MET if service.state == STOPPED else unmet(f"HA resource {sid} is still in state {service.state}")


def not_running(facts: ClusterFacts, *, vmid: int) -> Verdict:
    """Does nobody see a guest run? HA takes its node for fenced, and would start it a second time."""
    inventory = guest_inventory(facts)
    there = [one.node for one in inventory.guests if one.vmid == vmid and one.state is GuestState.RUNNING]
    there += [node for number, node in inventory.ghosts if number == vmid]
    return unmet(f"guest {vmid} is running on {there[0]}") if there else MET


def unlocked(facts: ClusterFacts, *, vmid: int) -> Verdict:
    """Could a guest start, as far as its lock goes? HA would give it up again."""
    guest = next((one for one in guest_inventory(facts).guests if one.vmid == vmid), None)
    if guest is None or guest.lock is None:
        return unmet(f"the configuration of guest {vmid} could not be read")
    if guest.lock:
        return unmet(f"guest {vmid} is locked ({guest.lock}); unlock it: {PROGRAM} snapshot.unlock {vmid}")
    return MET
