"""Findings about restore tests (``guest.restore --test``) and their test guests."""

from pvefleet.core.advice import accept_step, manual_step, native_step, pvefleet_step, remark
from pvefleet.core.findings.kind import Kind
from pvefleet.core.task_call import TaskCall

LAST_RESTORE_TEST_FAILED = Kind(
    "GRT-W-0001",
    "last restore test failed",
    "The guest's backup could not be restored, the test guest did not run, or its guest agent did not answer. A real "
    "restore may fail in the same way.",
    manual_step("Correct the cause or make a new backup"),
    pvefleet_step("Then repeat the test", TaskCall("guest.restore {subject} --test")),
)

TEST_GUEST_NOT_REMOVED = Kind(
    "GRT-W-0002",
    "test guest has not been cleaned up",
    "The cleanup timer could not remove the guest of a restore test or record the result, or the timer was stopped. "
    "The test guest uses storage and may use memory.",
    manual_step("Correct the cause"),
    remark("The timer tries again every minute"),
    native_step(
        "start it on {subject}",
        "systemctl start pvefleet-restore-test.timer",
        node="{subject}",
        condition="If it is not running",
    ),
)

NO_NODE_FOR_TEST = Kind(
    "GRT-E-0003",
    "no node can run the test guest",
    "The test guest runs beside the production guests. It needs its full memory on top of the node's reserve, and a "
    "node with suitable CPUs and QEMU version.",
    manual_step("Free some memory, or choose a node with --to"),
    pvefleet_step("Show which nodes can read the backup", TaskCall("guest.backups {subject}")),
)

TEST_MAY_FILL_STORAGE = Kind(
    "GRT-W-0004",
    "the test guest could fill the target storage",
    "The full size of the guest's disks would leave less than 5% of the storage free. On thin storage the data may "
    "still fit, but if it does not, the production guests on that storage stop.",
    manual_step("Choose another storage with --storage"),
    accept_step("GRT-W-0004:{subject}", condition="If the data will fit"),
    native_step("Check the usage on {node}", "pvesm status", node="{node}"),
    acceptable=True,
)

TEMPLATES_NOT_TESTED = Kind(
    "GRT-I-0005",
    "templates are not tested",
    "A template cannot be started.",
    manual_step("restore a copy of it with --as", condition="To check the backup of a template"),
    pvefleet_step("List its backups", TaskCall("guest.backups {guests}")),
)
