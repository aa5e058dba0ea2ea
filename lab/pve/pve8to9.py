"""`pve8to9`: of the genuine one's many checks that for quorum alone, and the summary."""

from __future__ import annotations

from . import cfs


def main(_argv: list[str]) -> int:
    """Print it; a check that fails leaves the exit code 0."""
    quorate = cfs.is_quorate()
    print("PASS: Cluster Filesystem is quorate." if quorate else "FAIL: Cluster Filesystem readonly, lost quorum?!")
    print(f"\n= SUMMARY =\n\nTOTAL:    1\nPASSED:   {int(quorate)}\nSKIPPED:  0\nWARNINGS: 0")
    print(f"FAILURES: {int(not quorate)}")
    return 0
