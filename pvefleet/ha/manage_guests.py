"""``ha.add``, ``set``, ``enable``, ``disable`` and ``remove``: which guests HA looks after, and how."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from typing import ClassVar

from pvefleet.cluster.ha_view import HaView, ha_view
from pvefleet.cluster.membership import membership
from pvefleet.cluster.status import GuestState
from pvefleet.core.errors import Refused, UsageError
from pvefleet.core.finding import Finding
from pvefleet.core.formatting import count, listed
from pvefleet.core.program import PROGRAM
from pvefleet.engine.procedure import Lane, Procedure
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.section import Section
from pvefleet.findings.ha import (
    GUEST_BOUND_TO_ITS_NODE,
    HA_GUEST_IN_ERROR,
    RULE_LOSES_GUEST,
)
from pvefleet.guests import guest_state
from pvefleet.guests.guest_inventory import Guest
from pvefleet.guests.guest_list import choose
from pvefleet.guests.guest_needs import needs
from pvefleet.guests.guest_state_deviations import GuestPromise
from pvefleet.guests.selector import parse
from pvefleet.guests.snapshot_disks import jobs_of, view
from pvefleet.ha import guest_steps, impact, rule_steps
from pvefleet.ha.guest_steps import DEFAULTS, DISABLED, IGNORED, STARTED, STOPPED, HaGuest, HaSettings
from pvefleet.ha.ha_shutdown import shutdown_finding
from pvefleet.ha.rule_request import not_an_ha_resource, sid_of
from pvefleet.ha.rule_steps import RuleChange

_RUN_STATE = {GuestState.RUNNING: STARTED, GuestState.STOPPED: STOPPED}


@dataclass(frozen=True, slots=True)
class Premise:
    """What the plan rests on: the node whose ``ha-manager`` is asked, the guests whose settings change, and rules."""

    through: str
    guests: tuple[HaGuest, ...]
    rules: tuple[RuleChange, ...] = ()
    promises: tuple[GuestPromise, ...] = field(default=(), compare=False)


@dataclass(frozen=True, slots=True)
class _ManageGuests(Procedure[Premise]):
    """A change of what HA does with guests; *guests* is a selector, as ``guest.list`` takes it."""

    reads: ClassVar[frozenset[Section]] = frozenset(
        {Section.QUORUM, Section.HA, Section.GUESTS, Section.GUEST_CONFIGS, Section.REPLICATION_CONFIG}
    )
    premise_type: ClassVar[type[Premise]] = Premise
    status_command: ClassVar[str] = f"{PROGRAM} ha.status"

    guests: str

    @property
    def summary(self) -> str:
        """What it does."""
        return self.title(f"guests {self.guests}")

    def summary_of(self, premise: Premise) -> str:
        """Return the same with what the plan knows."""
        return self.title(", ".join(one.shown for one in premise.guests)) if premise.guests else self.summary

    def after(self, guest: Guest, before: HaSettings | None) -> HaSettings | None:
        """Return what is to be set for a guest; None: it is to be none of HA's. Raises Refused where that cannot be."""
        raise NotImplementedError

    def title(self, names: str) -> str:
        """Return what is done with the guests called so."""
        raise NotImplementedError

    def findings(self, facts: ClusterFacts) -> Iterator[Finding]:
        """Yield which guests HA has given up, and which it would shut down."""
        ha, changes = self._changes(facts)
        for one in changes:
            service = ha.services.get(one.sid)
            if service and service.state == "error" and one.after and one.after.state != DISABLED:
                message = f"cannot change HA resource {one.shown}: it is in error state"
                yield HA_GUEST_IN_ERROR.finding(one.sid, message, guest=one.sid[3:])
        stopping = {change.sid for change in changes if change.after and change.after.state in (STOPPED, DISABLED)}
        running = [guest for guest in self._chosen(facts) if guest.state is GuestState.RUNNING]
        if shut_down := [guest for guest in running if f"{_kind(guest)}:{guest.vmid}" in stopping]:
            yield shutdown_finding(facts.cluster or "cluster", shut_down)

    def premise(self, facts: ClusterFacts) -> Premise:
        """Return the guests that are not yet as wanted."""
        ha, changes = self._changes(facts)
        return Premise(guest_steps.writer(facts, ha), changes, promises=tuple(self._promises(facts, changes)))

    def impact(self, premise: Premise, facts: ClusterFacts) -> tuple[str, ...]:
        """Name the guests that HA starts, shuts down or no longer protects."""
        running = {sid_of(guest) for guest in self._chosen(facts) if guest.state is GuestState.RUNNING}
        states = {guest.sid: guest.after.state if guest.after else IGNORED for guest in premise.guests}
        changed = [guest.sid for guest in premise.guests if not guest.before or guest.before.state != states[guest.sid]]
        lines = impact.of_state_changes(
            starting=[sid for sid in changed if states[sid] == STARTED and sid not in running],
            stopping=[sid for sid in changed if states[sid] in (STOPPED, DISABLED) and sid in running],
        )
        if unprotected := [sid for sid in changed if states[sid] == IGNORED]:
            return (*lines, f"no downtime; HA does not restart or recover {listed(unprotected)}")
        return lines

    def _promises(self, facts: ClusterFacts, changes: Sequence[HaGuest]) -> Iterator[GuestPromise]:
        """Yield the final state of each guest that stays an HA resource.

        A guest whose state is unknown, such as one on a dead node, is verified only if HA is to start it.
        """
        states = {change.sid: change.after.state for change in changes if change.after}
        for guest in self._chosen(facts):
            state = states.get(f"{_kind(guest)}:{guest.vmid}")
            if state == IGNORED:
                yield from guest_state.unchanged([guest])
            elif state == STARTED or (state and guest.state in _RUN_STATE):
                yield GuestPromise(guest.vmid, guest.type, running=state == STARTED)

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        """Yield the change and its verification, or nothing if all guests have the wanted settings."""
        if premise.guests:
            names = ", ".join(one.shown for one in premise.guests)
            step = guest_steps.change(premise.guests, through=premise.through, id=self.name, title=self.title(names))
            step = guest_state.with_ha_error_details(step, premise.promises)
            yield Lane((replace(step, atomic=True), *guest_state.verification_step(premise.promises)))

    def recovery(self, premise: Premise, acted: frozenset[str]) -> tuple[tuple[str, ...], str]:
        """Name the command that clears the HA state ``error``, in which a failed start or shutdown ends."""
        managed = [guest.sid for guest in premise.guests if guest.after and guest.after.state != IGNORED]
        if not managed or self.name not in acted:
            return (), ""
        vmid = managed[0].partition(":")[2] if len(managed) == 1 else "VMID"
        return (f"If an HA resource is in error state, recover it: {PROGRAM} ha.recover {vmid}",), ""

    def _chosen(self, facts: ClusterFacts) -> Sequence[Guest]:
        return choose(facts, parse(self.guests)).guests

    def _changes(self, facts: ClusterFacts) -> tuple[HaView, tuple[HaGuest, ...]]:
        ha = ha_view(facts, membership(facts))
        if ha.resources is None:
            raise Refused("the HA resource configuration could not be read")
        changes = []
        for guest in self._chosen(facts):
            sid = f"{_kind(guest)}:{guest.vmid}"
            before = guest_steps.settings_of(ha.resources[sid]) if sid in ha.resources else None
            after = self.after(guest, before)
            if after != before:
                changes.append(HaGuest(sid, f"{sid} {guest.name or ''}".rstrip(), before, after))
        if ha.all_know_rules is False and any(
            one.after and _failback(one.before) != _failback(one.after) for one in changes
        ):
            hint = f"set it on the group: {PROGRAM} ha.set-group GROUP --failback no"
            raise Refused("Proxmox VE 8 supports failback only for HA groups, not for single resources", hint=hint)
        return ha, tuple(changes)


def _failback(settings: HaSettings | None) -> str:
    return dict(settings.options).get("failback", "") if settings else ""


def _kind(guest: Guest) -> str:
    return "vm" if guest.type == "qemu" else "ct"


def _run_state(guest: Guest) -> str:
    """Return the state that leaves the guest as it is: none is powered on or off by being put under HA."""
    if guest.state not in _RUN_STATE:
        hint = "choose the requested HA state with --state"
        raise Refused(f"it is unknown whether guest {guest.vmid} is running", hint=hint)
    return _RUN_STATE[guest.state]


def _with(before: HaSettings, state: str, options: Sequence[tuple[str, str]]) -> HaSettings:
    """Return settings with a *state*, unless that is empty, and *options*; an empty value takes one away."""
    merged = {name: value for name, value in (dict(before.options) | dict(options)).items() if value}
    kept = {name: value for name, value in merged.items() if value != DEFAULTS.get(name)}
    return HaSettings(state or before.state, tuple(sorted(kept.items())))


@dataclass(frozen=True, slots=True)
class AddGuests(_ManageGuests):
    """Put guests under HA.

    Attributes:
        state: what HA is to do with them; empty: each goes on as it is.
        options: what else is set.
    """

    name: ClassVar[str] = "ha.add"

    state: str = ""
    options: tuple[tuple[str, str], ...] = ()

    def title(self, names: str) -> str:
        """Return what is done."""
        return f"add {names} to HA"

    def after(self, guest: Guest, before: HaSettings | None) -> HaSettings | None:
        """Return the settings; one that is under HA keeps its own."""
        if before is not None:
            return before
        if guest.conf is not None and guest.conf.get("template") == "1":
            raise Refused(f"guest {guest.vmid} is a template and cannot be an HA resource")
        return _with(HaSettings(""), self.state or _run_state(guest), self.options)

    def findings(self, facts: ClusterFacts) -> Iterator[Finding]:
        """Yield also what keeps guests from being started on another node."""
        yield from _ManageGuests.findings(self, facts)
        new = {one.sid for one in self._changes(facts)[1]}
        storages = view(facts).storages
        for guest in self._chosen(facts):
            if f"{_kind(guest)}:{guest.vmid}" not in new or guest.conf is None or storages is None:
                continue
            wants = needs(guest.vmid, guest.type, guest.conf, storages)
            alone = [*wants.bound, *wants.devices]
            if wants.disks and not jobs_of(facts, guest):
                alone.append(f"it has {count(len(wants.disks), 'disk')} on local ZFS and no replication job")
            if alone:
                message = f"HA could not start guest {guest.vmid} on another node: {alone[0]}"
                yield GUEST_BOUND_TO_ITS_NODE.finding(str(guest.vmid), message, alone[1:])


@dataclass(frozen=True, slots=True)
class SetGuests(_ManageGuests):
    """Change what HA does with guests; an empty *state*, and options that are not named, stay as they are."""

    name: ClassVar[str] = "ha.set"

    state: str = ""
    options: tuple[tuple[str, str], ...] = ()

    def title(self, names: str) -> str:
        """Return what is done."""
        wanted = [f"state {self.state}"] if self.state else []
        wanted += [f"{name} {value or '(default)'}" for name, value in self.options]
        return f"change the HA settings of {names}: {', '.join(wanted)}"

    def after(self, guest: Guest, before: HaSettings | None) -> HaSettings | None:
        """Return the settings with the changes."""
        if before is None:
            raise not_an_ha_resource(guest.vmid)
        return _with(before, self.state, self.options)

    def findings(self, facts: ClusterFacts) -> Iterator[Finding]:
        """Also refuse a guest that already has the requested state in its settings, but is in HA state ``error``."""
        yield from _ManageGuests.findings(self, facts)
        if self.state not in (STARTED, STOPPED):
            return
        ha, changes = self._changes(facts)
        changing = {change.sid for change in changes}
        for guest in self._chosen(facts):
            sid = f"{_kind(guest)}:{guest.vmid}"
            if sid not in changing and sid in ha.services and ha.services[sid].state == "error":
                message = f"HA resource {sid} is in error state, although its requested state is already {self.state}"
                yield HA_GUEST_IN_ERROR.finding(sid, message, guest=guest.vmid)


@dataclass(frozen=True, slots=True)
class DisableGuests(_ManageGuests):
    """Have HA keep its hands off guests: they go on as they are, and keep their options and rules."""

    name: ClassVar[str] = "ha.disable"
    depends_on: ClassVar[tuple[str, ...]] = ("guest_processes",)

    @property
    def afterwards(self) -> tuple[str, ...]:
        """It stays so until it is taken back."""
        return (f"HA does not restart or recover these guests until you run: {PROGRAM} ha.enable {self.guests}",)

    def title(self, names: str) -> str:
        """Return what is done."""
        return f"set the HA state of {names} to ignored"

    def after(self, guest: Guest, before: HaSettings | None) -> HaSettings | None:
        """Return the settings with the guest ignored."""
        if before is None:
            raise UsageError(f"guest {guest.vmid} is not an HA resource, so there is nothing to disable")
        return replace(before, state=IGNORED)


@dataclass(frozen=True, slots=True)
class EnableGuests(_ManageGuests):
    """Have HA look again after guests that it ignores: running ones stay on, and stopped ones off."""

    name: ClassVar[str] = "ha.enable"
    depends_on: ClassVar[tuple[str, ...]] = ("guest_processes",)

    def title(self, names: str) -> str:
        """Return what is done."""
        return f"resume HA management of {names}"

    def after(self, guest: Guest, before: HaSettings | None) -> HaSettings | None:
        """Return the settings with the guest's present run state."""
        if before is None:
            raise not_an_ha_resource(guest.vmid)
        return replace(before, state=_run_state(guest)) if before.state == IGNORED else before


@dataclass(frozen=True, slots=True)
class RemoveGuests(_ManageGuests):
    """Take guests out of HA, and out of the rules that name them: they go on as they are."""

    name: ClassVar[str] = "ha.remove"

    def title(self, names: str) -> str:
        """Return what is done."""
        return f"remove {names} from HA"

    def after(self, guest: Guest, before: HaSettings | None) -> HaSettings | None:  # noqa: ARG002
        """Return none."""
        return None

    def findings(self, facts: ClusterFacts) -> Iterator[Finding]:
        """Yield what becomes of the rules that name them."""
        yield from _ManageGuests.findings(self, facts)
        ha, changes = self._changes(facts)
        changed = {one.name: one.after for one in self._rules(facts)}
        for rule, members in guest_steps.rules_with(ha, (one.sid for one in changes)).items():
            names = ", ".join(members)
            message = f"{names} will be removed from HA rule {rule}"
            if rule not in changed:
                message = f"HA rule {rule} has a conflict and cannot be changed, so it will still list {names}"
            elif changed[rule] is None:
                message += "; the rule will be deleted because too few resources remain"
            yield RULE_LOSES_GUEST.finding(rule, message)

    def premise(self, facts: ClusterFacts) -> Premise:
        """Return also the rules that name them."""
        return replace(_ManageGuests.premise(self, facts), rules=self._rules(facts))

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        """Yield the steps: ``ha-manager`` takes no change of a rule that names a guest which is not under HA."""
        first = tuple(
            rule_steps.change(one.name, one.before, one.after, through=premise.through, strange=one.strange)
            for one in premise.rules
        )
        for lane in _ManageGuests.lanes(self, premise):
            yield Lane((*first, *lane.steps))

    def _rules(self, facts: ClusterFacts) -> tuple[RuleChange, ...]:
        ha, changes = self._changes(facts)
        return rule_steps.without_guests(facts, ha, [one.sid for one in changes])
