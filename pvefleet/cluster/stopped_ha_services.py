"""Detection of HA that was disarmed by stopping its services cleanly, as opposed to services that have crashed."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from parsers.manager_status import Disarm, ManagerStatus

if TYPE_CHECKING:
    from pvefleet.cluster.ha_model import HaModel, HaNode

SAVED_STATES_FILE = "pvefleet-states"
"""The file in /etc/pve/ha that saves the requested state of each HA resource while it is temporarily ignored."""


def is_lrm_cleanly_stopped(lrm: HaNode) -> bool:
    """Return whether a node's LRM was stopped cleanly, which leaves ``restart`` as the mode in its last status.

    An LRM in maintenance mode keeps that mode. If an LRM has crashed, its unit is ``failed``, its last status is
    active, or its node has gone down with it.
    """
    is_inactive = lrm.units is not None and lrm.units.lrm == "inactive"
    return is_inactive and lrm.status is not None and lrm.status.mode in ("restart", "maintenance")


def with_inferred_disarm(
    manager: ManagerStatus | None, lrms: Sequence[HaNode], file_names: Sequence[str] = ()
) -> ManagerStatus | None:
    """Return the manager status, marked as disarmed if all HA services were stopped cleanly.

    It is marked as disarming if all LRMs were stopped but a CRM still runs or a watchdog is still armed.

    Args:
        manager: the manager status as it was read.
        lrms: the HA state of all nodes.
        file_names: the names of the files in /etc/pve/ha.
    """
    observed = [lrm for lrm in lrms if lrm.units]
    if manager is None or manager.disarm or not observed or not all(is_lrm_cleanly_stopped(lrm) for lrm in observed):
        return manager
    crms_stopped = all(lrm.units and lrm.units.crm == "inactive" for lrm in observed)
    disarmed = crms_stopped and not any(lrm.watchdog and lrm.watchdog.armed for lrm in observed)
    mode = "ignore" if SAVED_STATES_FILE in file_names else "freeze"
    return replace(manager, disarm=Disarm(mode, "disarmed" if disarmed else "disarming"))


def is_natively_disarmed(view: HaModel) -> bool:
    """Return whether the CRM itself was asked to disarm HA, so that HA is disarmed or disarming."""
    manager = view.files.manager.value if view.files else None
    return manager is not None and manager.disarm is not None


def is_disarmed_by_stopping(view: HaModel) -> bool:
    """Return whether HA was disarmed by stopping its services. Their outdated status is then not a fault."""
    disarm = view.manager.disarm if view.manager else None
    return disarm is not None and disarm.state == "disarmed" and not is_natively_disarmed(view)
