"""Tests for extracting the reason for a failure from the output of a native command, as the real tools print it."""

from __future__ import annotations

import pytest

from pvefleet.core.failure_reason import failure_reason

TIME = "2026-11-21 04:10:23"


@pytest.mark.parametrize(
    ("printed", "reason"),
    [
        ("", ""),
        ("first\nVM is locked (migrate)\n\n", "VM is locked (migrate)"),
        (
            f"{TIME} # ssh root@10.0.0.2 /bin/true\n{TIME} ssh: connect to host 10.0.0.2 port 22: Connection refused\n"
            f"{TIME} ERROR: migration aborted (duration 00:00:00): "
            "Can't connect to destination address using public key\n"
            "migration aborted",
            "Can't connect to destination address using public key",
        ),
        (
            f"{TIME} can't migrate local disk 'local:iso/x.iso': local cdrom image\n"
            f"{TIME} ERROR: Problem found while scanning volumes - can't migrate VM - check log\n"
            f"{TIME} aborting phase 1 - cleanup resources\n"
            f"{TIME} ERROR: migration aborted (duration 00:00:01): Problem found while scanning volumes - "
            "can't migrate VM - check log\nmigration aborted",
            "can't migrate local disk 'local:iso/x.iso': local cdrom image",
        ),
        (
            f"{TIME} ERROR: migration finished with problems (duration 00:00:30)\nTASK ERROR: migration problems",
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
def test_failure_reason_is_the_output_line_that_states_the_cause(printed: str, reason: str) -> None:
    assert failure_reason(printed.splitlines()).startswith(reason)
    assert bool(failure_reason(printed.splitlines())) is bool(reason)


def test_the_wait_for_a_lock_after_an_error_is_not_its_reason() -> None:
    output = ["snapshot name 'cut' already used", "trying to acquire lock...", " OK"]

    assert failure_reason(output) == "snapshot name 'cut' already used"
