"""The checks of the kernel log, of memory and I/O pressure, and of stalled tasks."""

from __future__ import annotations

from pvefleet.diagnosis.host_health import guests_at_risk
from pvefleet.diagnosis.host_health.kernel_log import kernel_log_findings
from pvefleet.diagnosis.host_health.pressure import pressure_findings
from pvefleet.diagnosis.host_health.stalled_tasks import stalled_task_findings
from pvefleet.facts.guests import GUESTS
from pvefleet.facts.kernel_log import KERNEL_LOG
from pvefleet.facts.network import NETWORK
from pvefleet.facts.pressure import PRESSURE
from pvefleet.facts.silent_tasks import SILENT_TASKS
from pvefleet.status.health_check import HealthCheck

_GUESTS = (GUESTS, *guests_at_risk.SECTIONS)

CHECKS = (
    HealthCheck(kernel_log_findings, reads=(KERNEL_LOG,), optional=(*_GUESTS, NETWORK), area="KRN"),
    HealthCheck(pressure_findings, reads=(PRESSURE,), optional=_GUESTS, area="KRN"),
    HealthCheck(stalled_task_findings, reads=(SILENT_TASKS,), optional=(GUESTS,), area="TSK"),
)
