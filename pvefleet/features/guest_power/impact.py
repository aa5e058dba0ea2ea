"""The lines above the prompt: what happens to the guests, and what Proxmox VE or HA will force."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from pvefleet.core.formatting import listed
from pvefleet.facts.demand import if_polled
from pvefleet.features.guest_power.obstacles import offline_nodes
from pvefleet.features.guest_power.premise import Action, PowerGuest, Premise
from pvefleet.features.ha.resource_steps import DISABLED, IGNORED, STARTED, settings_of
from pvefleet.model.cluster import Cluster


def labels(guests: Sequence[PowerGuest]) -> str:
    """Return a shortened list of guests: ``VM 100, CT 200``."""
    return listed([guest.short_label for guest in guests])


def impact_lines(cluster: Cluster, premise: Premise, action: Action) -> Iterator[str]:
    """Yield up to three lines."""
    own = _start if action is Action.START else _DESCRIPTIONS[action]
    if line := "; ".join(own(cluster, premise.guests)):
        yield line
    disarmed = () if premise.to_hold else _disarmed(cluster, premise.guests, action)
    if line := "; ".join((*_through_ha(cluster, premise.guests, action), *disarmed)):
        yield line
    if premise.blocked:
        yield f"blocked and left unchanged: {labels([blocked.guest for blocked in premise.blocked])}"


def _start(cluster: Cluster, guests: Sequence[PowerGuest]) -> Iterator[str]:
    with if_polled():
        offline = [name for name in offline_nodes(cluster) if not cluster.is_confirmed_down(name)]
    if offline:
        yield (
            f"not checked on {listed(offline)} (offline): a node without quorum cannot start a guest, but still runs "
            "one whose configuration was moved away from it by hand"
        )
    if hibernated := [guest for guest in guests if guest.hibernated]:
        yield f"the saved RAM of {labels(hibernated)} is restored"


def _shutdown(_cluster: Cluster, guests: Sequence[PowerGuest]) -> Iterator[str]:
    yield f"downtime for {labels(guests)}"
    if not all(guest.ha_state for guest in guests):
        yield "a non-HA guest that does not shut down in time keeps running"


def _stop(_cluster: Cluster, guests: Sequence[PowerGuest]) -> Iterator[str]:
    yield f"power cut for {labels(guests)}: unsaved data is lost, and file systems may need repair"


def _reboot(_cluster: Cluster, guests: Sequence[PowerGuest]) -> Iterator[str]:
    yield f"downtime for {labels(guests)}; pending configuration changes are applied"
    if any(guest.type == "qemu" for guest in guests):
        yield "a VM that does not shut down in time keeps running"
    if any(guest.type != "qemu" for guest in guests):
        yield "pct kills a container that does not shut down in time"


def _resume(cluster: Cluster, guests: Sequence[PowerGuest]) -> Iterator[str]:
    if hibernated := [guest for guest in guests if guest.hibernated]:
        yield from _start(cluster, hibernated)


_DESCRIPTIONS = {Action.SHUTDOWN: _shutdown, Action.STOP: _stop, Action.REBOOT: _reboot, Action.RESUME: _resume}


def _through_ha(cluster: Cluster, guests: Sequence[PowerGuest], action: Action) -> Iterator[str]:
    managed = [guest for guest in guests if guest.ha_state]
    if not managed or action is Action.RESUME:
        return
    if action is not Action.REBOOT and not cluster.ha.has_active_master:
        yield "no CRM master is active, so the run first waits up to 3 minutes for one"
    if action is Action.START:
        yield f"HA sets {labels(managed)} to started, and may choose another node"
        if disabled := [guest for guest in managed if guest.ha_state == DISABLED]:
            yield f"the requested state of {labels(disabled)} was disabled"
    elif action is Action.REBOOT:
        yield f"HA has no reboot request; it starts {labels(managed)} after the shutdown"
    else:
        yield f"HA sets {labels(managed)} to stopped"
        services = cluster.ha.services
        if any(guest.sid in services and services[guest.sid].state == "request_stop" for guest in managed):
            yield "a shutdown that HA has already begun cannot be overruled, and runs until its timeout"
    if action is Action.SHUTDOWN:
        if vms := [guest for guest in managed if guest.type == "qemu"]:
            yield f"HA stops {labels(vms)} by force after the timeout"
        if any(guest.type != "qemu" for guest in managed):
            yield "an HA container that does not shut down in time keeps running, in HA state error"


def _disarmed(cluster: Cluster, guests: Sequence[PowerGuest], action: Action) -> Iterator[str]:
    """Name the guests that HA ignores only while it is disarmed, and whose change it will revert afterwards."""
    resources = cluster.ha.resources.or_else({})
    states = {guest: settings_of(resources[guest.sid]).state for guest in guests if guest.sid in resources}
    reverted = [
        guest
        for guest, state in states.items()
        if not guest.ha_state and state != IGNORED and (state == STARTED) == action.powers_off
    ]
    if reverted:
        verb = "start" if action.powers_off else "shut down"
        yield f"HA is disarmed, and will {verb} {labels(reverted)} when it is armed again"
