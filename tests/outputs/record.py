"""Print a script that runs sources of facts on a real node, and captures the programs that they call.

python -m tests.outputs.record dm-status local-volumes | ssh root@NODE sh -s /tmp/captures
"""

from __future__ import annotations

import shlex
import sys
from collections.abc import Iterable
from pathlib import Path

from pvefleet.facts.section import all_sections
from pvefleet.facts.sources import Source
from tests.outputs.inventory import executables


def recording_script(sources: Iterable[Source], programs: Iterable[str]) -> str:
    """Return a script that saves the calls of *programs* by each source in ``$1/SOURCE``."""
    head = f"PROGRAMS={shlex.quote(' '.join(programs))}\n{Path(__file__).with_name('recorder.sh').read_text()}"
    return head + "".join(f"record {source.name} {shlex.quote(source.shell)}\n" for source in sources)


if __name__ == "__main__":
    sections = (section for section in all_sections().values() if not section.is_variant)
    by_name = {source.name: source for section in sections for source in section.sources}
    print(recording_script((by_name[name] for name in sys.argv[1:]), sorted(executables())))
