"""The emulated `pvescheduler`, which forks a worker at the start of every minute to run the due replication jobs."""

from __future__ import annotations

import os
import sys
import syslog
import time

from lab.pve import cfs, forking, locking
from lab.pve.cfs import CommandError
from lab.pve.layout import NodeSettings

from . import pvesr

_MINUTE = 60.0


def main(_argv: list[str]) -> int:
    """Run until terminated. The length of a minute depends on the node's `scale` and `haste`."""
    settings = NodeSettings.load()
    period = max(1.0, _MINUTE * settings.scale / settings.haste)
    worker = 0
    forking.detach()
    while True:
        time.sleep(period - time.time() % period)
        if worker and os.waitpid(worker, os.WNOHANG) == (0, 0):
            # An unfinished pass, such as one that waits for an unreachable node, delays all other jobs.
            continue
        sys.stdout.flush()
        worker = os.fork()
        if worker == 0:
            os._exit(_run_pass())


def _run_pass() -> int:
    syslog.openlog("pvescheduler", syslog.LOG_PID, syslog.LOG_DAEMON)
    try:
        cfs.require_pmxcfs()
        with locking.held(pvesr.LOCK, pvesr.LOCK_SECONDS):
            pvesr.run_due_jobs(fail=lambda text: syslog.syslog(syslog.LOG_ERR, text))
    except (CommandError, OSError, ValueError) as error:
        syslog.syslog(syslog.LOG_ERR, f"replication: {error}")
        return 1
    return 0
