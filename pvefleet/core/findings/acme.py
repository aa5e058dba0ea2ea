"""Findings about certificates from an ACME CA."""

from __future__ import annotations

from pvefleet.core.advice import manual_step, pvefleet_step
from pvefleet.core.findings.kind import Kind
from pvefleet.core.task_call import TaskCall

ACME_ORDER_UNTESTED = Kind(
    "ACM-W-0001",
    "ACME order has not been tested against the staging directory",
    "Let's Encrypt rate-limits failed validations: after five within an hour, it rejects the account's orders for "
    "that domain. The staging directory is meant for testing, and this node has no staging or production certificate "
    "for these domains yet.",
    pvefleet_step(
        "register one first", TaskCall("cluster.acme-register MAIL"), condition="If you have no staging account"
    ),
    pvefleet_step("Then test the order", TaskCall("-H {subject} cluster.acme-order --account {account} {domains}")),
    acceptable=True,
)

ACME_ACCOUNT_OR_PLUGIN_MISSING = Kind(
    "ACM-W-0002",
    "ACME account or plugin does not exist",
    "The node's ACME settings refer to an account or plugin that the cluster does not have, so all certificate orders "
    "and renewals fail.",
    manual_step("Order the certificate with an existing account and plugin"),
    pvefleet_step("List them", TaskCall("cluster.acme-status")),
    acceptable=True,
)

ACME_ORDER_FAILED = Kind(
    "ACM-W-0003",
    "last ACME order failed",
    "The node's most recent ACME certificate order or renewal failed. Proxmox VE attempts a renewal once a day, "
    "starting 30 days before the certificate expires.",
    manual_step("Fix the error shown in the evidence"),
    pvefleet_step(
        "Then order the certificate again",
        TaskCall("-H {subject} cluster.acme-order"),
    ),
    acceptable=True,
)
