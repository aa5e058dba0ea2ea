"""Sources that gave nothing, or nothing that is understood."""

from __future__ import annotations

from pvefleet.findings.kind import Kind

OUTPUT_NOT_UNDERSTOOD = Kind(
    "OUT-E-0001",
    "output was not understood",
    "A native command printed something that pvefleet does not know; nothing is concluded from it.",
    "Please report it, with the folder that this makes: fab cluster.check --record pvefleet-report",
)

SOURCE_SILENT = Kind(
    "OUT-W-0002",
    "a source did not answer",
    "One command or file could not be read; what rests on it is shown as unknown.",
    "Run it there by hand. What else is wrong, on {subject}: uptime; systemctl --failed",
    acceptable=True,
)

SOURCE_NOT_KEPT = Kind(
    "OUT-W-0003",
    "the file does not hold all",
    "A backup has the configuration alone; a black box lacks what would cost the nodes too much. A recording lacks "
    "the sources that a later version or another command reads. Results that depend on these sources are unknown.",
    "The nodes know it: fab cluster.status",
)

REQUIRED_SOURCE_UNREAD = Kind(
    "OUT-W-0004",
    "a source that the plan depends on timed out",
    "Without this source the plan may lack steps or contain wrong ones.",
    "Run the command again, or add --accept OUT-W-0004=REASON to continue without the source. To see why it timed "
    "out: fab cluster.check",
    acceptable=True,
)

SAFETY_SOURCE_UNREAD = Kind(
    "OUT-E-0005",
    "a source that the plan needs to protect data timed out",
    "Without this source the plan could omit a step that prevents the loss of data.",
    "Run the command again. To see why the source timed out: fab cluster.check",
)
