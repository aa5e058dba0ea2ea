"""Steps that change the settings of HA resources. A step ends when the CRM confirms it, not when a command succeeds.

``ha-manager`` only writes a file. The CRM reads it in its next 10 s cycle, and an LRM acts on it in a cycle of its own.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Unpack

from parsers.ha_resources_cfg import HaResource
from pvefleet.core.comments import EXISTING, CommentAction, CommentOwner, withhold
from pvefleet.engine.commands import Command
from pvefleet.engine.comment_commands import with_comment_change, with_comments
from pvefleet.engine.consequences import Consequences, ResourceUpdate
from pvefleet.engine.steps import ActionOptions, ActionStep, Diagnosis, Revert
from pvefleet.engine.targets import Access, resource_targets
from pvefleet.features.guests.steps import pending_imports
from pvefleet.model import cluster_health
from pvefleet.model.cluster import Cluster
from pvefleet.model.ha.state import requested_state_of
from pvefleet.model.nodes.releases import pve_release
from pvefleet.model.runs.storage import prefer_writable
from pvefleet.model.verdict import MET, Check, Verdict, failed_permanently, unmet

STARTED, STOPPED, DISABLED, IGNORED = "started", "stopped", "disabled", "ignored"
OPTIONS = ("max_restart", "max_relocate", "failback", "group", "comment")
"""The options of a resource besides its state. Options that later versions add are preserved unchanged."""
DEFAULTS = {"max_restart": "1", "max_relocate": "1", "failback": "1"}
_COMMAND_TIMEOUT = 30.0
"""The timeout of each ``ha-manager`` call, which may wait 10 s for its lock."""
_STEP_TIMEOUT = 120.0
_STOP_TIMEOUT = 420.0
"""Seconds. HA gives each guest 60 s to shut down, and an LRM handles four guests at a time by default."""

# Releases before 5.0.7 have no --purge option and never change the rules.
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
    """The settings of an HA resource: its requested state, and the options that differ from the defaults."""

    state: str
    options: tuple[tuple[str, str], ...] = ()

    @property
    def comment(self) -> str:
        """The comment that the operator has typed, or the placeholder for an existing comment; empty for none."""
        return option_of(self, "comment")

    def with_options(self, changes: Mapping[str, str]) -> HaSettings:
        """Return a copy with these options changed. An empty value deletes an option."""
        merged = dict(self.options) | dict(changes)
        kept = {name: value for name, value in merged.items() if value not in ("", DEFAULTS.get(name))}
        return replace(self, options=tuple(sorted(kept.items())))


def option_of(settings: HaSettings | None, name: str) -> str:
    """Return the value of an option; empty if it has its default, or if the guest is not an HA resource."""
    return dict(settings.options).get(name, "") if settings else ""


@dataclass(frozen=True, slots=True)
class ResourceChange:
    """A change of one guest's HA settings.

    Attributes:
        shown: the label for the operator, such as ``vm:100 web``.
        before: the current settings; None if the guest is not an HA resource.
        after: the new settings; None if the guest is removed from HA.
    """

    sid: str
    shown: str
    before: HaSettings | None
    after: HaSettings | None

    @property
    def state(self) -> str:
        """The new requested state; empty if the guest is removed from HA."""
        return self.after.state if self.after else ""

    @property
    def starts(self) -> bool:
        """Whether the requested state changes to ``started``."""
        return self.state == STARTED and not (self.before and self.before.state == STARTED)

    @property
    def update(self) -> ResourceUpdate:
        """What the change means for the placement of the guest."""
        if self.after is None:
            return ResourceUpdate(self.sid, IGNORED)
        failback, group = option_of(self.after, "failback") != "0", option_of(self.after, "group")
        return ResourceUpdate(self.sid, self.state, failback, group)


def settings_of(resource: HaResource, wanted: str = "", replaced: str | None = None) -> HaSettings:
    """Return the requested state and the non-default options of an HA resource. See :func:`withhold` for the rest."""
    resource = replace(resource, comment=withhold(resource.comment, wanted, replaced))
    options = dict(resource.extra)
    for name in OPTIONS:
        value = getattr(resource, name)
        text = str(int(value)) if isinstance(value, bool) else str(value)
        if value is not None and text != DEFAULTS.get(name, ""):
            options[name] = text
    return HaSettings(requested_state_of(resource), tuple(sorted(options.items())))


def has_settings(cluster: Cluster, *, sid: str, wanted: HaSettings | None, replaced: str | None = None) -> Verdict:
    """Check that the resource has the *wanted* settings or, if *wanted* is None, that it is not an HA resource.

    *replaced* is the comment that the resource had before the change.
    """
    resources = cluster.ha.resources.value
    current = settings_of(resources[sid], wanted.comment if wanted else "", replaced) if sid in resources else None
    if current == wanted:
        return MET
    if current is None or wanted is None:
        return unmet(f"{sid} is {'still' if current else 'not'} an HA resource")
    return unmet(f"HA resource {sid} is currently set to {_describe_settings(current)}")


def has_reached_state(cluster: Cluster, *, sid: str, state: str) -> Verdict:
    """Check that the CRM has brought the resource to *state*. An empty *state* means that it no longer manages it."""
    view = cluster.ha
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


def is_ha_not_disarmed(cluster: Cluster) -> Verdict:
    """Check that HA is not disarmed. While it is, commands succeed but are lost or wait until HA is armed."""
    disarm = cluster.ha.crm_status.value.disarm
    return unmet(f"HA is {disarm.state}") if disarm else MET


def ha_manager_node(cluster: Cluster) -> str:
    """Return the node on which to run ``ha-manager``, or an empty string if no node can write to /etc/pve.

    The node has the newest release, because an older one drops unknown options from the files that it writes.
    """
    releases = {
        node.name: pve_release(node)
        for node in cluster.responding_nodes
        if cluster_health.is_pmxcfs_writable(cluster, node=node.name).met
    }
    newest = prefer_writable(cluster, [name for name, release in releases.items() if release == max(releases.values())])
    master = cluster.ha.master
    return master if master in newest else next(iter(newest), "")


def revert_of(guests: Sequence[ResourceChange], *, through: str, id: str) -> Revert:
    """Return the undo of the step *id* that changes the HA settings of *guests*."""
    reverted = [ResourceChange(guest.sid, guest.shown, guest.after, guest.before) for guest in guests]
    title = "restore the previous HA resource settings"
    return Revert.on_undo(change_resources_step(reverted, through=through, id=f"{id}/back", title=title))


def settings_checks(guests: Sequence[ResourceChange]) -> tuple[Check, ...]:
    """Return the checks that resources.cfg has the new settings of *guests*."""
    return tuple(
        partial(has_settings, sid=guest.sid, wanted=guest.after, replaced=_comment_of(guest.before)) for guest in guests
    )


def _comment_of(settings: HaSettings | None) -> str | None:
    return settings.comment if settings else None


def state_checks(guests: Sequence[ResourceChange]) -> tuple[Check, ...]:
    """Return the checks that the CRM has brought *guests* into their new states."""
    return tuple(partial(has_reached_state, sid=guest.sid, state=guest.state) for guest in guests)


def started_vmids(guests: Iterable[ResourceChange]) -> tuple[int, ...]:
    """Return the guests whose requested state changes to ``started``."""
    return tuple(int(guest.sid.partition(":")[2]) for guest in guests if guest.starts)


def change_resources_step(
    guests: Sequence[ResourceChange],
    *,
    through: str,
    id: str,
    title: str,
    gate: Sequence[Check] = (),
    done: Sequence[Check] = (),
    settled: Sequence[Check] = (),
    timeout: float = 0.0,
    diagnosis: Diagnosis | None = None,
    **options: Unpack[ActionOptions],
) -> ActionStep:
    """Return the step that changes the HA settings of *guests*.

    *gate* adds checks. *done* replaces :func:`settings_checks`, and *settled* replaces :func:`state_checks`.
    """
    stops = any(guest.state in (STOPPED, DISABLED) for guest in guests)
    started = started_vmids(guests)
    no_import = (partial(pending_imports.no_import_where_ha_starts, vmids=started),) if started else ()
    default_timeout = (_STOP_TIMEOUT if stops else _STEP_TIMEOUT) + options.get("stable_for", 0.0)
    return ActionStep(
        id=id,
        title=title,
        gate=(partial(cluster_health.is_pmxcfs_writable, node=through), is_ha_not_disarmed, *no_import, *gate),
        continues_after_failure=True,
        act=tuple(_commands(guests, through)),
        targets=resource_targets((guest.sid for guest in guests), Access.INTERRUPTS if stops else Access.USES),
        consequences=Consequences(resources=tuple(guest.update for guest in guests)),
        done=tuple(done) or settings_checks(guests),
        settled=tuple(settled) or state_checks(guests),
        timeout=timeout or default_timeout,
        diagnosis=diagnosis,
        **options,
    )


def _commands(guests: Sequence[ResourceChange], through: str) -> Iterable[Command]:
    removed = [guest.sid for guest in guests if guest.after is None]
    if removed:
        note = "; ".join(f"ha-manager remove {sid} --purge 0" for sid in removed)
        argv = ("/bin/sh", "-c", _REMOVE, "pvefleet-remove", *removed)
        commented = tuple(
            guest.sid for guest in guests if guest.after is None and _comment_of(guest.before) == EXISTING
        )
        command = Command(through, argv, _COMMAND_TIMEOUT * len(removed), note=note)
        yield with_comments(command, CommentAction.SAVE, CommentOwner.RESOURCE, commented)
    for guest in guests:
        if guest.after is None:
            continue
        verb = "set" if guest.before else "add"
        before = dict(guest.before.options) if guest.before else {}
        after = dict(guest.after.options)
        deleted = [name for name in before if name not in after]
        changed = [f"--{name}={value}" for name, value in after.items() if before.get(name) != value]
        argv = ("ha-manager", verb, guest.sid, "--state", guest.after.state, *changed)
        command = Command(through, (*argv, "--delete", ",".join(deleted)) if deleted else argv, _COMMAND_TIMEOUT)
        yield with_comment_change(
            command, CommentOwner.RESOURCE, guest.sid, _comment_of(guest.before), guest.after.comment
        )


def _describe_settings(settings: HaSettings) -> str:
    return ", ".join((settings.state, *(f"{name} {value}" for name, value in settings.options)))
