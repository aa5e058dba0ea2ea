"""Runs sources of facts on this machine, as the facts script does on a node."""

from __future__ import annotations

import subprocess

from pvefleet.facts.sources import Answers, Source, compose_script, decode_answers
from tests.support.waiting import HANGS

NONCE = "0123456789abcdef"
WELL = Source("probe", "true", 2)


def run(*sources: Source, probe: Source = WELL) -> Answers:
    """Return what *sources* answer here."""
    script = compose_script(sources, probe)
    done = subprocess.run(
        ["/bin/sh", "-s", "--", NONCE], input=script.encode(), capture_output=True, timeout=HANGS, check=True
    )
    assert done.stderr == b""
    return decode_answers(done.stdout, NONCE)
