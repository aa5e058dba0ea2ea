"""Findings about sources that could not be read or parsed."""

from __future__ import annotations

from pvefleet.core.advice import accept_step, manual_step, native_step, pvefleet_step
from pvefleet.core.failure import ObjectKind
from pvefleet.core.findings.kind import Kind
from pvefleet.core.task_call import TaskCall

OUTPUT_UNPARSABLE = Kind(
    "OUT-E-0001",
    "output could not be parsed",
    "A command on the node printed output in a format that pvefleet does not recognize. The output was not used.",
    pvefleet_step(
        "Please report this as a bug, and attach the directory that this command creates",
        TaskCall("cluster.check --record pvefleet-report --anonymize"),
    ),
    fails=ObjectKind.NODE,
)

SOURCE_UNREAD = Kind(
    "OUT-W-0002",
    "command or file could not be read",
    "A command failed or a file could not be read on the node. Results that depend on it are shown as unknown.",
    manual_step("Run the failed command or read the file manually to see the full error"),
    native_step(
        "check the load and the failed services on {subject}",
        "uptime; systemctl --failed",
        node="{subject}",
        condition="If read errors persist",
    ),
    acceptable=True,
    fails=ObjectKind.NODE,
)

SOURCE_NOT_RECORDED = Kind(
    "OUT-W-0003",
    "saved data is incomplete for this report",
    "A backup contains only the configuration, and a black box omits data that is expensive to collect. A recording "
    "lacks the data that only a later version or another command reads. Results that depend on the missing data are "
    "unknown.",
    pvefleet_step("Query the live cluster for complete results", TaskCall("cluster.status")),
)

REQUIRED_SOURCE_UNREAD = Kind(
    "OUT-W-0004",
    "data that the plan depends on could not be read in time",
    "A command or file read timed out. Without its result, the plan may lack steps or contain wrong ones.",
    manual_step("Run the command again"),
    accept_step("OUT-W-0004", condition="To continue without the data"),
    pvefleet_step("Find the cause of the timeout", TaskCall("cluster.check")),
    acceptable=True,
)

SAFETY_SOURCE_UNREAD = Kind(
    "OUT-E-0005",
    "data needed to prevent data loss could not be read",
    "A command or file read timed out or failed. Without its result, the plan could omit a "
    "step that prevents data loss.",
    manual_step("Run the command again"),
    pvefleet_step("Find the cause of the timeout", TaskCall("cluster.check")),
)
