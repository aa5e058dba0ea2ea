"""Why a native command has failed: the line of its output that says so, as genuine ones print it."""

from __future__ import annotations

import pytest

from pvefleet.core.failure_reason import failure_reason

AT = "2026-11-21 04:10:23"


@pytest.mark.parametrize(
    ("printed", "why"),
    [
        ("", ""),
        ("first\nVM is locked (migrate)\n\n", "VM is locked (migrate)"),
        (
            f"{AT} # ssh root@10.0.0.2 /bin/true\n{AT} ssh: connect to host 10.0.0.2 port 22: Connection refused\n"
            f"{AT} ERROR: migration aborted (duration 00:00:00): "
            "Can't connect to destination address using public key\n"
            "migration aborted",
            "Can't connect to destination address using public key",
        ),
        (
            f"{AT} can't migrate local disk 'local:iso/x.iso': local cdrom image\n"
            f"{AT} ERROR: Problem found while scanning volumes - can't migrate VM - check log\n"
            f"{AT} aborting phase 1 - cleanup resources\n"
            f"{AT} ERROR: migration aborted (duration 00:00:01): Problem found while scanning volumes - "
            "can't migrate VM - check log\nmigration aborted",
            "can't migrate local disk 'local:iso/x.iso': local cdrom image",
        ),
        (
            f"{AT} ERROR: migration finished with problems (duration 00:00:30)\nTASK ERROR: migration problems",
            "migration problems",
        ),
        (
            "400 Parameter verification failed.\ntarget: target is local node.\nqm migrate <vmid> <target> [OPTIONS]",
            "target: target is local node.",
        ),
        (
            "cannot open 'x': dataset does not exist\nusage:\n\tsnapshot [-r] <dataset@snap>\n",
            "cannot open 'x': dataset",
        ),
        ("ERROR: unknown command 'qm mgrate'\nUSAGE: qm <COMMAND> [ARGS] [OPTIONS]", "unknown command 'qm mgrate'"),
        ("usage: nothing else", "usage: nothing else"),
    ],
)
def test_the_line_that_says_why(printed: str, why: str) -> None:
    assert failure_reason(printed.splitlines()).startswith(why)
    assert bool(failure_reason(printed.splitlines())) is bool(why)
