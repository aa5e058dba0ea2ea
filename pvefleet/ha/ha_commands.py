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
from pvefleet.cluster import cluster_health
from pvefleet.cluster.ha_view import ha_view
from pvefleet.cluster.membership import membership
from pvefleet.cluster.verdict import MET, Verdict, unmet
from pvefleet.engine import attempts
from pvefleet.engine.procedure import Command, Step
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.detached import FOLDER
from pvefleet.facts.ha import HA

IGNORED = "ignored"
DISABLED = "disabled"
_ERROR = "error"
_READS = frozenset({HA})
_WITHIN = 120.0
"""Seconds. The CRM works in fixed cycles of 10 s."""
_SECONDS = 30.0
"""The timeout of each ``ha-manager`` call, which may wait 10 s for its lock."""
_TRIES = 45
"""The number of retries, one second apart, that all resources share. The CRM works in cycles of 10 s."""


@dataclass(frozen=True, slots=True)
class GivenUp:
    """An HA resource in state ``error``. The guest may or may not be running.

    Attributes:
        options: the resource's options besides its state, in the form that ``ha-manager add`` expects.
        managed: whether a CRM is active that would clear the error.
    """

    sid: str
    options: tuple[tuple[str, str], ...]
    managed: bool


def given_up(facts: ClusterFacts, *, sids: Iterable[str]) -> tuple[GivenUp, ...]:
    """Return those resources in *sids* that are in state ``error``."""
    view = ha_view(facts, membership(facts))
    resources = view.resources or {}
    managed = view.managed and not (view.manager and view.manager.disarm)
    return tuple(
        GivenUp(sid, _options_set(resources[sid]), managed)
        for sid in sids
        if sid in resources and (service := view.services.get(sid)) and service.state == _ERROR
    )


def _options_set(resource: HaResource) -> tuple[tuple[str, str], ...]:
    named = {name: getattr(resource, name) for name in ("group", "max_restart", "max_relocate", "failback", "comment")}
    given = {name: int(value) if isinstance(value, bool) else value for name, value in named.items()}
    return (*((name, str(value)) for name, value in given.items() if value not in (None, "")), *resource.extra)


def wanted(facts: ClusterFacts, *, sid: str) -> str:
    """Return the requested state of a guest, such as ``started``; empty if the guest is not an HA resource.

    Raise ValueError if the HA resource configuration could not be read.
    """
    resources = ha_view(facts, membership(facts)).resources
    if resources is None:
        raise ValueError("the HA resource configuration could not be read")
    return (resources[sid].state or "started") if sid in resources else ""


def has_state(facts: ClusterFacts, *, sid: str, state: str, or_state: str = "") -> Verdict:
    """Check that the requested state of the resource is *state* or, if given, *or_state*."""
    return _has_one_of(facts, sid, (state, or_state or state))


def left(facts: ClusterFacts, *, sid: str) -> Verdict:
    """Check that the guest is set to ``ignored`` or is no longer an HA resource."""
    return _has_one_of(facts, sid, ("", IGNORED))


def _has_one_of(facts: ClusterFacts, sid: str, states: Collection[str]) -> Verdict:
    try:
        current = wanted(facts, sid=sid)
    except ValueError as error:
        return unmet(str(error))
    if current in states:
        return MET
    return unmet(f"the requested HA state of {sid} is {current}" if current else f"{sid} is not an HA resource")


def let_go(facts: ClusterFacts, *, sid: str) -> Verdict:
    """Check that the CRM no longer manages the resource. Until then, the LRM may still start the guest."""
    view = ha_view(facts, membership(facts))
    if view.manager is None and view.used:
        return unmet("the CRM status (manager_status) could not be read")
    service = view.services.get(sid)
    if service and service.state == _ERROR and view.resources is not None and sid not in view.resources:
        # No CRM is active that would drop the entry, and HA never acts on a resource in state error.
        return MET
    return MET if service is None else unmet(f"the CRM still manages {sid} (state {service.state})")


# Releases before 5.0.7 have no --purge option and never change the rules.
_IGNORE = f"""\
set -u
{attempts.NOTE}
key=$1 tries={_TRIES} waiting='' failed=0
shift
fail() {{
  echo "$1: $2"
  failed=1
  [ -n "$key" ] || return 0
  name=take-${{1#*:}}-$key
  note "$name" && echo "could not release $1 from HA: $2" >"{FOLDER}/$name/log" && echo 1 >"{FOLDER}/$name/exit"
}}
remove() {{
  said=$(ha-manager remove "$1" --purge 0 2>&1) && return
  case $said in *purge*) said=$(ha-manager remove "$1" 2>&1) && return ;; esac
  fail "$1" "$said"
}}
while [ $# -ge 2 ]; do
  how=$1 sid=$2
  shift 2
  said=$(ha-manager set "$sid" --state {IGNORED} 2>&1) && continue
  case $said in
  *"no such resource"*) continue ;;
  *"in error state"*)
    if [ "$how" = remove ]; then remove "$sid"; continue; fi
    said=$(ha-manager set "$sid" --state disabled 2>&1) || {{ fail "$sid" "$said"; continue; }} ;;
  esac
  # Also retry if another process held the lock.
  waiting="$waiting $sid"
done
for sid in $waiting; do
  until said=$(ha-manager set "$sid" --state {IGNORED} 2>&1); do
    if [ "$tries" -eq 0 ]; then fail "$sid" "$said"; break; fi
    tries=$((tries - 1))
    sleep 1
  done
done
exit "$failed"
"""

_LOOK_AFTER = """\
sid=$1 state=$2
shift 2
ha-manager set "$sid" --state "$state" || ha-manager add "$sid" --state "$state" "$@"
"""


def ignore(through: str, sids: Sequence[str], given_up: Sequence[GivenUp] = (), *, key: str = "") -> Command:
    """Return the command that sets the resources in *sids* to ``ignored``.

    Args:
        through: the node on which ``ha-manager`` runs.
        given_up: the resources that were in state ``error`` when the plan was made. No other resource is ever removed
            from HA, because its settings would not be known for adding it again.
        key: the key of a failover, under which the script records each guest that HA does not release and that must
            therefore stay. If it is empty, nothing is recorded.
    """
    in_error = {resource.sid: resource for resource in given_up}
    arguments: list[str] = []
    notes = []
    for sid in sids:
        errored = in_error.get(sid)
        arguments += ["set" if errored is None or errored.managed else "remove", sid]
        notes.append(_shown(sid, errored))
    seconds = 3 * _SECONDS + 2 * _TRIES + _SECONDS * len(sids)
    return Command(
        through, ("/bin/sh", "-c", _IGNORE, "pvefleet-ignore", key, *arguments), seconds, note="; ".join(notes)
    )


def _shown(sid: str, given_up: GivenUp | None) -> str:
    if given_up is None:
        return f"ha-manager set {sid} --state {IGNORED}"
    if not given_up.managed:
        return f"ha-manager remove {sid} --purge 0"
    return f"ha-manager set {sid} --state disabled, then --state {IGNORED} once the error state is cleared"


def look_after(through: str, states: Mapping[str, str], given_up: Sequence[GivenUp] = ()) -> tuple[Command, ...]:
    """Return the commands that restore the requested *states*. Resources in *given_up* are added again if needed."""
    in_error = {resource.sid: resource for resource in given_up}
    commands = []
    for sid, state in states.items():
        argv: tuple[str, ...] = ("ha-manager", "set", sid, "--state", state)
        note = ""
        if sid in in_error:
            note = " ".join(argv)
            argv = ("/bin/sh", "-c", _LOOK_AFTER, "pvefleet-look-after", sid, state, *_options(in_error[sid]))
        commands.append(Command(through, argv, 2 * _SECONDS, note=note))
    return tuple(commands)


def _options(given_up: GivenUp) -> list[str]:
    return [f"--{key}={value}" for key, value in given_up.options]


def afterwards(states: Mapping[str, str], given_up: Sequence[GivenUp]) -> Iterator[str]:
    """Yield instructions for adding the removed resources to HA again once HA works."""
    for resource in given_up:
        if not resource.managed:
            line = shlex.join(["ha-manager", "add", resource.sid, "--state", states[resource.sid], *_options(resource)])
            yield f"{resource.sid} was in error state and was removed from HA. Add it again: {line}"


def told(given_up: Sequence[GivenUp]) -> str:
    """Return the suffix for a step title that explains how resources in state ``error`` are handled."""
    if not given_up:
        return ""
    handling = "disabled first, which stops the guest" if given_up[0].managed else "temporarily removed from HA"
    return f" ({', '.join(resource.sid for resource in given_up)} in error state: {handling})"


def around(
    steps: Iterable[Step], *, sid: str, state: str, through: str, given_up: Sequence[GivenUp] = ()
) -> tuple[Step, ...]:
    """Return *steps* preceded by a step that sets the resource to ``ignored`` and followed by one that restores it.

    Args:
        state: the original requested state. If it is empty or ``ignored``, no steps are added.
        through: the node on which ``ha-manager`` runs.
        given_up: contains the resource if it is in state ``error``.
    """
    if state in ("", IGNORED):
        return tuple(steps)
    writable = partial(cluster_health.pmxcfs_writable, node=through)
    # An interrupted attempt may have left the resource disabled.
    has_original_state = partial(has_state, sid=sid, state=state, or_state=DISABLED if given_up else "")
    is_ignored = partial(has_state, sid=sid, state=IGNORED)
    ignore_step = Step(
        id=f"ha/ignore/{sid}",
        title=f"set HA resource {sid} to ignored{told(given_up)}",
        reads=_READS,
        gate=(writable, has_original_state),
        act=(ignore(through, (sid,), given_up),),
        done=(partial(left, sid=sid) if given_up else is_ignored,),
        settled=(partial(let_go, sid=sid),),
        timeout=_WITHIN,
        restored_by=f"ha/back/{sid}",
    )
    restore_step = Step(
        id=f"ha/back/{sid}",
        title=f"set HA resource {sid} back to {state}",
        reads=_READS,
        gate=(writable,),
        act=look_after(through, {sid: state}, given_up),
        done=(partial(has_state, sid=sid, state=state),),
        timeout=_WITHIN,
    )
    return (ignore_step, *steps, restore_step)
