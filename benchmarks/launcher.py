"""Run one command, and report its duration, exit status and peak memory.

This is a separate, minimal program, because a process inherits the peak memory of its parent.

    python -I -S launcher.py DESCRIPTOR SECONDS COMMAND...
"""

import json
import os
import signal
import sys
import time


def main() -> None:
    """Run the command in a new process group, and kill that group on timeout or when this process is terminated."""
    report, seconds, argv = int(sys.argv[1]), float(sys.argv[2]), sys.argv[3:]
    os.set_inheritable(report, False)
    began = time.monotonic()
    child = os.posix_spawnp(argv[0], argv, os.environ, setpgroup=0, setsigdef=[signal.SIGPIPE])
    signal.signal(signal.SIGALRM, lambda *_: os.killpg(child, signal.SIGKILL))
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    signal.setitimer(signal.ITIMER_REAL, seconds)
    try:
        _, status, usage = os.wait4(child, 0)
    except BaseException:
        os.killpg(child, signal.SIGKILL)
        raise
    duration = time.monotonic() - began
    signal.setitimer(signal.ITIMER_REAL, 0)
    result = {"exit": os.waitstatus_to_exitcode(status), "seconds": duration, "peak_kib": usage.ru_maxrss}
    os.write(report, json.dumps(result).encode())


main()
