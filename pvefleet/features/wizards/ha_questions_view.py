"""The questions of ``ha.wizard``, worded for an operator who has never used HA."""

from __future__ import annotations

import re
import sys
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from pvefleet.cli.views.console import console
from pvefleet.cli.views.translation import _
from pvefleet.core.errors import Refused, UsageError
from pvefleet.core.formatting import in_parentheses, one_line
from pvefleet.features.wizards.questions_view import Prompter, WrongAnswerError, one_of, parse_number, yes_or_no
from pvefleet.model.guests.guest import Guest

Check = Callable[[str], object]
"""Raises UsageError or Refused if an answer does not fit the cluster."""

_BLANKS = re.compile(r"[;\s]+")
_MAX_RESTARTS = 10


@dataclass(frozen=True, slots=True)
class HaPrompter(Prompter):
    """The questions of ``ha.wizard``."""

    def introduce(self, cluster: str, guests: Sequence[Guest], managed: Sequence[Guest]) -> None:
        """Print the wizard's purpose and the list of guests."""
        purpose = _("This wizard sets up HA, which restarts guests on another node when their node fails.")
        self._introduce(purpose, cluster)
        ha_ids = {guest.vmid for guest in managed}
        for guest in guests:
            marker = ", HA" if guest.vmid in ha_ids else ""
            line = f"  {guest.vmid} {guest.known_name} ({guest.node}, {guest.state}{marker})"
            console(sys.stderr).print(one_line(line), markup=False, highlight=False)
        console(sys.stderr).print()

    def ask_guests(self, proposal: str, check: Check) -> str:
        """Ask which guests HA should manage."""
        return self._ask(
            _("Which guests should HA manage?"),
            _(
                "Select guests by VMID, name or tag. HA restarts a guest that stops unexpectedly, and recovers it on "
                "another node if its node fails. Its disks must therefore be on shared storage or be replicated."
                "\nRecommended: production guests, not test guests.\nExample: 104,105,@tag-prod"
            ),
            lambda typed: _checked(typed, check),
            proposal=proposal,
        )

    def ask_start(self, stopped: Sequence[Guest]) -> bool:
        """Ask whether to start the stopped guests."""
        return self._ask(
            _("These guests are stopped: {names}. Start them? [y/N]"),
            _("If you answer n, HA keeps the guests stopped until you start them.\nRecommended: n.\nExample: n"),
            yes_or_no,
            names=", ".join(str(guest.vmid) for guest in stopped),
        )

    def ask_restarts(self) -> int:
        """Ask how often HA should retry a failed start."""
        return self._ask(
            _("How many times should HA retry a failed start on the same node?"),
            _(
                "This is the max_restart option. After these retries, HA tries one other node and then puts the "
                "resource into the error state.\nRecommended: 1.\nExample: 2"
            ),
            lambda typed: parse_number(typed, 0, _MAX_RESTARTS),
            proposal="1",
        )

    def ask_nodes(self, check: Check) -> tuple[str, ...]:
        """Ask which nodes guests prefer."""
        self._begin(_("By default, HA can run a guest on any node. A guest with preferred nodes fails back to them."))
        return self._ask(
            _("Preferred nodes, highest priority first (Enter: none)?"),
            _(
                "A comma-separated list of nodes applies to all selected guests. For individual guests, write "
                "VMIDS=NODES.\nRecommended: none, so that HA distributes the guests."
                "\nExample: 104=pve03,pve01 105=pve01"
            ),
            lambda typed: _checked_list(typed, check),
        )

    def ask_restrict_to_replicas(self, vmids: str) -> bool:
        """Offer strict node affinity rules for the guests whose replicas are on only some nodes."""
        self._begin(_("HA does not check for replicas. A guest that it moves to a node without one cannot start."))
        self._print(_("These guests are replicated to only some nodes: {names}."), names=vmids.replace(",", ", "))
        return self._ask(
            _("Restrict them to the nodes that have their disks or replicas? [Y/n]"),
            _(
                "The wizard creates strict node affinity rules (restricted groups on Proxmox VE 8). Answer n if you "
                "plan to replicate these guests to all nodes instead.\nRecommended: y.\nExample: y"
            ),
            lambda typed: yes_or_no(typed or "y"),
        )

    def ask_together(self, check: Check) -> tuple[str, ...]:
        """Ask which guests must run on the same node."""
        return self._ask(
            _("Which guests must run on the same node (Enter: none)?"),
            _(
                "For example, an application and its database, if the network between nodes is too slow. When one of "
                "these guests moves, HA moves the others too.\nRecommended: none.\nExample: 1001,1002"
            ),
            lambda typed: _checked_list(typed, check),
        )

    def ask_apart(self, check: Check) -> tuple[str, ...]:
        """Ask which guests must run on different nodes."""
        return self._ask(
            _("Which guests must run on different nodes (Enter: none)?"),
            _(
                "For example, a database and its standby, so that a node failure affects only one of them. The rule is "
                "always strict: with fewer nodes than guests, a guest stays down."
                "\nRecommended: guests that provide the same service.\nExample: 104,105"
            ),
            lambda typed: _checked_list(typed, check),
        )

    def ask_shutdown(self, now: str, known: Sequence[str]) -> str:
        """Ask for the HA shutdown policy."""
        self._begin(_("The HA shutdown policy decides what happens to guests when you shut down or reboot their node."))
        return self._ask(
            _("Shutdown policy (Enter keeps the current one)?"),
            _(
                "migrate: guests are migrated away first and move back later.\nfailover: guests are stopped and "
                "recovered on other nodes.\nfreeze: guests are stopped until their node is back.\nconditional: freeze "
                "for a reboot, failover for a shutdown.\nDefault: {now}, the cluster's current policy. Type migrate to "
                "avoid downtime for VMs; containers are restarted.\nExample: migrate"
            ),
            lambda typed: one_of(typed, known),
            proposal=now,
            now=now,
        )


def _checked(typed: str, check: Check) -> str:
    """Return the answer if it passes *check*, else raise WrongAnswerError."""
    try:
        check(typed)
    except (UsageError, Refused) as error:
        raise WrongAnswerError("{why}", why=error.message + in_parentheses(error.hint)) from error
    return typed


def _checked_list(typed: str, check: Check) -> tuple[str, ...]:
    return tuple(_checked(text, check) for text in _BLANKS.split(typed) if text)
