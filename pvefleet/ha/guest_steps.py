"""Steps that change what HA does with guests. Each is done when the HA manager says so, not when a command succeeds.

``ha-manager`` writes a file. The manager reads it in its next round, of 10 s; an agent acts on it in one of its own.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial

from parsers.ha_resources_cfg import HaResource
from pvefleet.cluster import cluster_health
from pvefleet.cluster.ha_view import HaView, ha_view
from pvefleet.cluster.membership import membership
from pvefleet.cluster.verdict import MET, Verdict, failed_permanently, unmet
from pvefleet.engine.procedure import Command, Step
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.section import Section

STARTED, STOPPED, DISABLED, IGNORED = "started", "stopped", "disabled", "ignored"
READS = frozenset({Section.HA})
OPTIONS = ("max_restart", "max_relocate", "failback", "group", "comment")
"""What can be set for a guest beside its state. Versions to come have more; those are kept as they stand."""
DEFAULTS = {"max_restart": "1", "max_relocate": "1", "failback": "1"}
_SECONDS = 30.0
"""For each ``ha-manager``: it waits for its lock for 10 s."""
_WITHIN = 120.0
_UNTIL_STOPPED = 420.0
"""Seconds. HA gives each guest 60 s to shut down, and an LRM handles four guests at a time by default."""

# Releases before 5.0.7 know no --purge, and leave the rules alone by themselves.
_REMOVE = """\
failed=0
for sid; do
  said=$(ha-manager remove "$sid" --purge 0 2>&1) && continue
  case $said in
  *"not HA managed"*) continue ;;
  *purge*) said=$(ha-manager remove "$sid" 2>&1) && continue ;;
  esac
  echo "$said" >&2
  failed=1
done
exit "$failed"
"""


@dataclass(frozen=True, slots=True)
class HaSettings:
    """What is set for a guest: its state, and the options that are not as usual."""

    state: str
    options: tuple[tuple[str, str], ...] = ()


@dataclass(frozen=True, slots=True)
class HaGuest:
    """A guest whose HA settings change.

    Attributes:
        shown: what an operator knows it by: ``vm:100 web``.
        before: None where it is not under HA.
        after: None where it is taken out.
    """

    sid: str
    shown: str
    before: HaSettings | None
    after: HaSettings | None


def settings_of(resource: HaResource) -> HaSettings:
    """Return what is set for a guest that is under HA."""
    options = dict(resource.extra)
    for name in OPTIONS:
        value = getattr(resource, name)
        text = str(int(value)) if isinstance(value, bool) else str(value)
        if value is not None and text != DEFAULTS.get(name, ""):
            options[name] = text
    state = STARTED if resource.state in (None, "enabled") else str(resource.state)
    return HaSettings(state, tuple(sorted(options.items())))


def has_settings(facts: ClusterFacts, *, sid: str, wanted: HaSettings | None) -> Verdict:
    """Is that what HA is to do with the guest? None: HA is not to know it."""
    resources = ha_view(facts, membership(facts)).resources
    if resources is None:
        return unmet("the HA resource configuration could not be read")
    found = settings_of(resources[sid]) if sid in resources else None
    if found == wanted:
        return MET
    if found is None or wanted is None:
        return unmet(f"{sid} is {'still' if found else 'not'} an HA resource")
    return unmet(f"HA resource {sid} is currently set to {_said(found)}")


def obeyed(facts: ClusterFacts, *, sid: str, state: str) -> Verdict:
    """Does the HA manager do with the guest what it is to do? An empty *state*: it has forgotten the guest."""
    view = ha_view(facts, membership(facts))
    service = view.services.get(sid)
    if state in ("", IGNORED):
        return MET if service is None else unmet(f"the CRM still manages {sid}")
    if service is None:
        return unmet(f"the CRM does not manage {sid} yet")
    if service.state == "error":
        return failed_permanently(f"HA resource {sid} is in error state")
    wanted = STARTED if state == STARTED else STOPPED
    if service.state != wanted:
        return unmet(f"HA resource {sid} is in state {service.state}")
    return MET if wanted == STOPPED or service.running else unmet(f"HA resource {sid} is still starting")


def takes_orders(facts: ClusterFacts) -> Verdict:
    """Does HA do what it is told? While it is disarmed, commands succeed and are lost, or wait until it is armed."""
    view = ha_view(facts, membership(facts))
    return unmet(f"HA is {view.manager.disarm.state}") if view.manager and view.manager.disarm else MET


def writer(facts: ClusterFacts, view: HaView) -> str:
    """Return the node whose ``ha-manager`` is asked, or an empty text.

    It is one with the newest release: an older one drops what it does not know from the files that it writes.
    """
    able = {
        node.name: release(node)
        for node in facts.responding_nodes
        if cluster_health.pmxcfs_writable(facts, node=node.name).met
    }
    newest = [name for name, release in able.items() if release == max(able.values())]
    master = view.manager.master_node if view.manager else None
    return master if master in newest else next(iter(newest), "")


def release(node: NodeFacts) -> tuple[int, ...]:
    """Return a node's release of Proxmox VE as numbers; none where it was not seen."""
    version = node.version.value.version if node.version.value else ""
    return tuple(int(part) for part in version.split(".") if part.isdigit())


def change(guests: Sequence[HaGuest], *, through: str, id: str, title: str) -> Step:
    """Return the step that changes the settings of *guests*, and can be taken back."""
    back = [HaGuest(one.sid, one.shown, one.after, one.before) for one in guests]
    undo = _change(back, through, f"{id}/back", "restore the previous HA resource settings")
    return _change(guests, through, id, title, undo=undo)


def _change(guests: Sequence[HaGuest], through: str, id: str, title: str, undo: Step | None = None) -> Step:
    stops = any(one.after and one.after.state in (STOPPED, DISABLED) for one in guests)
    return Step(
        id=id,
        title=title,
        reads=READS,
        gate=(partial(cluster_health.pmxcfs_writable, node=through), takes_orders),
        act=tuple(_commands(guests, through)),
        done=tuple(partial(has_settings, sid=one.sid, wanted=one.after) for one in guests),
        settled=tuple(partial(obeyed, sid=one.sid, state=one.after.state if one.after else "") for one in guests),
        timeout=_UNTIL_STOPPED if stops else _WITHIN,
        undo=undo,
    )


def _commands(guests: Iterable[HaGuest], through: str) -> Iterable[Command]:
    removed = [one.sid for one in guests if one.after is None]
    if removed:
        note = "; ".join(f"ha-manager remove {sid} --purge 0" for sid in removed)
        argv = ("/bin/sh", "-c", _REMOVE, "pvefleet-remove", *removed)
        yield Command(through, argv, _SECONDS * len(removed), note=note)
    for one in guests:
        if one.after is None:
            continue
        verb = "set" if one.before else "add"
        before = dict(one.before.options) if one.before else {}
        after = dict(one.after.options)
        gone = [name for name in before if name not in after]
        changed = [f"--{name}={value}" for name, value in after.items() if before.get(name) != value]
        argv = ("ha-manager", verb, one.sid, "--state", one.after.state, *changed)
        yield Command(through, (*argv, "--delete", ",".join(gone)) if gone else argv, _SECONDS)


def _said(settings: HaSettings) -> str:
    return ", ".join((settings.state, *(f"{name} {value}" for name, value in settings.options)))


def rules_with(view: HaView, sids: Iterable[str]) -> Mapping[str, tuple[str, ...]]:
    """Return the rules that name any of these guests, each with those guests."""
    wanted = frozenset(sids)
    named = {rule.id: tuple(one for one in rule.resources if one in wanted) for rule in view.rules or ()}
    return {name: members for name, members in named.items() if members}
