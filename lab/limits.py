"""Set the scheduling and resource limits of the lab's processes on the workstation."""

from __future__ import annotations

import ctypes
import os
import resource

_PR_CAPBSET_DROP = 24
_CAP_SYS_NICE = 23


def forbid_raised_priority() -> None:
    """Prevent all programs that this process starts from raising their priority.

    With a few nodes, corosync's raised priority keeps the membership stable on a busy workstation. With dozens, it
    starves all other processes.

    Raises:
        OSError: the system call failed.
    """
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.prctl(_PR_CAPBSET_DROP, _CAP_SYS_NICE, 0, 0, 0) != 0:
        error = ctypes.get_errno()
        raise OSError(error, f"prctl: {os.strerror(error)}")


def raise_open_file_limit() -> None:
    """Raise the limit on open files to the hard limit, because each forwarded connection needs two descriptors."""
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
