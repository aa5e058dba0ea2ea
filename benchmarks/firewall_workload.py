"""One firewall check with a large block list. As a script, it prints the processor time for the given list size.

The script also runs in the source tree of release 0.3.0, so it imports only what that release has.
"""

from __future__ import annotations

import random
import sys
import time
from collections.abc import Callable
from importlib import import_module
from ipaddress import IPv4Address

from tests.support.host_network import ENABLED, set_firewall

try:
    from pvefleet.facts.host.firewall import FIREWALL
    from pvefleet.facts.host.network import NETWORK
    from pvefleet.features.diagnosis.host_health.firewall import firewall_findings
    from tests.support.in_memory.world import World
except ModuleNotFoundError:
    # The modules had these names in release 0.3.0.
    firewall_findings = import_module("pvefleet.host.firewall").firewall_findings
    FIREWALL = import_module("pvefleet.facts.firewall").FIREWALL
    NETWORK = import_module("pvefleet.facts.network").NETWORK
    World = import_module("tests.support.world").World

WORKSTATION = "198.51.100.7"
_RULES = "[RULES]\nIN REJECT -source +blocked\nIN ACCEPT -p tcp -dport 8006\nIN SSH(ACCEPT)\n"


def firewall_check(addresses: int) -> Callable[[], list[str]]:
    """Prepare the check of one node whose block list includes the workstation. The check returns its messages."""
    numbers = random.Random(0).sample(range(11 << 24, 127 << 24), addresses - 1)
    entries = "".join(f"{IPv4Address(number)}\n" for number in numbers)
    world = World()
    set_firewall(world, f"{ENABLED}[IPSET blocked]\n{entries}{WORKSTATION}\n{_RULES}", client=WORKSTATION)
    return lambda: [finding.message for finding in firewall_findings(world.facts(NETWORK, FIREWALL))]


def main() -> None:
    """Time the check, including the parser. Exit with an error if the check misses the blocked workstation."""
    check = firewall_check(int(sys.argv[1]))
    began = time.process_time()
    messages = check()
    print(time.process_time() - began)
    if not any(WORKSTATION in message for message in messages):
        sys.exit(f"the blocked workstation was not reported: {messages}")


if __name__ == "__main__":
    main()
