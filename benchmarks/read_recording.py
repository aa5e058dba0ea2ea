"""Read the guests of a recording, parse their configurations, and print the name of every snapshot.

python -m benchmarks.read_recording DIRECTORY
"""

from __future__ import annotations

import sys
from pathlib import Path

from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.replay import recording
from pvefleet.model.cluster import reconcile


def main() -> None:
    """Print the snapshot names in the recording that the first argument names."""
    facts = reconcile(recording.load(Path(sys.argv[1]), frozenset({GUEST_CONFIGS})))
    for node in facts.nodes:
        files = node[GUEST_CONFIGS].files.or_none
        for file in files.files if files else ():
            for snapshot in file.conf.snapshots if file.conf else ():
                print(snapshot.name)


main()
