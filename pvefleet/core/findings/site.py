"""Findings about shutting down and starting the whole cluster."""

from pvefleet.core.advice import manual_step, native_step, pvefleet_step, remark
from pvefleet.core.findings.kind import Kind
from pvefleet.core.task_call import TaskCall

SITE_NODE_UNREACHABLE = Kind(
    "SIT-W-0001",
    "a node is unreachable",
    "It is unknown whether the node is powered on and which guests it is running. The run skips this node.",
    manual_step("Restore access to the node, or accept this finding to skip the node"),
    pvefleet_step("Check whether the node is confirmed down", TaskCall("node.evidence {subject}")),
    acceptable=True,
)

SITE_TASKS_RUNNING = Kind(
    "SIT-E-0002",
    "tasks are still running",
    "The shutdown would interrupt a backup, a migration or another task. A guest that such a task has locked cannot "
    "be shut down.",
    manual_step("Wait for the tasks to finish, or stop them"),
    manual_step("add --emergency, which aborts them", condition="In a power failure"),
    native_step("List the active tasks on {subject}", "pvenode task list --source active", node="{subject}"),
)

SITE_GUEST_LOCKED = Kind(
    "SIT-E-0003",
    "a running guest has a stale lock",
    "An interrupted task left its lock on the guest. Proxmox VE does not shut down a locked guest.",
    manual_step("add --emergency, which ignores locks", condition="In a power failure"),
    pvefleet_step("remove the lock", TaskCall("guest.unlock {subject}"), condition="Otherwise"),
)

SITE_HA_RESOURCE_IN_ERROR = Kind(
    "SIT-W-0004",
    "an HA resource is in the error state",
    "HA does not start a resource in the error state, so the guest stays stopped after the cluster is started again.",
    manual_step("Recover the HA resource first, or accept that the guest stays stopped"),
    pvefleet_step("Show how to recover it", TaskCall("explain HAV-E-0003")),
    acceptable=True,
)

SITE_HA_FROZEN = Kind(
    "SIT-E-0005",
    "HA is disarmed in freeze mode",
    "The HA guests cannot be shut down: shutdown requests are passed to HA, which does not process them while it is "
    "frozen.",
    remark("The shutdown disarms HA in ignore mode by itself"),
    pvefleet_step("Arm HA first", TaskCall("ha.arm")),
)

SITE_SHUTDOWN_NOT_RECORDED = Kind(
    "SIT-I-0006",
    "no cluster shutdown is recorded",
    "It is unknown which guests were running before. Only the guests with onboot: 1 are started.",
    pvefleet_step("List the guests and their states", TaskCall("guest.list")),
)

SITE_CEPH_UNHEALTHY = Kind(
    "SIT-W-0007",
    "Ceph is not healthy",
    "Ceph does not respond, or some of its data is degraded. Any failure during the shutdown or the next start would "
    "reduce the redundancy further.",
    manual_step("Wait until Ceph is healthy"),
    native_step("Show the details on {subject}", "ceph health detail", node="{subject}"),
    acceptable=True,
)

SITE_NOT_STARTED = Kind(
    "SIT-E-0020",
    "the cluster has not been started after a shutdown",
    "Guests that were running before the shutdown may still be off, and HA may be disarmed. Arming HA alone does not "
    "start the other guests. If you have restored the cluster by hand, cluster.start --discard clears this finding.",
    pvefleet_step("Start the guests and arm HA", TaskCall("cluster.start")),
)

SITE_AUTO_START_WITHOUT_AGENT = Kind(
    "SIT-W-0021",
    "an automatic start needs the agent",
    "The agent starts the cluster after power returns. Without the agent, you must run cluster.start yourself.",
    pvefleet_step("Install or update the agent", TaskCall("node.install")),
    acceptable=True,
)
