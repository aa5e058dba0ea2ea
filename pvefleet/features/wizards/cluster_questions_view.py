"""The questions of ``cluster.wizard``, worded for an operator who has never created a cluster."""

from __future__ import annotations

import ipaddress
import re
import sys
from collections.abc import Sequence
from dataclasses import dataclass

from pvefleet.cli.views.console import console
from pvefleet.cli.views.translation import _
from pvefleet.features.membership.candidates import NO_LINK
from pvefleet.features.membership.preflight_records import PreflightReport
from pvefleet.features.wizards.cluster_plan import MAX_LINKS
from pvefleet.features.wizards.cluster_report import NodeLinks
from pvefleet.features.wizards.questions_view import Prompter, WrongAnswerError, one_of, parse_number

_SEPARATORS = re.compile(r"[,;\s]+")


@dataclass(frozen=True, slots=True)
class ClusterPrompter(Prompter):
    """The questions of ``cluster.wizard``."""

    def introduce(self, preflight: PreflightReport) -> None:
        """Print the wizard's purpose and the cluster's name."""
        purpose = _("This wizard creates a Proxmox VE cluster, or adds nodes to an existing cluster.")
        self._introduce(purpose, preflight.cluster)
        console(sys.stderr).print()

    def ask_nodes(self, candidates: Sequence[str], members: Sequence[str] = ()) -> tuple[str, ...]:
        """Ask which nodes should join, by default all of *candidates*.

        Members (*members*) may be named and are ignored.
        """

        def read(typed: str) -> tuple[str, ...]:
            named = dict.fromkeys(one_of(name, (*candidates, *members)) for name in _SEPARATORS.split(typed) if name)
            return tuple(name for name in named if name not in members)

        return self._ask(
            _("Which nodes should join the cluster?"),
            _(
                "A node is a server that runs Proxmox VE. These nodes are in hosts.toml and are not in a cluster yet: "
                "{names}.\nRecommended: all of them. With three or more nodes, the cluster keeps quorum when one "
                "fails.\nExample: {names}"
            ),
            read,
            proposal=",".join(candidates),
            names=",".join(candidates),
        )

    def ask_first(self, nodes: Sequence[str], likely: str) -> str:
        """Ask on which node to create the cluster."""
        likely = likely if likely in nodes else nodes[0]
        self._begin(
            _("The cluster is created on one node, and the other nodes join it. Only the first node may have guests.")
        )
        return self._ask(
            _("On which node should the cluster be created?"),
            _(
                "The first node keeps its guests (VMs and containers), and its storage and user configuration becomes "
                "the cluster's. A joining node loses its own configuration. Afterwards, all nodes are equal."
                "\nRecommended: the node that has guests; otherwise any node.\nExample: {likely}"
            ),
            lambda typed: one_of(typed, nodes),
            proposal=likely,
            likely=likely,
        )

    def ask_networks(self, known: int) -> int:
        """Ask for the number of corosync links, by default the *known* number."""
        self._begin(
            _(
                "Corosync needs a reliable network between the nodes. With two networks, the cluster survives the "
                "failure of one. A single network is enough for testing."
            )
        )
        return self._ask(
            _("How many corosync links (networks) should the cluster use?"),
            _(
                "Each link needs a network interface and an IP address on every node."
                "\nRecommended: 2, on separate switches, with one link dedicated to corosync.\nExample: 2"
            ),
            lambda typed: parse_number(typed, 1, MAX_LINKS),
            proposal=str(known or 1),
        )

    def ask_addresses(self, nodes: Sequence[NodeLinks], links: Sequence[int]) -> tuple[str, ...]:
        """Ask for the missing addresses on *links*, and for corrections to the known addresses.

        Return ``NODE:LINK=IP`` for each address that was entered.
        """
        known = {
            (node.node, configured.link): configured.address
            for node in nodes
            for configured in node.addresses
            if configured.link in links
        }
        self._begin(_("Corosync links are numbered from 0."))
        typed = []
        for name, link in ((node.node, link) for node in nodes for link in links):
            if (name, link) not in known:
                address = self._ask(
                    _("IP address of {node} on link {link}?"),
                    _(
                        "The IP address of {node} on that network. To list its addresses, run ip -br address on the "
                        "node. Press Enter to skip; the plan then shows what is missing."
                        "\nRecommended: the same subnet on all nodes.\nExample: 10.10.{link}.1"
                    ),
                    _address,
                    node=name,
                    link=link,
                )
                typed += [f"{name}:{link}={address}"] if address else []
        return (*typed, *self._ask_corrections(known)) if known else tuple(typed)

    def _ask_corrections(self, known: dict[tuple[str, int], str]) -> tuple[str, ...]:
        names = tuple(dict.fromkeys(name for name, _link in known))

        def read(typed: str) -> tuple[str, ...]:
            texts = tuple(text for text in _SEPARATORS.split(typed) if text)
            for text in texts:
                where, _equals, address = text.partition("=")
                name, _colon, link = where.rpartition(":")
                if not name or not link.isdecimal() or not address:
                    raise WrongAnswerError(_("{typed} is not in the format NODE:LINK=IP."), typed=text)
                one_of(name, names)
                if address != NO_LINK:
                    _address(address)
            return texts

        self._begin(_("Configured link addresses (NODE:LINK=IP):"))
        for (name, link), address in known.items():
            console(sys.stderr).print(f"  {name}:{link}={address}")
        (name, link), address = next(iter(known.items()))
        return self._ask(
            _("Enter any corrections as NODE:LINK=IP (Enter: none):"),
            _(
                "Corosync uses these addresses, which come from the links in hosts.toml. Separate several corrections "
                "with commas.\nRecommended: press Enter if all addresses are correct.\nExample: {example}"
            ),
            read,
            example=f"{name}:{link}={address}",
        )

    def ask_qdevice(self) -> str:
        """Ask for the QDevice server of a cluster with an even number of nodes."""
        self._begin(
            _(
                "A cluster needs more than half of its votes for quorum. This cluster has an even number of nodes, so "
                "if it splits in half, neither half is quorate. A QDevice on an external server breaks the tie."
            )
        )
        return self._ask(
            _("IP address of the QDevice server (Enter: none)?"),
            _(
                "Use a Debian server that is always on. It can be small, but must not be a guest of this cluster. The "
                "nodes need root SSH access to it; the required packages are installed automatically."
                "\nRecommended: a QDevice for every two-node cluster.\nExample: 192.0.2.9"
            ),
            _address,
        )


def _address(typed: str) -> str:
    """Return the normalized IP address, or an empty string for an empty answer."""
    try:
        return str(ipaddress.ip_address(typed)) if typed else ""
    except ValueError as error:
        raise WrongAnswerError(_("{typed} is not a valid IP address. Example: 10.10.10.1"), typed=typed) from error
