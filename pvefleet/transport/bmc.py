"""Create the client for a node's BMC, Redfish or IPMI."""

from __future__ import annotations

from collections.abc import Callable

from pvefleet.core.bmc import Bmc
from pvefleet.core.inventory import BmcEntry


def open_bmc(node: str, entry: BmcEntry, *, password: Callable[[], str], clock: Callable[[], float], path: str) -> Bmc:
    """Return a client for the BMC of *node* that *entry* describes. It does not connect yet.

    Args:
        password: returns the password. It is called at most once, when the password is first needed.
        clock: returns the local time in seconds since the epoch.
        path: the search path for programs, in the format of ``PATH``.
    """
    if entry.type == "redfish":
        from pvefleet.transport.bmc_redfish import RedfishBmc

        return RedfishBmc(node, entry, password, clock)
    from pvefleet.transport.bmc_ipmitool import IpmitoolBmc

    return IpmitoolBmc(node, entry, password, clock, path=path)
