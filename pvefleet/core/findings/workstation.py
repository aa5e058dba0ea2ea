"""Findings about the workstation: what it lacks for an emergency."""

from pvefleet.core.advice import manual_step, pvefleet_step
from pvefleet.core.findings.kind import Kind
from pvefleet.core.task_call import TaskCall

CHECK_WORKSTATION = pvefleet_step("Then check again", TaskCall("cluster.check"))

WORKSTATION_NOT_READY = Kind(
    "WKS-W-0001",
    "workstation lacks something that an emergency needs",
    "To confirm that a node is down, pvefleet needs ping, and ipmitool and the password for a BMC. Every change needs "
    "a directory for its journal. A password that comes from a command or a prompt is not tested.",
    manual_step("Provide it on this workstation"),
    CHECK_WORKSTATION,
)
