"""The targets and results of probing a node that may be down. A vantage point is a host that sends such probes."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from parsers.lrm_status import LrmStatus
from pvefleet.core.bmc import PowerReading
from pvefleet.core.evidence import ProbeMethod, ProbeResult
from pvefleet.core.inventory import Endpoint
from pvefleet.facts.observation import Seen


@dataclass(frozen=True, slots=True)
class ProbeAddress:
    """An address at which a node may respond.

    With *needed*, the node counts as down only if it is silent there. Otherwise only a sign of life there counts.
    """

    endpoint: Endpoint
    needed: bool = True

    @property
    def paths(self) -> tuple[tuple[ProbeMethod, str], ...]:
        """The probes for this address, as kind and target. A ping would reach only a forwarder, not its target."""
        tcp = (ProbeMethod.TCP, str(self.endpoint))
        return (tcp,) if self.endpoint.is_loopback else (tcp, (ProbeMethod.PING, self.endpoint.host))


@dataclass(frozen=True, slots=True)
class Suspect:
    """A node that may be down, with the addresses to probe. *from_here* is empty if the node is behind a gateway."""

    name: str
    pve_name: str
    from_here: tuple[ProbeAddress, ...]
    from_peers: tuple[ProbeAddress, ...]


@dataclass(frozen=True, slots=True)
class ProbeRound:
    """The results of one round of probes of one suspect from one vantage point. *lrm_status* is its ``lrm_status``."""

    results: tuple[ProbeResult, ...]
    lrm_status: Seen[LrmStatus] | None = None


@dataclass(frozen=True, slots=True)
class Observations:
    """What continuous probing has found out about a node.

    Attributes:
        probed: the latest round from each vantage point. A vantage point whose round failed is missing.
        signs: every sign of life from any round, however old.
        power: the BMC's last two readings, and any earlier reading of "on".
    """

    probed: Mapping[str, ProbeRound]
    signs: tuple[ProbeResult, ...] = ()
    power: tuple[PowerReading, ...] = ()
