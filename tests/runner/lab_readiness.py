"""Whether this machine can run a lab. ``make setup`` runs this module to download the lab's root file system."""

from __future__ import annotations

import subprocess

from lab import host, rootfs
from lab.errors import LabError
from lab.spec import LabSpec


def why_no_lab(*, download: bool = False) -> str:
    """Return why the default lab cannot start without a network, or an empty string if it can."""
    suite, cache = LabSpec().suite, rootfs.cache_dir()
    try:
        host.check()
        # Root in an unprivileged container passes that check, but may not create namespaces.
        unshare = [host.tool("unshare", "util-linux"), *host.user_namespace(), "--mount", "--net", "true"]
        probe = subprocess.run(unshare, capture_output=True, text=True, check=False)
        if probe.returncode:
            return f"cannot create namespaces: {probe.stderr.strip()}"
        if download:
            rootfs.ensure(suite, cache, lambda line: print(f"setup: lab: {line}", flush=True))
        if not rootfs.location(suite, cache).is_dir():
            return "the lab's root file system is missing. With network access, run: make setup"
    except (LabError, OSError) as error:
        return str(error)
    return ""


if __name__ == "__main__" and (reason := why_no_lab(download=True)):
    print(f"setup: pvefleet is usable, but its test lab is not: {reason}")
