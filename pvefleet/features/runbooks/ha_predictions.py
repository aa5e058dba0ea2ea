"""Predict what HA would do with the HA guests of a node that is lost or drained."""

from __future__ import annotations

from collections.abc import Mapping

from pvefleet.core.errors import Refused
from pvefleet.features.ha.what_if import Scenario, simulate_scenario
from pvefleet.features.ha.what_if_report import GuestForecast
from pvefleet.model.cluster import Cluster


def predict_ha_guests(cluster: Cluster, node: str, *, drained: bool = False) -> Mapping[int, GuestForecast]:
    """Return the prediction for each HA guest of *node* by VMID. The result is empty if no prediction is possible."""
    try:
        report = simulate_scenario(cluster, Scenario(drained=(node,)) if drained else Scenario(lost=(node,)))
    except Refused:
        return {}
    return {guest.vmid: guest for guest in report.guests if guest.under_ha and guest.source == node}
