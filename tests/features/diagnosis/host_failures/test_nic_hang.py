"""An e1000e NIC that hangs.

The finding needs a node that can still be read: through a second NIC, on its console, or after the NIC's reset.
"""

from __future__ import annotations

import json

from tests.support.fixes import fix_problem
from tests.support.kernel_faults import E1000E_HANG, busy_host, kernel_findings, set_kernel_log


def test_a_hanging_e1000e_card_is_named_with_its_guests_and_the_workaround() -> None:
    world = busy_host()
    masters = {"eno1": "bond0", "bond0": "vmbr0", "eno2": "vmbr1", "vmbr0": None, "vmbr1": None}
    links = [
        {"ifname": name, "mtu": 1500, "operstate": "UP", "addr_info": []} | ({"master": master} if master else {})
        for name, master in masters.items()
    ]
    world["pve01"].overrides["interfaces"] = (0, json.dumps(links), "")
    set_kernel_log(world, *((age, E1000E_HANG) for age in range(5 * 3600, 0, -2)))
    (finding,) = kernel_findings(world)

    assert finding.message == "network card eno1 of pve01 stopped transmitting"
    assert finding.evidence == (
        "at least 25 times, last 2s ago: e1000e 0000:0b:00.0 eno1: Detected Hardware Unit Hang",
        "guests at risk: 100",
    )
    assert finding.commands == ("ethtool -K eno1 tso off gso off",)
    assert fix_problem(finding) == ""
