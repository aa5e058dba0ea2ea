"""Run fact sources on the test host, as the facts script does on a node."""

from __future__ import annotations

import subprocess

from pvefleet.facts.sources import Answers, Source, compose_script, decode_answers
from tests.support.waiting import HANGS

NONCE = "0123456789abcdef"
WELL = Source("probe", "true", 2)


def run(*sources: Source, probe: Source = WELL) -> Answers:
    """Run *sources* on the test host, and return their answers."""
    script = compose_script(sources, probe)
    result = subprocess.run(
        ["/bin/sh", "-s", "--", NONCE], input=script.encode(), capture_output=True, timeout=HANGS, check=True
    )
    assert result.stderr == b""
    return decode_answers(result.stdout, NONCE)
