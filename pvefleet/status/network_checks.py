"""The checks of each node's network and firewall."""

from __future__ import annotations

from pvefleet.diagnosis.host_health.firewall import firewall_findings
from pvefleet.diagnosis.host_health.network import network_findings
from pvefleet.facts.firewall import FIREWALL
from pvefleet.facts.guest_configs import GUEST_CONFIGS
from pvefleet.facts.guests import GUESTS
from pvefleet.facts.network import NETWORK
from pvefleet.status.health_check import HealthCheck

CHECKS = (
    HealthCheck(network_findings, reads=(NETWORK,), optional=(GUESTS, GUEST_CONFIGS), area="NET"),
    HealthCheck(firewall_findings, reads=(NETWORK, FIREWALL), optional=(GUESTS,), area="NET"),
)
