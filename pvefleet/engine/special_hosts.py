"""The hosts that a run does not treat as ordinary cluster members."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class SpecialHosts:
    """Exceptions to the rule that a run polls, locks and journals on exactly the cluster's nodes.

    Attributes:
        departing: nodes that leave the cluster before the run ends. They get neither the lease nor the journal.
        presumed_down: nodes that are presumed dead. An SSH login is attempted only in polls that collect evidence.
        qnetd_address: the address of a QNetd server to poll in addition to the nodes.
    """

    departing: tuple[str, ...] = ()
    presumed_down: tuple[str, ...] = ()
    qnetd_address: str = ""
