"""Commands that release guests from HA temporarily and restore them. A failure for one guest does not stop the rest.

For a resource in state ``error``, HA accepts only the requested state ``disabled``. The CRM then clears the error
within seconds, and the resource can be set to ``ignored``. If no CRM is active to do that, the resource is removed from
HA and later added again with all of its settings. The rules that list it are left unchanged.
"""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial

from parsers.ha_resources_cfg import HaResource
from pvefleet.core.advice import NextStep, native_step
from pvefleet.core.comments import EXISTING, SAVED_COMMENTS, CommentAction, CommentOwner, withhold
from pvefleet.core.node_runtime.scripts import shell_script
from pvefleet.engine import attempts
from pvefleet.engine.commands import Command
from pvefleet.engine.comment_commands import with_comments
from pvefleet.engine.consequences import Consequences, ResourceUpdate
from pvefleet.engine.steps import ActionStep, OnResume, Revert
from pvefleet.engine.targets import resource_targets
from pvefleet.facts.runs.detached import FOLDER
from pvefleet.model import cluster_health
from pvefleet.model.cluster import Cluster
from pvefleet.model.ha.state import requested_state_of
from pvefleet.model.verdict import MET, Verdict, blocked, unmet

IGNORED = "ignored"
DISABLED = "disabled"
_ERROR = "error"
_STEP_TIMEOUT = 120.0
"""Seconds. The CRM works in fixed cycles of 10 s."""
_COMMAND_TIMEOUT = 30.0
"""The timeout of each ``ha-manager`` call, which may wait 10 s for its lock."""
_TRIES = 45
"""The retries of release_guests.sh. The CRM works in cycles of 10 s."""


@dataclass(frozen=True, slots=True)
class ResourceInError:
    """An HA resource in state ``error``. The guest may or may not be running.

    Attributes:
        options: the resource's options besides its state, in the form that ``ha-manager add`` expects.
        managed: whether a CRM is active that would clear the error.
    """

    sid: str
    options: tuple[tuple[str, str], ...]
    managed: bool


def resources_in_error(cluster: Cluster, *, sids: Iterable[str]) -> tuple[ResourceInError, ...]:
    """Return those resources in *sids* that are in state ``error``."""
    view = cluster.ha
    resources = view.resources.or_else({})
    managed = view.has_active_master and not view.known_disarm
    return tuple(
        ResourceInError(sid, _options_set(resources[sid]), managed)
        for sid in sids
        if sid in resources and (service := view.services.get(sid)) and service.state == _ERROR
    )


def _options_set(resource: HaResource) -> tuple[tuple[str, str], ...]:
    named = {name: getattr(resource, name) for name in ("group", "max_restart", "max_relocate", "failback")}
    named["comment"] = withhold(resource.comment)
    given = {name: int(value) if isinstance(value, bool) else value for name, value in named.items()}
    return (*((name, str(value)) for name, value in given.items() if value not in (None, "")), *resource.extra)


def requested_state(cluster: Cluster, *, sid: str) -> str:
    """Return the requested state of a guest, such as ``started``; empty if the guest is not an HA resource."""
    resources = cluster.ha.resources.value
    return requested_state_of(resources[sid]) if sid in resources else ""


def has_requested_state(
    cluster: Cluster, *, sid: str, state: str, or_state: str = "", is_premise: bool = False
) -> Verdict:
    """Check that the requested state of the resource is *state* or, if given, *or_state*.

    With *is_premise*, the plan has seen that state, so only an operator can have changed it to any but ``ignored``.
    """
    verdict = _has_one_of(cluster, sid, (state, or_state or state))
    if verdict.met or not is_premise:
        return verdict
    return verdict if requested_state(cluster, sid=sid) == IGNORED else blocked(verdict.why)


def _has_one_of(cluster: Cluster, sid: str, states: Collection[str]) -> Verdict:
    current = requested_state(cluster, sid=sid)
    # A stored plan may have the alias.
    if current in states or (current == "started" and "enabled" in states):
        return MET
    return unmet(f"the requested HA state of {sid} is {current}" if current else f"{sid} is not an HA resource")


def is_released_by_crm(cluster: Cluster, *, sid: str) -> Verdict:
    """Check that the CRM no longer manages the resource. Until then, the LRM may still start the guest."""
    view = cluster.ha
    if view.manager is None and view.has_resources:
        return unmet("the CRM status (manager_status) could not be read")
    service = view.services.get(sid)
    if service and service.state == _ERROR and view.resources.is_read and sid not in view.resources.value:
        # No CRM is active that would drop the entry, and HA never acts on a resource in state error.
        return MET
    return MET if service is None else unmet(f"the CRM still manages {sid} (state {service.state})")


_IGNORE = shell_script(__package__, "release_guests.sh", attempts.RECORD_FUNCTION, FOLDER=FOLDER, RETRIES=_TRIES)

_RESTORE = """\
sid=$1 state=$2
shift 2
ha-manager set "$sid" --state "$state" || ha-manager add "$sid" --state "$state" "$@"
"""


def ignore_command(
    through: str, sids: Sequence[str], errored_resources: Sequence[ResourceInError] = (), *, key: str = ""
) -> Command:
    """Return the command that sets the resources in *sids* to ``ignored``.

    Args:
        through: the node on which ``ha-manager`` runs.
        errored_resources: the resources that were in state ``error`` when the plan was made. No other resource is ever
            removed from HA, because its settings would not be known for adding it again.
        key: the key of a failover, under which the script records each guest that HA does not release and that must
            therefore stay. If it is empty, nothing is recorded.
    """
    in_error = {resource.sid: resource for resource in errored_resources}
    arguments: list[str] = []
    notes = []
    for sid in sids:
        errored = in_error.get(sid)
        arguments += ["set" if errored is None or errored.managed else "remove", sid]
        notes.append(_command_note(sid, errored))
    seconds = 3 * _COMMAND_TIMEOUT + 2 * _TRIES + _COMMAND_TIMEOUT * len(sids)
    argv = ("/bin/sh", "-c", _IGNORE, "pvefleet-ignore", key, *arguments)
    command = Command(through, argv, seconds, note="; ".join(notes))
    return _with_comments(command, CommentAction.SAVE, errored_resources, sids)


def _with_comments(
    command: Command, action: CommentAction, errored_resources: Iterable[ResourceInError], sids: Collection[str]
) -> Command:
    commented = (resource.sid for resource in errored_resources if ("comment", EXISTING) in resource.options)
    return with_comments(command, action, CommentOwner.RESOURCE, [sid for sid in commented if sid in sids])


def _command_note(sid: str, errored: ResourceInError | None) -> str:
    if errored is None:
        return f"ha-manager set {sid} --state {IGNORED}"
    if not errored.managed:
        return f"ha-manager remove {sid} --purge 0"
    return f"ha-manager set {sid} --state disabled, then --state {IGNORED} once the error state is cleared"


def restore_commands(
    through: str, states: Mapping[str, str], errored_resources: Sequence[ResourceInError] = ()
) -> tuple[Command, ...]:
    """Return the commands that restore the requested *states*.

    Resources in *errored_resources* are added again if needed.
    """
    in_error = {resource.sid: resource for resource in errored_resources}
    commands = []
    for sid, state in states.items():
        argv: tuple[str, ...] = ("ha-manager", "set", sid, "--state", state)
        note = ""
        if sid in in_error:
            note = " ".join(argv)
            options = (f"--{key}={value}" for key, value in in_error[sid].options)
            argv = ("/bin/sh", "-c", _RESTORE, "pvefleet-look-after", sid, state, *options)
        command = Command(through, argv, 2 * _COMMAND_TIMEOUT, note=note)
        commands.append(_with_comments(command, CommentAction.RESTORE, errored_resources, (sid,)))
    return tuple(commands)


def restore_consequences(states: Mapping[str, str], errored_resources: Sequence[ResourceInError]) -> Consequences:
    """Return the consequences of :func:`restore_commands`."""
    in_error = {resource.sid: dict(resource.options) for resource in errored_resources}
    updates = []
    for sid, state in states.items():
        if sid in in_error:
            updates.append(ResourceUpdate(sid, state, in_error[sid].get("failback") != "0", in_error[sid].get("group")))
        else:
            updates.append(ResourceUpdate(sid, state))
    return Consequences(resources=tuple(updates))


def re_add_notes(states: Mapping[str, str], errored_resources: Sequence[ResourceInError]) -> Iterator[NextStep]:
    """Yield instructions for adding the removed resources to HA again once HA works."""
    for resource in errored_resources:
        if not resource.managed:
            # The last file is that of the newest run.
            saved = f"\"$(sed -n '$p' /etc/pve/{SAVED_COMMENTS}/*/{CommentOwner.RESOURCE}-{resource.sid})\""
            words = [shlex.join(["ha-manager", "add", resource.sid, "--state", states[resource.sid]])]
            for key, value in resource.options:
                is_saved = (key, value) == ("comment", EXISTING)
                words.append(f"--comment={saved}" if is_saved else shlex.quote(f"--{key}={value}"))
            text = f"{resource.sid} was in error state and was removed from HA. Add it again"
            yield native_step(text, " ".join(words), node="")


def error_state_note(errored_resources: Sequence[ResourceInError]) -> str:
    """Return the suffix for a step title that explains how resources in state ``error`` are handled."""
    if not errored_resources:
        return ""
    handling = (
        "disabled first, which stops the guest" if errored_resources[0].managed else "temporarily removed from HA"
    )
    return f" ({', '.join(resource.sid for resource in errored_resources)} in error state: {handling})"


def with_resource_ignored(
    steps: Iterable[ActionStep],
    *,
    sid: str,
    state: str,
    through: str,
    errored_resources: Sequence[ResourceInError] = (),
) -> tuple[ActionStep, ...]:
    """Return *steps* preceded by a step that sets the resource to ``ignored`` and followed by one that restores it.

    Args:
        state: the original requested state. If it is empty or ``ignored``, no steps are added.
        through: the node on which ``ha-manager`` runs.
        errored_resources: contains the resource if it is in state ``error``.
    """
    if state in ("", IGNORED):
        return tuple(steps)
    writable = partial(cluster_health.is_pmxcfs_writable, node=through)
    # An interrupted attempt may have left the resource disabled.
    has_original_state = partial(
        has_requested_state, sid=sid, state=state, or_state=DISABLED if errored_resources else "", is_premise=True
    )
    is_ignored = partial(has_requested_state, sid=sid, state=IGNORED)
    restore_step = ActionStep(
        id=f"ha/back/{sid}",
        title=f"set HA resource {sid} back to {state}",
        gate=(writable,),
        act=restore_commands(through, {sid: state}, errored_resources),
        targets=resource_targets((sid,)),
        consequences=restore_consequences({sid: state}, errored_resources),
        done=(partial(has_requested_state, sid=sid, state=state),),
        timeout=_STEP_TIMEOUT,
    )
    ignore_step = ActionStep(
        id=f"ha/ignore/{sid}",
        title=f"set HA resource {sid} to ignored{error_state_note(errored_resources)}",
        gate=(writable, has_original_state),
        act=(ignore_command(through, (sid,), errored_resources),),
        targets=resource_targets((sid,)),
        done=(partial(_has_one_of, sid=sid, states=("", IGNORED)) if errored_resources else is_ignored,),
        settled=(partial(is_released_by_crm, sid=sid),),
        timeout=_STEP_TIMEOUT,
        revert=Revert.in_lane(restore_step),
        on_resume=OnResume.REPEAT,
    )
    return (ignore_step, *steps, restore_step)
