"""``python -m pvefleet.acceptance``: run the conformance suite. The arguments are passed to pytest."""

from __future__ import annotations

import sys

from pvefleet.features.status.acceptance_command import run_conformance_suite

if __name__ == "__main__":
    run_conformance_suite(sys.argv[1:])
