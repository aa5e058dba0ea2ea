"""Run fact sources on the test host, as the facts script does on a node."""

from __future__ import annotations

import subprocess

from pvefleet.facts.sources import Answers, Source, compose_script, decode_answers
from tests.support.waiting import HANG_TIMEOUT_SECONDS

NONCE = "0123456789abcdef"
PASSING_PROBE = Source("probe", "true", 2)


def run_sources(*sources: Source, probe: Source = PASSING_PROBE) -> Answers:
    """Run *sources* on the test host, and return their answers."""
    script = compose_script(sources, probe)
    result = subprocess.run(
        ["/bin/sh", "-s", "--", NONCE],
        input=script.encode(),
        capture_output=True,
        timeout=HANG_TIMEOUT_SECONDS,
        check=True,
    )
    assert result.stderr == b""
    return decode_answers(result.stdout, NONCE)
