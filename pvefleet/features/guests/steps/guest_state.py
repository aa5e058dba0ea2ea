"""Verify that guests are in the state that a plan promised, on whichever node they are now.

A procedure keeps its promises in its premise and ends with :func:`verification_step`. If its last step already waits
for the same result, that step includes :func:`promise_checks` instead.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial

from pvefleet.core.advice import pvefleet_step
from pvefleet.core.formatting import count, listed
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.steps import OnResume, VerificationStep
from pvefleet.engine.transfer_watch import ALL_MIGRATIONS
from pvefleet.features.guests.steps.diagnosis import promise_diagnosis
from pvefleet.features.guests.steps.gates import format_vmids
from pvefleet.features.guests.steps.state_deviations import Deviation, GuestPromise, Outlook, deviations
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest, GuestState
from pvefleet.model.verdict import MET, Blocker, Check, Verdict, blocked, unmet

TIMEOUT = 180.0
"""Seconds to wait while nothing visibly happens to a guest. The CRM and the LRM each act once in 10 s."""
_TRANSITION_TIMEOUT = 4 * 3600.0
"""Seconds to wait while a guest is being started or stopped, or while its migration makes no progress."""
_MAX_EXPLAINED = 5


def promise_unchanged(guests: Iterable[Guest]) -> tuple[GuestPromise, ...]:
    """Promise that guests keep their present state. No promise is made for a guest whose state is unknown."""
    return tuple(
        GuestPromise(guest.vmid, guest.type, guest.state is GuestState.RUNNING)
        for guest in guests
        if guest.state in (GuestState.RUNNING, GuestState.STOPPED)
    )


def verification_step(
    promises: Sequence[GuestPromise],
    *,
    id: str = "verify",
    timeout: float = TIMEOUT,
    open_run: bool = False,
    give_up: Sequence[Check] = (),
    also: Mapping[str, Check] | None = None,
    allow_cached_facts: bool = False,
) -> tuple[VerificationStep, ...]:
    """Return the step that verifies *promises*, or no step if there are none, as in the journal of an older release.

    The step changes nothing. A resumed run does not repeat it once it has passed, because later steps may move the
    same guests again.

    Args:
        open_run: a failure leaves the run open, because it holds a temporary setting.
        give_up: checks that fail permanently if waiting for *promises* cannot help.
        also: further checks, each by the clause that describes it in the title.
    """
    if not promises:
        return ()
    also = also or {}
    as_promised = partial(_as_promised_or_in_transition, promises=tuple(promises), open_run=open_run)
    step = VerificationStep(
        id=id,
        title="verify that " + ", and that ".join((_describe(promises), *also)),
        allow_cached_facts=allow_cached_facts,
        gate=(partial(_no_guest_in_transition, promises=tuple(promises)),),
        gate_timeout=_TRANSITION_TIMEOUT,
        gate_transfers=ALL_MIGRATIONS,
        done=(*give_up, as_promised, *also.values()),
        timeout=timeout,
        on_resume=OnResume.TRUST_JOURNAL,
        closes_run=True,
        diagnosis=promise_diagnosis(promises),
    )
    return (step,)


def promise_checks(promises: Sequence[GuestPromise]) -> tuple[Check, ...]:
    """Return the ``settled`` checks of an action that ends only when *promises* hold."""
    return (partial(guests_as_promised, promises=tuple(promises)),) if promises else ()


def ha_error_checks(promises: Sequence[GuestPromise]) -> tuple[Check, ...]:
    """Return the ``settled`` checks that quote the task logs if a guest is in the HA state ``error``."""
    return (partial(_no_guest_in_ha_error, promises=tuple(promises)),) if promises else ()


def guests_as_promised(cluster: Cluster, *, promises: Sequence[GuestPromise], open_run: bool = False) -> Verdict:
    """Check that every guest is in its promised state. The verdict is final if waiting cannot help a guest."""
    return _verdict(deviations(cluster, promises, open_run=open_run))


def as_promised_after_task(cluster: Cluster, *, task_ended: Check, promise: GuestPromise) -> Verdict:
    """Check a promise once the run's own task for the guest has ended. Until then the guest is not judged."""
    task = task_ended(cluster)
    if not (task.met or task.final):
        return task
    verdict = guests_as_promised(cluster, promises=(promise,))
    if task.met:
        return verdict
    return task if verdict.met else replace(task, why=f"{task.why}; {verdict.why}")


def _as_promised_or_in_transition(cluster: Cluster, *, promises: Sequence[GuestPromise], open_run: bool) -> Verdict:
    """Check the promises. If a transition outlasts the step's timeout, the engine returns to the gate and waits."""
    found = deviations(cluster, promises, open_run=open_run)
    return replace(_verdict(found), transient=_in_transition(found))


def _no_guest_in_transition(cluster: Cluster, *, promises: Sequence[GuestPromise]) -> Verdict:
    found = deviations(cluster, promises)
    return unmet(_verdict(found).why) if _in_transition(found) else MET


def _no_guest_in_ha_error(cluster: Cluster, *, promises: Sequence[GuestPromise]) -> Verdict:
    return _verdict([deviation for deviation in deviations(cluster, promises) if deviation.outlook is Outlook.HA_ERROR])


def _in_transition(found: Sequence[Deviation]) -> bool:
    """Return whether a guest is being migrated, started or stopped, while no guest has failed."""
    return bool(found) and min(deviation.outlook for deviation in found) is Outlook.IN_TRANSITION


def _verdict(found: Sequence[Deviation]) -> Verdict:
    if not found:
        return MET
    ordered = sorted(found, key=lambda deviation: deviation.outlook)
    reasons = [deviation.reason for deviation in ordered[:_MAX_EXPLAINED]]
    if others := ordered[_MAX_EXPLAINED:]:
        reasons.append(f"also not in the planned state: {listed([deviation.promise.label for deviation in others])}")
    worst = ordered[0].outlook
    if worst is not Outlook.AT_REST:
        return Verdict(False, "; ".join(reasons), final=worst is Outlook.HA_ERROR)
    stopped = [deviation.promise.vmid for deviation in found if deviation.is_stopped and deviation.outlook is worst]
    return blocked("; ".join(reasons), stopped_guests_blocker(stopped))


def stopped_guests_blocker(vmids: Sequence[int]) -> Blocker:
    """Return the ways on for a run that expects stopped guests to run. An operator may have stopped them on purpose."""
    if not vmids:
        return Blocker()
    command = TaskCall("guest.start", ",".join(map(str, vmids)))
    start = pvefleet_step(f"start {format_vmids(vmids)}", command, condition="If the stop was not intended")
    return Blocker(tuple(vmids), lambda _cluster: (start,))


def _describe(promises: Sequence[GuestPromise]) -> str:
    if len(promises) == 1:
        return f"{promises[0].label} is {promises[0].expected}"
    states = {promise.expected for promise in promises}
    return f"{count(len(promises), 'guest')} are {states.pop() if len(states) == 1 else 'in their planned state'}"
