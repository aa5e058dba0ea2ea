"""While HA is armed, keep the guests stopped that were set to ``ignored`` while it was disarmed, such as held guests.

A disarmed CRM does not drop an ignored resource. It does so one cycle after it is armed, and until then the LRM starts
the guest. Such a resource is therefore set to ``stopped`` before HA is armed, and to ``ignored`` again afterwards.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from pvefleet.core.formatting import listed
from pvefleet.engine.commands import Command
from pvefleet.engine.consequences import requested_states
from pvefleet.engine.steps import ActionStep, OnResume, Revert, Step
from pvefleet.engine.targets import resource_targets
from pvefleet.features.ha.resource_steps import IGNORED, STARTED, STOPPED
from pvefleet.model import cluster_health
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import GuestState
from pvefleet.model.ha.state import is_natively_disarmed
from pvefleet.model.verdict import MET, Verdict, unmet

_STARTING_STATES = (STARTED, "request_start", "request_start_balance")
_TIMEOUT = 30.0


def ignored_resources_that_would_start(cluster: Cluster) -> tuple[str, ...]:
    """Return the ignored resources of stopped guests that the disarmed CRM still lists as started."""
    ha = cluster.ha
    if not is_natively_disarmed(ha):
        return ()
    stopped = {guest.vmid for guest in cluster.guests if guest.state is GuestState.STOPPED}
    ignored = (
        sid for sid, resource in ha.resources.value.items() if resource.state == IGNORED and resource.vmid in stopped
    )
    return tuple(sorted(sid for sid in ignored if sid in ha.services and ha.services[sid].state in _STARTING_STATES))


def around_arm_step(arm: Step, sids: Sequence[str], *, through: str) -> tuple[Step, ...]:
    """Return the step *arm* with the steps that keep the guests of these resources stopped."""
    if not sids:
        return (arm,)
    ignore = _state_step(sids, IGNORED, f"set {listed(sids)} to ignored again", through)
    title = f"keep HA from starting {listed(sids)}"
    return _state_step(sids, STOPPED, title, through, Revert.in_lane(ignore)), arm, ignore


def _state_step(sids: Sequence[str], state: str, title: str, through: str, revert: Revert | None = None) -> ActionStep:
    return ActionStep(
        id=f"keep-stopped/{state}",
        title=title,
        gate=(partial(cluster_health.is_pmxcfs_writable, node=through),),
        act=tuple(Command(through, ("ha-manager", "set", sid, "--state", state), _TIMEOUT) for sid in sids),
        targets=resource_targets(sids),
        consequences=requested_states((sid, state) for sid in sids),
        done=(partial(_have_state, sids=sids, state=state),),
        timeout=_TIMEOUT,
        # The step that reverts a temporary state also removes its evidence.
        on_resume=OnResume.TRUST_JOURNAL if revert else OnResume.REQUIRE,
        revert=revert,
    )


def _have_state(cluster: Cluster, *, sids: Sequence[str], state: str) -> Verdict:
    resources = cluster.ha.resources.value
    pending = [sid for sid in sids if sid in resources and resources[sid].state != state]
    return unmet(f"the requested state of {listed(pending)} is not {state}") if pending else MET
