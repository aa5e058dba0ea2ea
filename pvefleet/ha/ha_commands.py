"""Commands by which HA lets go of guests, and looks after them again. One that it keeps, keeps none of the others.

HA takes no order for a guest that it has given up (``error``) but to disable it. Its manager clears the error then,
within seconds, and the guest can be ignored. Where no manager does that, the guest is taken out of HA, and put back
with all that was set for it; the rules that name it stay.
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
from pvefleet.facts.section import Section

IGNORED = "ignored"
DISABLED = "disabled"
_ERROR = "error"
_READS = frozenset({Section.HA})
_WITHIN = 120.0
"""Seconds. The manager works in rounds of 10 s, which no setting changes."""
_SECONDS = 30.0
"""For each ``ha-manager``: it waits for its lock for 10 s."""
_TRIES = 45
"""A second each, for all together: the manager works in rounds of 10 s."""


@dataclass(frozen=True, slots=True)
class GivenUp:
    """A guest that HA has given up: it is in error there, whether it runs or not.

    Attributes:
        options: what is set for it beside its state, as ``ha-manager add`` takes it.
        managed: does a manager live that would clear the error?
    """

    sid: str
    options: tuple[tuple[str, str], ...]
    managed: bool


def given_up(facts: ClusterFacts, *, sids: Iterable[str]) -> tuple[GivenUp, ...]:
    """Return those of the guests that HA has given up."""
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
    """Return what HA is to do with a guest: ``started``, ``stopped`` …; empty where it is none of its guests.

    Raises ValueError where nobody could say which guests HA has.
    """
    resources = ha_view(facts, membership(facts)).resources
    if resources is None:
        raise ValueError("the HA resource configuration could not be read")
    return (resources[sid].state or "started") if sid in resources else ""


def has_state(facts: ClusterFacts, *, sid: str, state: str, or_state: str = "") -> Verdict:
    """Is that what HA is to do with the guest, or else the other?"""
    return _has_one_of(facts, sid, (state, or_state or state))


def left(facts: ClusterFacts, *, sid: str) -> Verdict:
    """Does HA leave the guest alone, or is it none of its guests any more?"""
    return _has_one_of(facts, sid, ("", IGNORED))


def _has_one_of(facts: ClusterFacts, sid: str, states: Collection[str]) -> Verdict:
    try:
        now = wanted(facts, sid=sid)
    except ValueError as error:
        return unmet(str(error))
    if now in states:
        return MET
    return unmet(f"the requested HA state of {sid} is {now}" if now else f"{sid} is not an HA resource")


def let_go(facts: ClusterFacts, *, sid: str) -> Verdict:
    """Has the HA manager noticed that it is to ignore the guest? Until then its agent may start it."""
    view = ha_view(facts, membership(facts))
    if view.manager is None and view.used:
        return unmet("the CRM status (manager_status) could not be read")
    service = view.services.get(sid)
    if service and service.state == _ERROR and view.resources is not None and sid not in view.resources:
        # Nobody lives who would forget it, and nothing is done with what is in error.
        return MET
    return MET if service is None else unmet(f"the CRM still manages {sid} (state {service.state})")


# Releases before 5.0.7 know no --purge, and leave the rules alone by themselves.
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
  # Also where another had its lock.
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
    """Return the command that has HA ignore guests.

    Args:
        through: the node whose ``ha-manager`` is asked.
        given_up: those of them that were in error when the plan was made. No other is ever taken out of HA: nobody
            could put it back.
        key: of a failover, which notes with it that a guest stays which HA does not let go. Empty: no notes.
    """
    known = {one.sid: one for one in given_up}
    words: list[str] = []
    shown = []
    for sid in sids:
        found = known.get(sid)
        words += ["set" if found is None or found.managed else "remove", sid]
        shown.append(_shown(sid, found))
    seconds = 3 * _SECONDS + 2 * _TRIES + _SECONDS * len(sids)
    return Command(through, ("/bin/sh", "-c", _IGNORE, "pvefleet-ignore", key, *words), seconds, note="; ".join(shown))


def _shown(sid: str, given_up: GivenUp | None) -> str:
    if given_up is None:
        return f"ha-manager set {sid} --state {IGNORED}"
    if not given_up.managed:
        return f"ha-manager remove {sid} --purge 0"
    return f"ha-manager set {sid} --state disabled, then --state {IGNORED} once the error state is cleared"


def look_after(through: str, states: Mapping[str, str], given_up: Sequence[GivenUp] = ()) -> tuple[Command, ...]:
    """Return the commands that have HA look after guests again; those *given_up* may have been taken out of it."""
    known = {one.sid: one for one in given_up}
    commands = []
    for sid, state in states.items():
        argv: tuple[str, ...] = ("ha-manager", "set", sid, "--state", state)
        note = ""
        if sid in known:
            note = " ".join(argv)
            argv = ("/bin/sh", "-c", _LOOK_AFTER, "pvefleet-look-after", sid, state, *_options(known[sid]))
        commands.append(Command(through, argv, 2 * _SECONDS, note=note))
    return tuple(commands)


def _options(given_up: GivenUp) -> list[str]:
    return [f"--{key}={value}" for key, value in given_up.options]


def afterwards(states: Mapping[str, str], given_up: Sequence[GivenUp]) -> Iterator[str]:
    """Yield how guests come back under HA that were taken out of it, once it works again."""
    for one in given_up:
        if not one.managed:
            line = shlex.join(["ha-manager", "add", one.sid, "--state", states[one.sid], *_options(one)])
            yield f"{one.sid} was in error state and was removed from HA. Add it again: {line}"


def told(given_up: Sequence[GivenUp]) -> str:
    """Return what a title has to add of guests that HA has given up."""
    if not given_up:
        return ""
    what = "disabled first, which stops the guest" if given_up[0].managed else "temporarily removed from HA"
    return f" ({', '.join(one.sid for one in given_up)} in error state: {what})"


def around(
    steps: Iterable[Step], *, sid: str, state: str, through: str, given_up: Sequence[GivenUp] = ()
) -> tuple[Step, ...]:
    """Return *steps* with the guest ignored before the first and looked after again behind the last.

    Args:
        state: what HA wanted of it; empty or ``ignored`` where HA has nothing to do with it: then nothing is added.
        through: the node whose ``ha-manager`` is asked.
        given_up: the guest, where HA has it in error.
    """
    if state in ("", IGNORED):
        return tuple(steps)
    writable = partial(cluster_health.pmxcfs_writable, node=through)
    # An attempt that was cut short may have left it disabled.
    had = partial(has_state, sid=sid, state=state, or_state=DISABLED if given_up else "")
    gone = partial(has_state, sid=sid, state=IGNORED)
    ignored = Step(
        id=f"ha/ignore/{sid}",
        title=f"set HA resource {sid} to ignored{told(given_up)}",
        reads=_READS,
        gate=(writable, had),
        act=(ignore(through, (sid,), given_up),),
        done=(partial(left, sid=sid) if given_up else gone,),
        settled=(partial(let_go, sid=sid),),
        timeout=_WITHIN,
        restored_by=f"ha/back/{sid}",
    )
    back = Step(
        id=f"ha/back/{sid}",
        title=f"set HA resource {sid} back to {state}",
        reads=_READS,
        gate=(writable,),
        act=look_after(through, {sid: state}, given_up),
        done=(partial(has_state, sid=sid, state=state),),
        timeout=_WITHIN,
    )
    return (ignored, *steps, back)
