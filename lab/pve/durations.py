"""Read the durations of this node's tasks from `/etc/pvelab/durations.json`. Without an entry, a task adds no delay.

The values are seconds. The keys are task types (`qmsnapshot`, `vzrollback`, …) and `zfs-send`, which applies to each
snapshot sent. `clusterjoin` is the delay between the cluster accepting a new node and that node starting corosync, and
`qdevice-setup` is the delay between the exchange of certificates and the edit of corosync.conf. The file is read on
every call, so a test can change it while the node is running.
"""

from __future__ import annotations

import json
from pathlib import Path

FILE = Path("/etc/pvelab/durations.json")


def seconds(kind: str, file: Path = FILE) -> float:
    """Return the minimum duration of a task type, or 0 if none is configured."""
    try:
        return float(json.loads(file.read_text()).get(kind, 0.0))
    except FileNotFoundError:
        return 0.0
