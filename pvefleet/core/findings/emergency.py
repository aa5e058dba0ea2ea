"""What an emergency shutdown overrides. None of these findings blocks it."""

from pvefleet.core.advice import manual_step, native_step, pvefleet_step
from pvefleet.core.findings.kind import Kind
from pvefleet.core.task_call import TaskCall

EMERGENCY_NODE_LEFT_OUT = Kind(
    "SIT-W-0008",
    "an emergency shutdown leaves out a node",
    "The node did not respond in time. It takes part only if this workstation or another node reaches it before the "
    "power-off. Otherwise, any guests on it keep running until it loses power.",
    pvefleet_step("Check whether the node is confirmed down", TaskCall("node.evidence {subject}")),
)

EMERGENCY_WATCHDOG_RESET = Kind(
    "SIT-W-0009",
    "the watchdog may reset a node during an emergency shutdown",
    "HA cannot be disarmed without quorum and a responsive /etc/pve. The node shuts down all its guests at once and "
    "tries to power off before the watchdog expires. If the node is reset first, it boots again.",
    pvefleet_step("Check afterwards that the node is off", TaskCall("node.evidence {subject}")),
)

EMERGENCY_OVERRIDES_RUN = Kind(
    "SIT-W-0010",
    "an emergency shutdown overrides another run",
    "The other run loses its lease and can make no further changes. It stays open, and its temporary settings stay in "
    "effect. A package upgrade may continue until the power-off.",
    manual_step("resume, undo or abort the run", condition="After the next start"),
    pvefleet_step("Show its state", TaskCall("run.show {subject}")),
)

EMERGENCY_INTERRUPTS_TASKS = Kind(
    "SIT-W-0011",
    "an emergency shutdown interrupts tasks",
    "Backups and migrations are aborted. Other tasks end with the power-off.",
    manual_step("repeat the tasks that failed", condition="After the next start"),
    native_step("List them on {subject}", "pvenode task list --errors 1", node="{subject}"),
)
