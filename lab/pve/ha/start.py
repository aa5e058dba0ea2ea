"""The entry point of the HA daemons.

On a spare node, a daemon waits with almost no modules loaded until HA is used. This saves memory in large labs.
"""

import os
import sys
import time

from lab.pve import forking

NODE_JSON = "/etc/pvelab/node.json"
USAGE_FILES = ("resources.cfg", "crm_commands", "manager_status")
POLL_SECONDS = 5.0


def main(argv: list[str]) -> int:
    """Run the daemon named by the program name. On a spare node, first wait until HA is used."""
    with open(NODE_JSON) as file:  # noqa: PTH123 - pathlib would be most of what is loaded
        spare = '"spare": true' in file.read()
    forking.detach()
    while spare and not _is_used():
        time.sleep(POLL_SECONDS)
    daemon = os.path.basename(sys.argv[0]).replace("watchdog-mux", "watchdog").replace("pve-ha-", "")  # noqa: PTH119
    module = __import__(f"lab.pve.ha.{daemon if daemon == 'watchdog' else f'{daemon}_daemon'}", fromlist=["main"])
    result: int = module.main(argv)
    return result


def _is_used() -> bool:
    """Return whether any HA resource, CRM command or manager status has been written."""
    return any(_size(f"/etc/pve/ha/{name}") for name in USAGE_FILES)


def _size(path: str) -> int:
    try:
        return os.stat(path).st_size  # noqa: PTH116
    except OSError:
        return 0
